//! What is pending after a text: a wrap to the next line, or the rest of a character.

use super::Scrollback;

pub(super) type Parser = vt100::Parser<Scrollback>;

/// Clears a pending wrap: moves a cursor that waits behind the last column back onto it.
///
/// Terminals do this before they move the cursor or change lines. `vt100` does not, and no sequence
/// in a snapshot could reproduce the result.
pub(super) fn clear_pending_wrap(parser: &mut Parser) {
    let screen = parser.screen();
    if screen.cursor_position().1 >= screen.size().1.get() {
        parser.process(b"\x08");
    }
}

/// Clears a pending wrap if the last column is empty. A snapshot can restore a pending wrap only by
/// printing the character in that column.
pub(super) fn clear_unreproducible_wrap(parser: &mut Parser) {
    let screen = parser.screen();
    let last = screen.cell(screen.cursor_position().0, screen.size().1.get() - 1);
    if last.is_none_or(|cell| !cell.has_contents() && !cell.is_wide_continuation()) {
        clear_pending_wrap(parser);
    }
}

/// Returns the incomplete UTF-8 character at the end of `text`. `before` is the incomplete end of
/// earlier output.
pub(super) fn incomplete_character(before: &[u8], text: &[u8]) -> Vec<u8> {
    let last = text.get(text.len().saturating_sub(3)..).unwrap_or_default();
    let all = if last.len() < 3 { [before, last].concat() } else { last.to_vec() };
    for (back, byte) in (1..=3).zip(all.iter().rev()) {
        let length = match byte {
            0x80..=0xbf => continue,
            0xc2..=0xdf => 2,
            0xe0..=0xef => 3,
            0xf0..=0xf4 => 4,
            _ => 1,
        };
        let from = if length > back { all.len() - back } else { all.len() };
        return all.get(from..).unwrap_or_default().to_vec();
    }
    Vec::new()
}
