//! Reads `/etc/environment`, as PAM does at each login.

use std::{collections::BTreeMap, fs};

const FILE: &str = "/etc/environment";
/// Maximum size of the file, in bytes. A larger one is ignored, because Linux might refuse to start any command.
const MAX_LEN: u64 = 64 << 10;

/// Returns the variables in the file, except for `PATH`. Some distributions set that, but the image's must stay.
pub(crate) fn read() -> BTreeMap<String, String> {
    let is_usable = fs::metadata(FILE).is_ok_and(|file| file.is_file() && file.len() <= MAX_LEN);
    let bytes = if is_usable { fs::read(FILE).unwrap_or_default() } else { Vec::new() };
    let mut variables = parse(&String::from_utf8_lossy(&bytes));
    variables.remove("PATH");
    variables
}

fn parse(text: &str) -> BTreeMap<String, String> {
    text.replace("\\\n", "").lines().filter_map(variable).collect()
}

/// Parses one line. It is not for a shell: `$` has no meaning, and `#` begins a comment even within quotes.
fn variable(line: &str) -> Option<(String, String)> {
    const QUOTES: [char; 2] = ['"', '\''];
    let line = line.split('#').next()?.trim_start();
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let value = match value.strip_prefix(QUOTES) {
        Some(quoted) => quoted.strip_suffix(QUOTES).unwrap_or(quoted),
        None => value,
    };
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    (is_name && !value.contains('\0')).then(|| (name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_would_break_every_command_are_skipped() {
        assert_eq!(parse("A=a\0b\n=c\nD\0=e\nF=g"), [("F".to_owned(), "g".to_owned())].into());
    }
}
