//! Keeps the beginning and the end of an output of any length.

use std::collections::VecDeque;

use crate::colours_only::ColoursOnly;

/// How much of the beginning is kept, in bytes.
const HEAD: usize = 8 << 10;
/// How much of the end is kept, in bytes. Most programs sum up there.
const TAIL: usize = 24 << 10;

#[derive(Debug, Default)]
pub(super) struct Excerpt {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    left_out: u64,
}

impl Excerpt {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        let (first, rest) = bytes.split_at(bytes.len().min(HEAD - self.head.len()));
        self.head.extend(first);
        self.tail.extend(rest);
        self.left_out += self.tail.drain(..self.tail.len().saturating_sub(TAIL)).len() as u64;
    }

    pub(super) fn is_cut(&self) -> bool {
        self.left_out > 0
    }

    /// Returns the text, with a line in place of what was left out.
    pub(super) fn text(&self) -> String {
        let cut = match self.left_out {
            0 => String::new(),
            count => format!("\n[knot: {count} bytes were left out here]\n"),
        };
        let all: Vec<u8> =
            self.head.iter().chain(cut.as_bytes()).chain(&self.tail).copied().collect();
        String::from_utf8_lossy(&all).into_owned()
    }

    /// Like [`Excerpt::text`], without the escape sequences of a terminal.
    pub(super) fn plain_text(&self) -> String {
        let coloured = ColoursOnly::default().feed(self.text().as_bytes());
        let mut parts = coloured.split('\u{1b}');
        let first = parts.next().unwrap_or_default().to_owned();
        parts.filter_map(|part| part.split_once('m')).fold(first, |all, (_, text)| all + text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_whole_up_to_the_limit_and_then_says_what_is_missing() {
        let (mut excerpt, whole) =
            (Excerpt::default(), format!("a{}", "ä".repeat((HEAD + TAIL) / 2 - 1)));
        whole.as_bytes().chunks(999).for_each(|chunk| excerpt.add(chunk));
        assert_eq!((excerpt.text(), excerpt.is_cut()), (whole, false));
        excerpt.add(b"the end");
        let text = excerpt.text();
        assert!(
            excerpt.is_cut()
                && text.contains("[knot: 6 bytes were left out here]")
                && text.ends_with("the end")
        );
    }

    #[test]
    fn the_text_of_a_terminal_has_no_escape_sequences() {
        let mut excerpt = Excerpt::default();
        excerpt.add(b"\x1b]0;title\x07\x1b[1;31mmain\x1b[0m failed\r\n");
        assert_eq!(excerpt.plain_text(), "main failed\n");
    }
}
