//! Parses the arguments of `code`: those of VS Code's own command that programs and scripts pass.

use std::{fs, path};

use crate::editor::windows::{Place, Task};

pub(super) const HELP: &str = "Usage: code [OPTIONS] FILE...

Opens files or directories in the editor in your browser.

  -w, --wait                            Wait until you close the files
  -g, --goto FILE:LINE[:COLUMN]         Open a file at a position
  -d, --diff OLD NEW                    Compare two files
  -m, --merge ONE OTHER BASE RESULT     Merge two versions of a file
  -r, --reuse-window, -n, --new-window  Ignored: only another directory gets a new window
  --list-extensions [--show-versions]   List the installed extensions
  --install-extension ID|FILE.vsix      Install an extension
  --uninstall-extension ID              Remove an extension";

/// The options that have a letter.
const SHORT: [(char, &str); 6] = [
    ('w', "wait"),
    ('g', "goto"),
    ('d', "diff"),
    ('m', "merge"),
    ('r', "reuse-window"),
    ('n', "new-window"),
];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Open,
    Goto,
    Diff,
    Merge,
    List,
    Change,
}

#[derive(Default)]
struct Arguments<'a> {
    mode: Mode,
    wait: bool,
    with_versions: bool,
    files: Vec<&'a str>,
    install: Vec<String>,
    uninstall: Vec<String>,
}

/// Returns the task, or what is wrong with the arguments.
pub(super) fn parse(words: &[&str], wait: bool) -> Result<Task, String> {
    let mut all = Arguments { wait, ..Arguments::default() };
    let mut words = words.iter().copied();
    while let Some(word) = words.next() {
        if word == "--" {
            all.files.extend(words.by_ref());
        } else if word == "-" {
            return Err("`-` is not supported: save the input in a file, and open it".to_owned());
        } else if let Some(long) = word.strip_prefix("--") {
            let (name, value) = long.split_once('=').unzip();
            match name.unwrap_or(long) {
                name @ ("install-extension" | "uninstall-extension") => {
                    let missing = || format!("`--{name}` needs a value");
                    all.change(name, value.or_else(|| words.next()).ok_or_else(missing)?)?;
                }
                // As in VS Code, only `false` turns a switch off.
                name if value == Some("false") => Arguments::default().set(name)?,
                name @ ("goto" | "diff" | "merge") => {
                    all.set(name)?;
                    all.files.extend(value.filter(|value| !["", "true"].contains(value)));
                }
                name => all.set(name)?,
            }
        } else if let Some(letters) = word.strip_prefix('-') {
            for letter in letters.chars() {
                let found = SHORT.iter().find(|(short, _)| *short == letter);
                all.set(found.ok_or_else(|| unsupported(&format!("-{letter}")))?.1)?;
            }
        } else {
            all.files.push(word);
        }
    }
    all.into_task()
}

fn unsupported(option: &str) -> String {
    format!("the option `{}` is not supported: leave it out", option.escape_debug())
}

impl Arguments<'_> {
    fn set(&mut self, option: &str) -> Result<(), String> {
        match option {
            "wait" => self.wait = true,
            "show-versions" => self.with_versions = true,
            "goto" => self.choose(Mode::Goto)?,
            "diff" => self.choose(Mode::Diff)?,
            "merge" => self.choose(Mode::Merge)?,
            "list-extensions" => self.choose(Mode::List)?,
            "reuse-window" | "new-window" | "force" => {}
            _ => return Err(unsupported(&format!("--{option}"))),
        }
        Ok(())
    }

    fn change(&mut self, option: &str, value: &str) -> Result<(), String> {
        match option {
            "uninstall-extension" => self.uninstall.push(value.to_owned()),
            _ if value.ends_with(".vsix") => self.install.push(resolve(value)?),
            _ => self.install.push(value.to_owned()),
        }
        self.choose(Mode::Change)
    }

    /// Fails if another option has chosen another mode.
    fn choose(&mut self, mode: Mode) -> Result<(), String> {
        if ![Mode::Open, mode].contains(&self.mode) {
            return Err("these options cannot be combined: use one at a time".to_owned());
        }
        self.mode = mode;
        Ok(())
    }

    fn into_task(self) -> Result<Task, String> {
        let Self { mode, wait, with_versions, files, install, uninstall } = self;
        let place = |word: &&str| {
            let (file, position) = if mode == Mode::Goto { split(word) } else { (*word, None) };
            resolve(file).map(|path| Place { path, position })
        };
        match (mode, files.as_slice()) {
            (Mode::Open | Mode::Goto, [_, ..]) => {
                Ok(Task::Open { places: files.iter().map(place).collect::<Result<_, _>>()?, wait })
            }
            (Mode::Diff, [old, new]) => {
                Ok(Task::Diff { old: resolve(old)?, new: resolve(new)?, wait })
            }
            (Mode::Merge, [one, other, base, result]) => Ok(Task::Merge {
                inputs: [resolve(one)?, resolve(other)?],
                base: resolve(base)?,
                result: resolve(result)?,
                wait,
            }),
            (Mode::List, []) => Ok(Task::ListExtensions { with_versions }),
            (Mode::Change, []) => Ok(Task::ChangeExtensions { install, uninstall }),
            _ => Err("wrong number of files".to_owned()),
        }
    }
}

