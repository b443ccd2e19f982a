//! Chooses the program that runs a script: the one in its `#!` line, or `/bin/sh`.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use knot_protocol::agent::{Command, CommandSpec};

use crate::{program::CommandContext, temporary};

/// The interpreter of scripts that name none.
const DEFAULT: &str = "/bin/sh";
/// If the image lacks one of these shells, [`DEFAULT`] may still understand the script.
const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

/// A script that is ready to be started. Its file is removed on drop.
#[derive(Debug)]
pub struct Script {
    /// The command that runs the script.
    pub spec: CommandSpec,
    _file: Option<TemporaryFile>,
}

impl Script {
    /// Prepares a script.
    ///
    /// # Errors
    /// Fails if the script names an interpreter, and cannot be stored for it.
    pub fn new(text: &str, context: &CommandContext) -> io::Result<Self> {
        let named = named_interpreter(text).filter(|words| {
            let missing = missing_shell(words, context);
            missing.inspect(|name| tracing::warn!("{name} is missing: using {DEFAULT}")).is_none()
        });
        let Some(mut words) = named else {
            return Ok(Self { spec: program(&[DEFAULT, "-c", text]), _file: None });
        };
        let file = TemporaryFile::create(text)?;
        context.give(file.path())?;
        let path = file.0.to_string_lossy();
        words.push(&path);
        Ok(Self { spec: program(&words), _file: Some(file) })
    }
}

/// Returns the command that runs a program with its arguments.
pub(crate) fn program(words: &[impl AsRef<str>]) -> CommandSpec {
    let words = words.iter().map(|word| word.as_ref().to_owned()).collect();
    CommandSpec { command: Command::Program(words), ..CommandSpec::default() }
}

/// Returns the interpreter in a `#!` line. As in Linux, the rest of the line is one argument.
fn named_interpreter(script: &str) -> Option<Vec<&str>> {
    let line = script.lines().next()?.strip_prefix("#!")?.trim();
    match line.split_once([' ', '\t']) {
        Some((program, argument)) => Some(vec![program, argument.trim_start()]),
        None => (!line.is_empty()).then(|| vec![line]),
    }
}

/// Returns the shell that the words of a `#!` line name, if the space lacks it.
fn missing_shell<'a>(words: &[&'a str], context: &CommandContext) -> Option<&'a str> {
    let shell = match *words {
        [env, name] if Path::new(env).ends_with("env") => name,
        _ => words.first()?,
    };
    let is_shell = SHELLS.iter().any(|name| Path::new(shell).ends_with(name));
    (is_shell && context.resolve(&program(&[shell])).is_err()).then_some(shell)
}

/// A file that only the space's user can read. It is removed on drop.
#[derive(Debug)]
pub struct TemporaryFile(PathBuf);

impl TemporaryFile {
    /// Writes a new file in the first of the agent's directories that accepts it.
    ///
    /// # Errors
    /// Fails if none accepts it.
    pub fn create(content: &str) -> io::Result<Self> {
        let create_in = |directory: &Path| {
            let path = directory.join(temporary::unique_name());
            let mut file =
                fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            let created = Self(path);
            file.write_all(content.as_bytes()).map(|()| created)
        };
        temporary::create(create_in)
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // A program may have removed the file.
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::Environment;

    #[test]
    fn the_first_line_is_read_as_linux_does() {
        assert_eq!(named_interpreter("#!/bin/bash\necho").unwrap(), ["/bin/bash"]);
        assert_eq!(named_interpreter("#! /bin/sh  -eu \r\n").unwrap(), ["/bin/sh", "-eu"]);
        assert_eq!(named_interpreter("#!/bin/env -S a -b").unwrap(), ["/bin/env", "-S a -b"]);
        for script in ["", "echo", "#!\n/bin/sh", "# a\n#!/bin/bash"] {
            assert_eq!(named_interpreter(script), None, "{script:?}");
        }
    }

    #[test]
    fn only_a_missing_shell_is_replaced() {
        let path = Environment::from([("PATH".into(), "/nowhere".into())]);
        let context = CommandContext::new("calm-otter".to_owned(), path);
        let first_word = |script| match Script::new(script, &context).unwrap().spec.command {
            Command::Program(words) => words[0].clone(),
            other => panic!("{other:?}"),
        };
        assert_eq!(first_word("#!/nowhere/bash\n"), DEFAULT);
        assert_eq!(first_word("#!/usr/bin/env bash\n"), DEFAULT);
        assert_eq!(first_word("#!/nowhere/python3\n"), "/nowhere/python3");
    }
}
