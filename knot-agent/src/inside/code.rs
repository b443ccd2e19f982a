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

/// Returns `None` if the arguments are invalid.
pub(super) fn parse(words: &[&str], wait: bool) -> Option<Task> {
    let mut all = Arguments { wait, ..Arguments::default() };
    let mut words = words.iter().copied();
    while let Some(word) = words.next() {
        if word == "--" {
            all.files.extend(words.by_ref());
        } else if let Some(long) = word.strip_prefix("--") {
            match long.split_once('=') {
                Some((name, value)) => all.set_value(name, value)?,
                None => all.set(long).or_else(|| all.set_value(long, words.next()?))?,
            }
        } else if let Some(letters) = word.strip_prefix('-') {
            // Alone, the dash stands for the input, which this command does not read.
            letters.chars().next()?;
            for letter in letters.chars() {
                all.set(SHORT.iter().find(|(short, _)| *short == letter)?.1)?;
            }
        } else {
            all.files.push(word);
        }
    }
    all.into_task()
}

impl Arguments<'_> {
    fn set(&mut self, option: &str) -> Option<()> {
        match option {
            "wait" => self.wait = true,
            "show-versions" => self.with_versions = true,
            "goto" => self.choose(Mode::Goto)?,
            "diff" => self.choose(Mode::Diff)?,
            "merge" => self.choose(Mode::Merge)?,
            "list-extensions" => self.choose(Mode::List)?,
            "reuse-window" | "new-window" | "force" => {}
            _ => return None,
        }
        Some(())
    }

    fn set_value(&mut self, option: &str, value: &str) -> Option<()> {
        match option {
            "install-extension" if value.ends_with(".vsix") => self.install.push(resolve(value)?),
            "install-extension" => self.install.push(value.to_owned()),
            "uninstall-extension" => self.uninstall.push(value.to_owned()),
            _ => return None,
        }
        self.choose(Mode::Change)
    }

    /// Fails if another option has chosen another mode.
    fn choose(&mut self, mode: Mode) -> Option<()> {
        [Mode::Open, mode].contains(&self.mode).then(|| self.mode = mode)
    }

    fn into_task(self) -> Option<Task> {
        let Self { mode, wait, with_versions, files, install, uninstall } = self;
        let place = |word: &&str| {
            let (file, position) = if mode == Mode::Goto { split(word) } else { (*word, None) };
            Some(Place { path: resolve(file)?, position })
        };
        match (mode, files.as_slice()) {
            (Mode::Open | Mode::Goto, [_, ..]) => {
                Some(Task::Open { places: files.iter().map(place).collect::<Option<_>>()?, wait })
            }
            (Mode::Diff, [old, new]) => {
                Some(Task::Diff { old: resolve(old)?, new: resolve(new)?, wait })
            }
            (Mode::Merge, [one, other, base, result]) => Some(Task::Merge {
                inputs: [resolve(one)?, resolve(other)?],
                base: resolve(base)?,
                result: resolve(result)?,
                wait,
            }),
            (Mode::List, []) => Some(Task::ListExtensions { with_versions }),
            (Mode::Change, []) => Some(Task::ChangeExtensions { install, uninstall }),
            _ => None,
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

fn resolve(file: &str) -> Option<String> {
    let found = fs::canonicalize(file).or_else(|_| path::absolute(file));
    found.ok()?.into_os_string().into_string().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parsed(line: &str) -> Value {
        json!(parse(&Vec::from_iter(line.split_whitespace()), false))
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
            assert_eq!(parsed(line), expected, "{line}");
        }
    }

    #[test]
    fn an_incomplete_or_unknown_call_is_refused() {
        for line in [
            "",
            "-n",
            "- /a",
            "-x /a",
            "--other /a /b",
            "--wait=no /a",
            "--diff /a",
            "--diff --merge /a /b /c /d",
            "--list-extensions /a",
            "--install-extension",
        ] {
            assert_eq!(parsed(line), Value::Null, "{line}");
        }
    }
}
