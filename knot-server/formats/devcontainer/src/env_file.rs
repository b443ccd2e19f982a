//! Reads files of environment variables. Compose and `docker run` each have a format of their own.

use crate::{report::Error, variables::Late};

/// Parses a file for `--env-file`. Quotes and `$` have no meaning in it.
pub(crate) fn literal(text: &str) -> Vec<(String, Late)> {
    let lines = text.lines().map(str::trim_start);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(assignment).collect()
}

/// Parses `NAME=value`, or a `NAME` that inherits its value.
fn assignment(line: &str) -> (String, Late) {
    match line.split_once('=') {
        Some((name, value)) => (name.to_owned(), Late::Literal(value.to_owned())),
        None => (line.trim_end().to_owned(), Late::Inherited(line.trim_end().to_owned())),
    }
}

/// Parses a file of Compose: `.env`, or one that `env_file` names. Errors quote none of its text.
pub(crate) fn compose(file: &str, text: &str) -> Result<Vec<(String, Late)>, Error> {
    let (mut entries, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() {
        let failure = |why| {
            Error::syntax(
                file,
                text,
                knot_input::text::line_at(text, text.len() - rest.len()).0,
                why,
            )
        };
        if rest.starts_with('#') {
            rest = line(rest).1.trim_start();
            continue;
        }
        let exported = rest.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
        let start = exported.map_or(rest, |rest| rest.trim_start_matches([' ', '\t']));
        let (name, after) = start.split_at(start.find(['=', ':', '\n']).unwrap_or(start.len()));
        let name = name.trim_end();
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            return Err(failure("expected NAME=value; begin a comment with #"));
        }
        let (value, after) = match after.strip_prefix(['=', ':']) {
            Some(after) => {
                value(after).ok_or_else(|| failure("a quote is not closed: close it"))?
            }
            None => (Late::Inherited(name.to_owned()), after),
        };
        entries.push((name.to_owned(), value));
        rest = after.trim_start();
    }
    Ok(entries)
}

/// Splits off the first line.
fn line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Splits off a value. One in quotes can have several lines.
fn value(text: &str) -> Option<(Late, &str)> {
    let text = text.trim_start_matches([' ', '\t']);
    let mut rest = text.chars();
    let Some(quote @ ('"' | '\'')) = rest.next() else {
        let (line, rest) = line(text);
        let value = line.split_once(" #").map_or(line, |(value, _)| value);
        return Some((Late::Compose(value.trim_end().to_owned()), rest));
    };
    let mut value = String::new();
    loop {
        match rest.next()? {
            next if next == quote => break,
            '\\' => match (quote, rest.next()?) {
                (_, next) if next == quote => value.push(next),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                ('"', 'a') => value.push('\x07'),
                ('"', 'b') => value.push('\x08'),
                ('"', 'f') => value.push('\x0c'),
                ('"', 'v') => value.push('\x0b'),
                ('"', '\\') => value.push('\\'),
                ('"', '$') => value.push_str("$$"),
                (_, next) => value.extend(['\\', next]),
            },
            next => value.push(next),
        }
    }
    Some((if quote == '"' { Late::Compose(value) } else { Late::Literal(value) }, rest.as_str()))
}
