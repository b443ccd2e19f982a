//! The colour palette that programs set, and the text attributes that `vt100` does not parse.

use std::collections::BTreeMap;

use super::number;

/// Maximum length of a colour, in bytes.
const MAX_COLOUR_LEN: usize = 40;
/// Number of palette colours. The text, background and cursor colours have the indexes after them.
const PALETTE_SIZE: u16 = 256;

/// Restores the terminal's own colours.
const RESET_COLOURS: &[u8] = b"\x1b]104\x07\x1b]110\x07\x1b]111\x07\x1b]112\x07";

/// The colours that programs have changed, in the form that they sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Palette {
    colours: BTreeMap<u16, Vec<u8>>,
    /// Whether a program has changed any colour. Otherwise, snapshots leave the colours of the
    /// viewer's terminal alone.
    changed: bool,
}

impl Palette {
    /// Applies an operating system command (OSC) with this number, if it sets or resets colours.
    pub(super) fn set(&mut self, kind: u16, data: &[u8]) {
        let mut parts = data.split(|byte| *byte == b';');
        self.changed |= matches!(kind, 104 | 110..=112);
        match kind {
            4 => {
                while let (Some(index), Some(colour)) = (parts.next(), parts.next()) {
                    if let Some(index) = number(index).filter(|index| *index < PALETTE_SIZE) {
                        self.insert(index, colour);
                    }
                }
            }
            10..=12 => {
                for (kind, colour) in (kind..=12).zip(parts) {
                    self.insert(PALETTE_SIZE + kind - 10, colour);
                }
            }
            104 if data.is_empty() => self.colours.retain(|index, _| *index >= PALETTE_SIZE),
            104 => {
                for index in parts.filter_map(number).filter(|index| *index < PALETTE_SIZE) {
                    self.colours.remove(&index);
                }
            }
            110..=112 => {
                self.colours.remove(&(PALETTE_SIZE + kind - 110));
            }
            _ => {}
        }
    }

    fn insert(&mut self, index: u16, colour: &[u8]) {
        let is_name = (1..=MAX_COLOUR_LEN).contains(&colour.len()) && colour != b"?";
        if is_name && colour.iter().all(|byte| (b' '..=b'~').contains(byte)) {
            self.colours.insert(index, colour.to_vec());
            self.changed = true;
        }
    }

    /// Resets all colours.
    pub(super) fn clear(&mut self) {
        self.colours.clear();
    }

    /// Writes the sequences that set these colours on any terminal.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        if self.changed {
            out.extend_from_slice(RESET_COLOURS);
        }
        for (index, colour) in &self.colours {
            let kind = match index.checked_sub(PALETTE_SIZE) {
                Some(special) => format!("\x1b]{};", 10 + special),
                None => format!("\x1b]4;{index};"),
            };
            out.extend_from_slice(kind.as_bytes());
            out.extend_from_slice(colour);
            out.push(7);
        }
    }
}

/// Returns whether `vt100` parses all attributes of a sequence correctly. Nearly always true, so
/// this check is fast.
pub(super) fn is_supported(inner: &[u8]) -> bool {
    !inner.contains(&b':') && !inner.windows(2).any(|pair| pair == b"58" || pair == b"21")
}

/// Rewrites a sequence of text attributes so that `vt100` parses it; `None` if nothing is left.
///
/// `vt100` mistakes underline colours for attributes, and knows neither underline shapes nor colour
/// spaces.
pub(super) fn rewrite(inner: &[u8]) -> Option<Vec<u8>> {
    let mut attributes: Vec<Vec<u8>> = Vec::new();
    let mut parts = inner.split(|byte| *byte == b';');
    while let Some(part) = parts.next() {
        let fields: Vec<&[u8]> = part.split(|byte| *byte == b':').collect();
        match fields.as_slice() {
            [b"4", b"0"] => attributes.push(b"24".to_vec()),
            [b"4", _] | [b"21"] => attributes.push(b"4".to_vec()),
            [b"58", _, ..] => {}
            [kind @ (b"38" | b"48"), b"5", index, ..] => {
                attributes.push([kind, b";5;".as_slice(), index].concat());
            }
            [kind @ (b"38" | b"48"), b"2", .., red, green, blue] => {
                attributes
                    .push([kind, b";2;".as_slice(), &[*red, *green, *blue].join(&b';')].concat());
            }
            [kind @ (b"38" | b"48" | b"58")] => {
                let space = parts.next().unwrap_or_default();
                let count = if space == b"2" { 3 } else { 1 };
                let values: Vec<&[u8]> =
                    [*kind, space].into_iter().chain(parts.by_ref().take(count)).collect();
                if *kind != b"58" {
                    attributes.push(values.join(&b';'));
                }
            }
            [other] => attributes.push(other.to_vec()),
            _ => {}
        }
    }
    (!attributes.is_empty()).then(|| [b"\x1b[".as_slice(), &attributes.join(&b';'), b"m"].concat())
}
