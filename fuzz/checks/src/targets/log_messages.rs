//! The messages that programs in a space send to its agent: syslog, and GELF in plain, compressed and chunked form.

#[path = "../../../../knot-agent/src/log_receiver/gelf.rs"]
mod gelf;
#[allow(dead_code)]
#[path = "../../../../knot-agent/src/log_receiver/line.rs"]
mod line;
#[allow(dead_code)]
#[path = "../../../../knot-agent/src/log_receiver/syslog.rs"]
mod syslog;

use std::time::Instant;

use crate::{check_log_line, compressed, gelf_chunk};

/// Maximum length of a text whose syslog message is never cut, even if each character is escaped.
const MAX_TEXT_LEN: usize = 1_000;

pub fn check_gelf(data: &[u8]) {
    check_gelf_message(data);
    check_datagrams(data);
    check_chunks(data);
}

pub fn check_syslog(data: &[u8]) {
    check_syslog_message(data);
    if let Some(text) = str::from_utf8(data).ok().filter(|text| text.len() <= MAX_TEXT_LEN) {
        check_text(text);
    }
}

/// Any message becomes at most one line. Compression does not change that line.
fn check_gelf_message(message: &[u8]) {
    let parsed = gelf::parse(message);
    parsed.iter().for_each(|line| check_log_line(line));
    if parsed.is_some() && message.starts_with(b"{") {
        for compressed in compressed(message) {
            assert_eq!(gelf::parse(&compressed), parsed);
        }
    }
}

/// Any datagrams yield messages of limited length, and no more bytes than have arrived.
fn check_datagrams(data: &[u8]) {
    let (mut chunks, now) = (gelf::Chunks::default(), Instant::now());
    let mut total = 0;
    for datagram in data.split(|byte| *byte == b'\n') {
        let Some(message) = chunks.add(datagram, now) else { continue };
        assert!(message.len() <= line::MAX_MESSAGE_LEN.max(datagram.len()));
        gelf::parse(&message).iter().for_each(|line| check_log_line(line));
        total += message.len();
    }
    assert!(total <= data.len());
}

/// Chunks yield their message with the last one, in any order and between those of another
/// message. The first bytes choose the number of chunks and their order.
fn check_chunks(data: &[u8]) {
    let [count, message @ ..] = data else { return };
    if message.len() > line::MAX_MESSAGE_LEN {
        return;
    }
    let size = message.len().div_ceil(usize::from(count % 128) + 1).max(1);
    let mut parts: Vec<_> = (0..).zip(message.chunks(size)).collect();
    parts.sort_by_key(|(number, _)| message[usize::from(*number)]);
    let count = u8::try_from(parts.len()).expect("there are at most 128 chunks");
    let (mut chunks, now) = (gelf::Chunks::default(), Instant::now());
    for (sent, (number, part)) in (1..).zip(parts) {
        assert_eq!(chunks.add(&gelf_chunk(2, 0, 2, b"other"), now), None);
        let complete = chunks.add(&gelf_chunk(1, number, count, part), now);
        assert_eq!(complete.as_deref(), (count == sent).then_some(message));
    }
}

/// Any message becomes one line. Without a priority, it stays as it is.
fn check_syslog_message(message: &[u8]) {
    let parsed = syslog::parse(message);
    check_log_line(&parsed);
    let has_severity = (0..8).any(|n| parsed.starts_with(&format!("{} ", syslog::severity(n))));
    assert!(has_severity || parsed == line::sanitize(message), "{parsed}");
}

/// The line has the text of a valid message, whatever this or the structured data contains.
fn check_text(text: &str) {
    let value = text.replace('\\', r"\\").replace('"', r#"\""#).replace(']', r"\]");
    let text = format!("a{text}");
    let expected = format!("error app: {}", line::sanitize(text.as_bytes()));
    for header in [
        "<11>1 - host app 7 - - ".to_owned(),
        format!("<11>1 - host app - - [id name=\"{value}\"][other] "),
        "<11>Oct 11 22:14:15 host app[7]: ".to_owned(),
        "<11>Oct  1 22:14:15 app: ".to_owned(),
    ] {
        assert_eq!(syslog::parse(format!("{header}{text}").as_bytes()), expected, "{header}");
    }
}
