//! Prints text on a screen.

use std::num::NonZeroU16;

use super::{
    extra_state::ExtraState,
    pending::{Parser, clear_pending_wrap, incomplete_character},
};

/// Returns whether `vt100` handles this control character only in part.
fn needs_handling(byte: u8) -> bool {
    matches!(byte, 0x08..=0x0c)
}

impl ExtraState {
    /// Prints text.
    pub(super) fn print(&self, text: &[u8], parser: &mut Parser) {
        let converted =
            if self.charsets.draws_lines() { Some(to_line_drawing(text)) } else { None };
        let text = converted.as_deref().unwrap_or(text);
        if self.insert_mode || !self.wraps() {
            return self.print_characters(text, parser);
        }
        for piece in text.split_inclusive(|byte| needs_handling(*byte)) {
            match piece.split_last() {
                Some((last, before)) if needs_handling(*last) => {
                    parser.process(before);
                    self.control_character(*last, parser);
                }
                _ => parser.process(piece),
            }
        }
    }

    fn control_character(&self, byte: u8, parser: &mut Parser) {
        match byte {
            b'\t' => self.tab(&[], true, parser),
            0x08 => {
                clear_pending_wrap(parser);
                parser.process(&[byte]);
            }
            _ => {
                clear_pending_wrap(parser);
                if self.newline_mode {
                    parser.process(b"\r");
                }
                parser.process(&[byte]);
            }
        }
    }

    /// Prints text one character at a time.
    fn print_characters(&self, text: &[u8], parser: &mut Parser) {
        let all = [self.partial.as_slice(), text].concat();
        let left = incomplete_character(&[], &all).len();
        let complete = all.get(..all.len() - left).unwrap_or_default();
        for character in complete.utf8_chunks().flat_map(|chunk| chunk.valid().chars()) {
            match u8::try_from(character) {
                Ok(byte) if needs_handling(byte) => self.control_character(byte, parser),
                Ok(byte @ (0..0x20 | 0x7f)) => parser.process(&[byte]),
                _ => self.character(character, parser),
            }
        }
    }

    /// Prints one character. In insert mode, it shifts the rest of the line, unless it wraps to the
    /// next line: programs that use insert mode do not wrap lines.
    fn character(&self, character: char, parser: &mut Parser) {
        let mut bytes = [0; 4];
        let bytes = character.encode_utf8(&mut bytes).as_bytes();
        let width = width(bytes);
        let (_, column) = parser.screen().cursor_position();
        let columns = parser.screen().size().1.get();
        let fits = column + width <= columns;
        if width > 0 && !fits && !self.wraps() {
            clear_pending_wrap(parser);
            if width > 1 {
                return;
            }
        }
        if width > 0 && self.insert_mode && (fits || !self.wraps()) {
            parser.process(format!("\x1b[{width}@").as_bytes());
        }
        parser.process(bytes);
    }
}

/// Returns the number of columns that a character takes.
fn width(character: &[u8]) -> u16 {
    if let [_] = character {
        return 1;
    }
    let size = NonZeroU16::MIN.saturating_add(3);
    let mut parser = vt100::Parser::new(size, size, 0);
    parser.process(character);
    parser.screen().cursor_position().1
}

/// Converts text to the character set for line drawing (DEC Special Graphics).
fn to_line_drawing(text: &[u8]) -> Vec<u8> {
    const DRAWN: [char; 31] = [
        '◆', '▒', '␉', '␌', '␍', '␊', '°', '±', '␤', '␋', '┘', '┐', '┌', '└', '┼', '⎺', '⎻', '─',
        '⎼', '⎽', '├', '┤', '┴', '┬', '│', '≤', '≥', 'π', '≠', '£', '·',
    ];
    let mut drawn = Vec::with_capacity(text.len() * 3);
    for byte in text {
        match byte.checked_sub(0x60).and_then(|index| DRAWN.get(usize::from(index))) {
            Some(line) => drawn.extend_from_slice(line.encode_utf8(&mut [0; 4]).as_bytes()),
            None => drawn.push(*byte),
        }
    }
    drawn
}