/// Splits `FILE[:LINE[:COLUMN]]`. Compilers print another colon after it.
fn split(word: &str) -> (&str, Option<(u32, u32)>) {
    let Some((rest, last)) = last_number(word.strip_suffix(':').unwrap_or(word)) else {
        return (word, None);
    };
    match last_number(rest) {
        Some((file, line)) => (file, Some((line, last))),
        None => (rest, Some((last, 1))),
    }
}

fn last_number(text: &str) -> Option<(&str, u32)> {
    let (rest, number) = text.rsplit_once(':').filter(|(rest, _)| !rest.is_empty())?;
    Some((rest, number.parse::<u32>().ok()?.max(1)))
}

fn resolve(file: &str) -> Result<String, String> {
    let found = fs::canonicalize(file).or_else(|_| path::absolute(file));
    let path = found.map_err(|error| format!("invalid path {file:?}: {error}"))?;
    let invalid = |_| format!("invalid path {file:?}: it leads to a name that is not valid UTF-8");
    path.into_os_string().into_string().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parsed(line: &str) -> Result<Value, String> {
        parse(&Vec::from_iter(line.split_whitespace()), false).map(|task| json!(task))
    }

    #[test]
    fn the_options_of_git_and_of_error_overlays_are_understood() {
        let open = |path: &str, position: Value, wait: bool| json!({"open": {"places": [{"path": path, "position": position}], "wait": wait}});
        let merge = json!({"inputs": ["/a", "/b"], "base": "/c", "result": "/d", "wait": true});
        let change = json!({"install": ["a.b", "/c.vsix"], "uninstall": []});
        for (line, expected) in [
            ("--wait /a", open("/a", Value::Null, true)),
            ("-nw -- /a:3", open("/a:3", Value::Null, true)),
            ("-r -g /a:3:7", open("/a", json!([3, 7]), false)),
            ("/a:b:3: --goto", open("/a:b", json!([3, 1]), false)),
            ("--goto=/a=b:3 --wait=yes", open("/a=b", json!([3, 1]), true)),
            ("--goto=true --wait=false /a:3", open("/a", json!([3, 1]), false)),
            ("--diff=/a /b", json!({"diff": {"old": "/a", "new": "/b", "wait": false}})),
            ("-g /a:0:0", open("/a", json!([1, 1]), false)),
            ("-g /a:b", open("/a:b", Value::Null, false)),
            ("--wait --diff /a /b", json!({"diff": {"old": "/a", "new": "/b", "wait": true}})),
            ("--wait --merge /a /b /c /d", json!({"merge": merge})),
            ("--list-extensions", json!({"list_extensions": {"with_versions": false}})),
            (
                "--install-extension a.b --force --install-extension=/c.vsix",
                json!({"change_extensions": change}),
            ),
        ] {
            assert_eq!(parsed(line), Ok(expected), "{line}");
        }
    }

    #[test]
    fn an_incomplete_or_unknown_call_is_refused() {
        for (line, expected) in [
            ("", "number of files"),
            ("-n", "number of files"),
            ("- /a", "`-` is not supported"),
            ("-wa /a", "`-a` is not supported"),
            ("--disable-gpu /a", "`--disable-gpu` is not supported"),
            ("--sync=false /a", "`--sync` is not supported"),
            ("--diff /a", "number of files"),
            ("--diff --merge /a /b /c /d", "cannot be combined"),
            ("--list-extensions /a", "number of files"),
            ("--install-extension", "`--install-extension` needs a value"),
        ] {
            let why = parsed(line).unwrap_err();
            assert!(why.contains(expected), "{line}: {why}");
        }
    }
}
