//! Reads files, standard input and the values of options, with the shared reader and grammars.

use std::{io, path::Path, time::Duration};

use knot_input::{duration, text};

use super::{client::cause, failure::Failure};

/// Maximum value of `--timeout`, in seconds: one year.
const MAX_TIMEOUT: u64 = 365 * 24 * 60 * 60;

/// Reads a text file, or stdin if the path is `-`.
pub(crate) fn read(file: &Path) -> Result<String, Failure> {
    let text = if file == "-" { text::read(io::stdin().lock()) } else { text::read_file(file) };
    text.map_err(|error| unreadable(file, error))
}

/// Reads the first line of stdin. `what` it holds appears in errors.
pub(crate) fn read_line(what: &str) -> Result<String, Failure> {
    match text::read_line(io::stdin().lock()) {
        Ok(line) if line.is_empty() => Err(Failure::usage(format!("no {what} on stdin"))),
        line => line.map_err(|error| unreadable("-".as_ref(), error)),
    }
}

/// Returns the name of a file for messages.
pub(crate) fn name(file: &Path) -> String {
    if file == "-" { "stdin".to_owned() } else { file.display().to_string() }
}

fn unreadable(file: &Path, error: text::TextError) -> Failure {
    Failure::local(format!("cannot read {}: {}", name(file), cause(&io::Error::from(error))))
}

/// Parses a time limit: a duration, or a number of seconds.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    match duration::parse_count(text, duration::SECOND).map_err(|error| error.to_string())? {
        seconds @ 1..=MAX_TIMEOUT => Ok(Duration::from_secs(seconds)),
        _ => Err("expected a duration from 1 second to 1 year".to_owned()),
    }
}

/// Parses a number of seconds, or a duration.
pub(crate) fn parse_seconds(text: &str) -> Result<u32, String> {
    count(text, duration::SECOND)
}

/// Parses a time to live, in seconds. It needs a unit: `--ttl 2` must not delete a space at once.
pub(crate) fn parse_ttl(text: &str) -> Result<u64, String> {
    duration::parse_seconds(text).map_err(|error| error.to_string())
}

/// Parses a number of days above 0, or a duration.
pub(crate) fn parse_days(text: &str) -> Result<u32, String> {
    Some(count(text, duration::DAY)?)
        .filter(|days| *days > 0)
        .ok_or("expected at least one day".to_owned())
}

fn count(text: &str, unit: duration::Unit) -> Result<u32, String> {
    let count = duration::parse_count(text, unit).map_err(|error| error.to_string())?;
    count.try_into().map_err(|_| "the duration is too long".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_limit_is_a_duration_or_a_number_of_seconds() {
        for (text, seconds) in [("1h30m", 5_400), ("90", 90), ("2 Hours", 7_200)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)));
        }
        for text in ["", "m", "5x", "0", "-1s", "99999999999h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
