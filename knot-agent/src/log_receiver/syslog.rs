//! Parses syslog messages of both formats, RFC 5424 and RFC 3164.

use super::line::sanitize;

/// Names of the severities, by their number.
const SEVERITIES: [&str; 8] =
    ["emerg", "alert", "crit", "error", "warning", "notice", "info", "debug"];
/// How RFC 5424 writes an empty field.
const NIL: &str = "-";

/// Converts a message into a log line: severity, program and text. A message in another format
/// stays as it is.
pub(super) fn parse(message: &[u8]) -> String {
    let text = sanitize(strip_length(message));
    let Some((priority, rest)) = priority(&text) else { return sanitize(message) };
    let severity = severity(priority % 8);
    let (program, text) = parse_rfc5424(rest).unwrap_or_else(|| parse_rfc3164(rest));
    match program {
        "" => format!("{severity} {text}"),
        program => format!("{severity} {program}: {text}"),
    }
}

/// Returns the name of a severity.
pub(super) fn severity(number: u8) -> &'static str {
    SEVERITIES.get(usize::from(number)).copied().unwrap_or("debug")
}

/// Removes the length in front of the message, which RFC 6587 allows on TCP connections.
fn strip_length(message: &[u8]) -> &[u8] {
    let digits = message.iter().take_while(|byte| byte.is_ascii_digit()).count();
    match message.get(digits..) {
        Some([b' ', rest @ ..]) if (1..=5).contains(&digits) && rest.starts_with(b"<") => rest,
        _ => message,
    }
}

fn priority(text: &str) -> Option<(u8, &str)> {
    let (number, rest) = text.strip_prefix('<')?.split_once('>')?;
    let number = number.parse().ok().filter(|number| *number <= 191)?;
    Some((number, rest))
}

/// Returns program and text of an RFC 5424 message: `1 time host program process id [data] text`.
fn parse_rfc5424(text: &str) -> Option<(&str, &str)> {
    let mut words = text.strip_prefix("1 ")?.splitn(6, ' ');
    let (_time, _host, program) = (words.next()?, words.next()?, words.next()?);
    let (_process, _id, rest) = (words.next()?, words.next()?, words.next()?);
    let message = match rest.strip_prefix(NIL) {
        Some(message) => message,
        None => skip_structured_data(rest)?,
    };
    let message = message.trim_start().trim_start_matches('\u{feff}');
    Some((if program == NIL { "" } else { program }, message))
}

/// Skips the structured data: elements in square brackets, whose quoted values may contain
/// brackets.
fn skip_structured_data(text: &str) -> Option<&str> {
    let (mut inside, mut quoted, mut escaped) = (false, false, false);
    for (at, character) in text.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' if inside => quoted = !quoted,
            '[' if !inside => inside = true,
            ']' if inside && !quoted => inside = false,
            _ if !inside => return text.get(at..),
            _ => {}
        }
    }
    (!inside).then_some("")
}

/// Returns program and text of an RFC 3164 message: `Mmm dd hh:mm:ss host program[process]: text`.
/// Programs omit various parts of it.
fn parse_rfc3164(text: &str) -> (&str, &str) {
    let is_time = |text: &str| {
        let bytes = text.as_bytes();
        bytes.get(3) == Some(&b' ') && bytes.get(9) == Some(&b':') && bytes.get(12) == Some(&b':')
    };
    let rest = match text.get(16..) {
        Some(rest) if is_time(text) => rest,
        _ => text,
    };
    // The `syslog` function of the C library omits the host.
    let tagged = |text: &'_ str| -> Option<(usize, usize)> {
        let (tag, _) = text.split_once(": ")?;
        (!tag.contains(' ')).then_some((tag.find('[').unwrap_or(tag.len()), tag.len() + 2))
    };
    let (skipped, found) = match tagged(rest) {
        Some(found) => (0, Some(found)),
        None => {
            let host = rest.find(' ').map_or(0, |at| at + 1);
            (host, rest.get(host..).and_then(tagged))
        }
    };
    let Some((program, message)) = found else { return ("", rest) };
    let part = |from: usize, to: usize| rest.get(from..to).unwrap_or_default();
    (part(skipped, skipped + program), part(skipped + message, rest.len()))
}
