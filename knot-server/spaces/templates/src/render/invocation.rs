//! Finds the script in the words of a command that starts a shell, such as `env bash -lc SCRIPT`.

/// Shells whose quoting is that of POSIX.
const SHELLS: [&str; 7] = ["sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"];
/// Programs that pass the argument of their option `-c` to a shell.
const SHELL_CALLERS: [&str; 3] = ["su", "runuser", "flock"];
/// Programs that do not start a shell that their arguments name, as in `useradd -s /bin/sh -c NAME`.
const MENTIONING: [&str; 7] = ["echo", "printf", "tee", "useradd", "usermod", "adduser", "chsh"];

/// Where a shell reads its script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Script {
    /// From the word at this position.
    Word(usize),
    /// From standard input.
    Input,
}

/// Returns the last part of a program's path.
pub(super) fn program(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Whether a path names a shell.
pub(super) fn is_shell(path: &str) -> bool {
    SHELLS.contains(&program(path))
}

/// Returns where the shell that a command starts reads its script. Any program may come before the
/// shell, such as `env`, `sudo` or `tini`.
pub(super) fn script(words: &[String]) -> Option<Script> {
    let programs =
        || words.iter().map(|word| program(word)).take_while(|name| !MENTIONING.contains(name));
    let shell = programs().position(is_shell);
    let caller = programs().position(|name| SHELL_CALLERS.contains(&name));
    let of_caller = caller.filter(|caller| shell.is_none_or(|shell| *caller < shell));
    let of_caller = of_caller.and_then(|caller| {
        let is_command = |word: &String| {
            word == "--command" || short_options(word).is_some_and(|all| all.ends_with('c'))
        };
        let end = |word: &&String| *word != "--";
        let option = words.iter().skip(caller).take_while(end).position(is_command)?;
        Some(Script::Word(caller + option + 1))
    });
    let is_su = || caller.and_then(|at| words.get(at)).is_some_and(|word| program(word) == "su");
    of_caller.or_else(|| of_shell(words, shell?)).or_else(|| is_su().then_some(Script::Input))
}

fn of_shell(words: &[String], shell: usize) -> Option<Script> {
    let (mut has_command, mut reads_input) = (false, false);
    let mut rest = words.iter().enumerate().skip(shell + 1);
    let operand = loop {
        let Some((at, word)) = rest.next() else { break None };
        match (word.as_str(), short_options(word)) {
            ("--" | "-", _) => break rest.next().map(|(at, _)| at),
            ("--rcfile" | "--init-file", _) => _ = rest.next(),
            (_, Some(options)) => {
                has_command |= options.contains('c');
                reads_input |= options.contains('s');
                options.matches(['o', 'O']).for_each(|_| _ = rest.next());
            }
            // An empty word or an expansion may stand for further options.
            _ if word.starts_with('-') || (!has_command && ["", "$"].contains(&word.as_str())) => {}
            _ => break Some(at),
        }
    };
    match operand {
        Some(at) if has_command => Some(Script::Word(at)),
        _ => (operand.is_none() || reads_input).then_some(Script::Input),
    }
}

/// Returns the letters of a word such as `-lc`.
fn short_options(word: &str) -> Option<&str> {
    word.strip_prefix(['-', '+']).filter(|rest| rest.chars().all(|c| c.is_ascii_alphabetic()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_of_a_shell_is_found() {
        for (command, found) in [
            ("sh -c S name argument", Some(Script::Word(2))),
            ("/usr/bin/env A=b /bin/bash -lc S", Some(Script::Word(4))),
            ("bash --login -euo pipefail -c -x -- S", Some(Script::Word(7))),
            ("tini -- busybox ash -c S", Some(Script::Word(5))),
            ("su -s /bin/bash dev -c S", Some(Script::Word(5))),
            ("runuser -u dev -- sh -c S", Some(Script::Word(6))),
            ("runuser -u dev -- grep -c a", None),
            ("sudo -u dev bash -e", Some(Script::Input)),
            ("sh -s -- argument", Some(Script::Input)),
            ("su - dev", Some(Script::Input)),
            ("bash file.sh -c argument", None),
            ("python3 -c S", None),
            ("echo sh -c S", None),
            ("sudo useradd -s /bin/bash -c NAME dev", None),
        ] {
            let words: Vec<_> = command.split(' ').map(str::to_owned).collect();
            assert_eq!(script(&words), found, "{command}");
        }
    }
}
