//! Pure functions on the content of a file or page: images, lines and replacements.

use std::ops::Range;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use crate::failure::Failure;

/// Maximum size of an image, in bytes.
pub(super) const MAX_IMAGE: usize = 3 << 20;
/// Maximum size of a file that is edited or read by lines, in bytes.
pub(super) const MAX_FILE: usize = 16 << 20;

/// Returns the media type of an image in a format that models read, by its first bytes.
pub(super) fn image_type(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        // The other signatures could begin a text.
        _ if !bytes.contains(&0) => None,
        [b'G', b'I', b'F', b'8', b'7' | b'9', b'a', ..] => Some("image/gif"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => None,
    }
}

/// Returns an image as a block of a result.
pub(super) fn image(media_type: &str, bytes: &[u8]) -> Value {
    json!({ "type": "image", "mimeType": media_type, "data": BASE64_STANDARD.encode(bytes) })
}

/// Some lines of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Lines {
    pub(super) bytes: Range<usize>,
    /// The number of the following line, if there is one.
    pub(super) next: Option<u64>,
    pub(super) total: u64,
}

/// Finds at most `count` lines from the number `first` on. Only a single line can exceed `max_bytes`.
pub(super) fn lines(file: &[u8], first: u64, count: u64, max_bytes: usize) -> Lines {
    let mut found = Lines::default();
    for line in file.split_inclusive(|byte| *byte == b'\n') {
        found.total += 1;
        let end = found.bytes.end + line.len();
        let fits = end - found.bytes.start <= max_bytes;
        match found.total.checked_sub(first) {
            None => found.bytes = end..end,
            Some(_) if found.next.is_some() => {}
            Some(taken) if taken == 0 || (taken < count && fits) => found.bytes.end = end,
            Some(_) => found.next = Some(found.total),
        }
    }
    found
}

/// A text after a replacement.
#[derive(Debug)]
pub(super) struct Edited {
    pub(super) text: String,
    pub(super) replacements: usize,
    /// The number of the line in which the first one begins.
    pub(super) line: usize,
}

/// Replaces the only occurrence of `old`, or `all` of them.
///
/// If all lines of the text end with CRLF, LF in `old` and `new` stands for CRLF, unless the edit replaces CRLF itself.
pub(super) fn replace(text: &str, old: &str, new: &str, all: bool) -> Result<Edited, Failure> {
    let converts = has_only_crlf(text) && old != "\r\n";
    let [old, new] = [old, new].map(|part| match converts {
        true => part.replace("\r\n", "\n").replace('\n', "\r\n"),
        false => part.to_owned(),
    });
    let (old, new) = (old.as_str(), new.as_str());
    let why = match text.split_once(old) {
        _ if old.is_empty() => "is empty; use write_file for a new file",
        None => "does not occur in it; read the file, and copy the text with its white space",
        Some((before, _)) if !all && text.rfind(old) != Some(before.len()) => {
            "occurs more than once; include the lines around it, or set `replace_all`"
        }
        Some((before, _)) => {
            let (replacements, line) = (text.matches(old).count(), before.split('\n').count());
            if all && replacements.saturating_mul(new.len()) > MAX_FILE {
                return Err(Failure::operation(
                    "the file would grow too much: edit it with run_command",
                ));
            }
            return Ok(Edited { text: text.replace(old, new), replacements, line });
        }
    };
    Err(Failure::usage(format!("the file is unchanged: `old_text` {why}")))
}

fn has_only_crlf(text: &str) -> bool {
    let crlf = text.matches("\r\n").count();
    crlf > 0 && text.matches('\n').count() == crlf
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_end_at_their_count_or_before_the_size_limit() {
        let file = "a\nlong line\nc\nd";
        for (first, count, max_bytes, text, next) in [
            (1, 2, 99, "a\nlong line\n", Some(3)),
            (1, 9, 5, "a\n", Some(2)),
            (2, 9, 5, "long line\n", Some(3)),
            (3, 9, 5, "c\nd", None),
            (7, 1, 5, "", None),
        ] {
            let found = lines(file.as_bytes(), first, count, max_bytes);
            assert_eq!((&file[found.bytes], found.next, found.total), (text, next, 4));
        }
    }

    #[test]
    fn only_an_unambiguous_text_is_replaced() {
        let text = "aaa\r\nb\r\n";
        for (old, why) in [("", "empty"), ("aa", "more than"), ("c", "not occur")] {
            assert!(replace(text, old, "x", false).unwrap_err().to_string().contains(why), "{old}");
        }
        let edited = replace(text, "b", "", false).unwrap();
        assert_eq!((edited.text.as_str(), edited.line), ("aaa\r\n\r\n", 2));
        assert_eq!(replace(text, "a", "aa", true).unwrap().replacements, 3);
    }

    #[test]
    fn an_edit_keeps_the_line_ends_of_a_file() {
        for (text, old, new, expected) in [
            ("a\r\nb\r\n", "b", "b\nc\r\nd", "a\r\nb\r\nc\r\nd\r\n"),
            ("a\r\nb\r\n", "a\nb\n", "c\n", "c\r\n"),
            ("a\r\nb\r\n", "\nb", "", "a\r\n"),
            ("a\r\nb\r\n", "\r\n", "\n", "a\nb\n"),
            ("a\r\nb\n", "b", "b\nc", "a\r\nb\nc\n"),
            ("b", "b", "b\nc", "b\nc"),
        ] {
            assert_eq!(replace(text, old, new, true).unwrap().text, expected);
        }
    }

    #[test]
    fn a_text_is_not_an_image() {
        assert_eq!(image_type(b"GIF89a\x01\0"), Some("image/gif"));
        assert_eq!(image_type(b"GIF89a is a format"), None);
    }
}
