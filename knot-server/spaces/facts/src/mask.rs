//! Replaces secret values in the output of programs. This is a pure function.

use std::collections::{BTreeSet, HashSet};

use knot_core::agent::{Report, Startup};

/// The length of the shortest piece of a longer value that is replaced, in bytes. Messages quote only the
/// end of an output, and so cut values apart.
const PIECE_LEN: usize = 12;
/// The length of the shortest value that is replaced, in bytes.
const MIN_LEN: usize = 4;
/// How much of an unfinished line a [`LineMask`] holds back, in addition to the longest value, in bytes.
const MAX_HELD: usize = 64 << 10;
const REPLACEMENT: &[u8] = b"***";

/// The byte sequences to replace.
#[derive(Default)]
pub struct Mask {
    sequences: HashSet<Box<[u8]>>,
    lengths: BTreeSet<usize>,
    /// The first bytes of all sequences, to skip most positions.
    beginnings: HashSet<[u8; MIN_LEN]>,
}

impl Mask {
    /// Adds a value, and all its pieces.
    ///
    /// A program could find out such a value byte by byte, by printing guesses. So it must be one that
    /// the program has anyway.
    pub fn add_pieces(&mut self, value: &str) {
        for line in value.lines().map(|line| line.trim().as_bytes()) {
            line.windows(PIECE_LEN.min(line.len()).max(1)).for_each(|piece| self.add(piece));
        }
    }

    /// Adds a value that is replaced only if it is complete.
    pub fn add_whole(&mut self, value: &str) {
        self.add(value.trim().as_bytes());
    }

    fn add(&mut self, sequence: &[u8]) {
        if let Some(beginning) = sequence.first_chunk() {
            self.beginnings.insert(*beginning);
            self.lengths.insert(sequence.len());
            self.sequences.insert(sequence.into());
        }
    }

    /// Returns the output with all added values replaced.
    pub fn bytes(&self, output: Vec<u8>) -> Vec<u8> {
        if self.sequences.is_empty() {
            return output;
        }
        self.replace(&output, output.len(), &mut None)
    }

    /// Masks the first `count` bytes of an output. `hidden_until` is the end of the last value that was found.
    fn replace(&self, output: &[u8], count: usize, hidden_until: &mut Option<usize>) -> Vec<u8> {
        let mut masked = Vec::with_capacity(count);
        for (at, byte) in output.iter().enumerate().take(count) {
            if let Some(length) = self.longest_at(output.get(at..).unwrap_or_default()) {
                if hidden_until.is_none_or(|end| end < at) {
                    masked.extend_from_slice(REPLACEMENT);
                }
                *hidden_until = (*hidden_until).max(Some(at + length));
            } else if hidden_until.is_none_or(|end| end <= at) {
                masked.push(*byte);
            }
        }
        masked
    }

    fn longest_at(&self, rest: &[u8]) -> Option<usize> {
        rest.first_chunk().filter(|beginning| self.beginnings.contains(*beginning))?;
        let is_found =
            |length: &usize| rest.get(..*length).is_some_and(|part| self.sequences.contains(part));
        self.lengths.iter().rev().copied().find(is_found)
    }

    /// Like [`Self::bytes`], for a string.
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.into())).into_owned()
    }
}

/// Masks output whose parts may end within a value. It holds back the unfinished line.
#[derive(Default)]
pub struct LineMask {
    held: Vec<u8>,
    /// The end of the last value that was found, as an offset in `held`.
    hidden_until: Option<usize>,
}

impl LineMask {
    /// Returns the lines that a part completes. A very long line is returned in pieces.
    pub fn push(&mut self, mask: &Mask, part: &[u8]) -> Vec<u8> {
        let last_break = part.iter().rposition(|byte| *byte == b'\n');
        let complete = last_break.map(|at| self.held.len() + at + 1);
        self.held.extend_from_slice(part);
        // No value that begins before this offset can reach beyond the output so far.
        let settled = self.held.len().saturating_sub(*mask.lengths.last().unwrap_or(&0));
        self.release(mask, complete.unwrap_or(if settled > MAX_HELD { settled } else { 0 }))
    }

    /// Returns the unfinished line, with a line break.
    pub fn finish(&mut self, mask: &Mask) -> Vec<u8> {
        if self.held.is_empty() { Vec::new() } else { self.push(mask, b"\n") }
    }

    fn release(&mut self, mask: &Mask, count: usize) -> Vec<u8> {
        let masked = mask.replace(&self.held, count, &mut self.hidden_until);
        self.hidden_until = self.hidden_until.and_then(|end| end.checked_sub(count));
        self.held.drain(..count);
        masked
    }
}

/// Returns the parts of an agent's report that quote programs.
pub fn quotes(report: &mut Report) -> Vec<&mut String> {
    let Report { startup, health, command_failure, workspace, .. } = report;
    let mut quotes = Vec::from_iter(command_failure);
    if let Startup::Failed(why) = startup {
        quotes.push(why);
    }
    quotes.extend(health.as_mut().map(|health| &mut health.message));
    quotes.extend(workspace.iter_mut().flat_map(|workspace| &mut workspace.problems));
    quotes.retain(|quote| !quote.is_empty());
    quotes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_and_their_pieces_are_replaced() {
        let mut mask = Mask::default();
        ["npm_0123456789abcdef", "hunter2", "no", "first line\r\n  second\n"]
            .iter()
            .for_each(|value| mask.add_pieces(value));
        mask.add_whole("ghp_0123456789ABCDEF");
        for (output, expected) in [
            ("+ npm set npm_0123456789abcdef\n", "+ npm set ***\n"),
            ("456789abcdef: not found", "***: not found"),
            ("hunter2hunter2, hunter2!", "***, ***!"),
            ("[a] first line\n[a] second", "[a] ***\n[a] ***"),
            ("ghp_0123456789ABCDEF ghp_0123456789ABCDE", "*** ghp_0123456789ABCDE"),
            ("no secret, hunter", "no secret, hunter"),
        ] {
            assert_eq!(mask.text(output), expected);
        }
    }

    #[test]
    fn a_value_is_replaced_wherever_a_long_line_is_cut() {
        let mut mask = Mask::default();
        mask.add_pieces("npm_0123456789abcdef");
        mask.add_whole("ghp_0123456789ABCDEF");
        let output = "npm_0123456789abcdef ghp_0123456789ABCDEF ".repeat(4_000);
        for length in [7, 1_000, 16_384, 16_391] {
            let (mut lines, mut shown) = (LineMask::default(), Vec::new());
            for part in output.as_bytes().chunks(length) {
                shown.extend(lines.push(&mask, part));
                assert!(lines.held.len() <= MAX_HELD + 20);
            }
            shown.extend(lines.finish(&mask));
            assert!(shown == ("*** *** ".repeat(4_000) + "\n").as_bytes());
        }
    }

    proptest! {
        #[test]
        fn no_value_is_left_and_nothing_else_changes(
            values in prop::collection::vec("[ab]{4,30}", 1..4),
            others in prop::collection::vec("[x-z \n]{1,9}", 4),
        ) {
            let mut mask = Mask::default();
            values.iter().for_each(|value| mask.add_pieces(value));
            let join = |hide: bool| -> String {
                let shown = values.iter().map(|value| if hide { "***" } else { value });
                shown.zip(&others).flat_map(|(value, other)| [value, other]).collect()
            };
            prop_assert_eq!(mask.text(&join(false)), join(true));
        }
    }
}
