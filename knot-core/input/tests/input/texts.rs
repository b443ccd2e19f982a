//! Text in each encoding, and keywords.

use std::io::{self, BufReader, Read as _};

use knot_input::{keyword, lookalike, path, text};
use proptest::prelude::*;

use crate::{assert_refused, one_of, spelling};

/// Returns a text in UTF-8, and with a byte order mark in each encoding of Notepad and PowerShell.
pub(crate) fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.clone().into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}

/// Returns a text whose first line has an umlaut in each encoding that is refused, with the message.
pub(crate) fn other_encodings(text: &str) -> [(Vec<u8>, &'static str); 5] {
    const ZERO: &str = "line 1 has a zero byte, so this is UTF-32, UTF-16 without a byte order \
                        mark, or no text: save the text as UTF-8";
    let marked = format!("\u{feff}{text}");
    [
        (marked.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(), ZERO),
        (marked.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(), ZERO),
        (text.encode_utf16().flat_map(u16::to_le_bytes).collect(), ZERO),
        (text.encode_utf16().flat_map(u16::to_be_bytes).collect(), ZERO),
        (
            text.chars().map(|latin| u8::try_from(latin).unwrap()).collect(),
            "line 1 is not valid UTF-8: save the text as UTF-8",
        ),
    ]
}

proptest! {
    #[test]
    fn encoding_and_line_endings_change_nothing(
        lines in prop::collection::vec("[ -~é上Ċ😀“”\u{a0}]{0,9}", 1..5),
        ending in one_of(&["\n", "\r\n", "\r", "\r\r\n"]),
    ) {
        for bytes in encodings(&(lines.join(ending) + ending)) {
            let decoded = text::decode(&bytes).unwrap();
            prop_assert_eq!(text::value(&decoded), lines.join("\n"));
            prop_assert_eq!(&text::read_line(bytes.as_slice()).unwrap(), &lines[0]);
        }
    }

    #[test]
    fn keywords_have_any_case(spelling in spelling(), between in one_of(&["-", "_", " ", ""])) {
        let written = spelling.of(&format!("signed{between}in"));
        prop_assert_eq!(keyword::find(&written, ["owner", "signed-in"]), Some("signed-in"));
        prop_assert_eq!(keyword::find(&written, ["signed"]), None);
        prop_assert_eq!(keyword::capability(&spelling.of("-cap_net_raw")), "-CAP_NET_RAW");
        for (yes, no) in [("true", "false"), ("yes", "no"), ("on", "off"), ("1", "0")] {
            let read = [yes, no].map(|word| keyword::boolean(&spelling.of(word)).unwrap());
            prop_assert_eq!(read, [true, false]);
        }
    }
}

#[test]
fn every_other_encoding_is_refused_with_its_cause() {
    for (bytes, message) in other_encodings("a: Büro\r\nb: c\r\n") {
        assert_refused(text::decode(&bytes), message);
        assert_refused(text::read_line(bytes.as_slice()), message);
    }
    assert_refused(text::decode(b"a\nb\0"), "line 2 has a zero byte");
    assert_eq!(text::decode("\u{fffd}".as_bytes()).unwrap(), "\u{fffd}");
}

#[test]
fn other_input_is_refused_with_its_line_or_the_limit() {
    assert_refused(text::decode(b"a\nB\xfcro\n"), "line 2 is not valid UTF-8");
    assert_refused(text::decode(b"\xff\xfea\0\n\0\0\xd8"), "line 2 is not valid UTF-16");
    assert_refused(text::decode(b"\xff\xfea\0b"), "line 1 is not valid UTF-16");
    assert_refused(text::read(io::repeat(0)), "1 MiB");
    assert_refused(text::read_line(BufReader::new(io::repeat(b'a'))), "1 MiB");
}

#[test]
fn a_line_does_not_wait_for_the_end_of_the_input() {
    let endless = BufReader::new(b"\xef\xbb\xbf a \r\n".chain(io::repeat(b'b')));
    assert_eq!(text::read_line(endless).unwrap(), " a ");
}

#[test]
fn lookalikes_are_named_outside_comments() {
    assert!(lookalike::in_line("\u{a0}a: b").unwrap().starts_with("a no-break space (U+00A0)"));
    assert!(lookalike::in_line("a = “b”").unwrap().starts_with("a curly quote"));
    for line in ["a: b # “c”", "# “c”", "a: é-ü"] {
        assert_eq!(lookalike::in_line(line), None);
    }
}

#[test]
fn paths_lose_only_needless_slashes() {
    for (written, normal) in [
        ("/data/", "/data"),
        ("//a//b//", "/a/b"),
        ("/", "/"),
        ("/a/../b", "/a/../b"),
        ("/a/${{ 'x//y' }}/", "/a/${{ 'x//y' }}"),
    ] {
        assert_eq!(path::normal(written), normal);
    }
    assert_eq!(["/a/:RO", "/a/:rw"].map(path::mount_source), ["/a:ro", "/a"]);
}
