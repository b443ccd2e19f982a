//! The files of `xdg-open` and `knot-browser`, which open them in the editor.

use std::{fs, path::Path};

use percent_encoding::percent_decode_str;

use super::code;
use crate::editor::windows::Task;

/// Returns whether an argument names a file: it has the scheme `file` or none, or such a file exists.
pub(super) fn is_file(word: &str) -> bool {
    scheme(word).is_none_or(|(name, _)| name.eq_ignore_ascii_case("file"))
        || Path::new(word).exists()
}

/// Returns the task that opens the file. Unlike `code`, it needs one that exists.
pub(super) fn task(word: &str) -> Result<Task, String> {
    let failed = |why: &str| format!("cannot open {word:?}: {why}");
    let path = match scheme(word).filter(|_| !Path::new(word).exists()) {
        Some((_, rest)) => path_of(rest).ok_or_else(|| failed("expected file:///PATH"))?,
        None => word.to_owned(),
    };
    fs::metadata(&path).map_err(|error| {
        failed(&format!("{error}; check the path, or create the file with `code FILE`"))
    })?;
    code::parse(&["--", &path], false).map_err(|why| failed(&why))
}

/// Splits an address into its scheme, and what follows the colon.
fn scheme(word: &str) -> Option<(&str, &str)> {
    word.split_once(':').filter(|(name, _)| {
        name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    })
}

/// Returns the path in what follows `file:`; `None` if it is invalid, or on another machine.
fn path_of(rest: &str) -> Option<String> {
    let mut path = rest.split(['?', '#']).next()?;
    if let Some(with_host) = path.strip_prefix("//") {
        let (host, after) = with_host.split_at_checked(with_host.find('/')?)?;
        let is_here = host.is_empty() || host.eq_ignore_ascii_case("localhost");
        path = is_here.then_some(after)?;
    }
    let path = percent_decode_str(path).decode_utf8().ok()?;
    path.starts_with('/').then(|| path.into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_address_with_another_scheme_is_not_a_file() {
        assert_eq!(["a.txt", ".", "/a:b", "./https://a", "FILE:///a"].map(is_file), [true; 5]);
        assert_eq!(["https://a.example", "mailto:a", "vscode://a/b"].map(is_file), [false; 3]);
    }

    #[test]
    fn a_path_and_each_address_of_it_open_the_same_file() {
        let directory = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(directory.path()).unwrap().display().to_string();
        let path = format!("{top}/a #%41");
        fs::write(&path, "").unwrap();
        let expected =
            json!({"open": {"places": [{"path": path, "position": null}], "wait": false}});
        let address = |start: &str| format!("{start}{top}/a%20%23%2541?b#c");
        for word in
            [path.clone(), address("file://"), address("file://localhost"), address("file:")]
        {
            assert_eq!(json!(task(&word).unwrap()), expected, "{word}");
        }
        for (word, advice) in [
            (format!("{top}/missing"), "`code FILE`"),
            (address("file://other.example"), "expected file:///PATH"),
            ("file:a".to_owned(), "expected file:///PATH"),
        ] {
            assert!(task(&word).is_err_and(|why| why.contains(advice)), "{word}");
        }
    }
}
