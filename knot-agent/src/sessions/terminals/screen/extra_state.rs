//! The state of a terminal that `vt100` does not track: character sets, tab stops, modes, colours,
//! keyboard modes and the title.
//!
//! All output passes through this module first. It forwards to `vt100` what that understands,
//! rewritten if necessary.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use knot_protocol::agent::escape_sequences::Piece;

use super::{
    MAX_COLUMNS, Scrollback,
    colours::{self, Palette},
    number,
    pending::{clear_pending_wrap, clear_unreproducible_wrap, incomplete_character},
};

/// Private modes to track here. They are off by default, except autowrap: reversed colours (5),
/// autowrap (7), reverse wrap (45), and reports of focus (1004), the mouse (1015, 1016) and the
/// colour scheme (2031).
const TRACKED_MODES: [u16; 7] = [5, 7, 45, 1004, 1015, 1016, 2031];
/// Private modes to track here whose default depends on the terminal: blinking cursor (12), and
/// arrow keys for the mouse wheel (1007).
const MODES_WITHOUT_DEFAULT: [u16; 2] = [12, 1007];
/// Autowrap.
const AUTOWRAP: u16 = 7;
/// Maximum length of the title, in bytes.
const MAX_TITLE_LEN: usize = 200;
/// Distance between the default tab stops.
const TAB_WIDTH: u16 = 8;
/// Maximum depth of the stack of keyboard modes (kitty protocol).
const MAX_KEYBOARD_MODES: usize = 16;

type Parser = vt100::Parser<Scrollback>;

/// The state that `vt100` does not track.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ExtraState {
    pub(super) charsets: Charsets,
    /// The character sets that were saved with the cursor, for each screen.
    pub(super) saved_charsets: Both<Charsets>,
    modes: BTreeMap<u16, bool>,
    /// Insert mode (IRM), and new line mode (LNM), in which a line feed also returns the carriage.
    pub(super) insert_mode: bool,
    pub(super) newline_mode: bool,
    /// Columns whose tab stops differ from the default: those added, and those removed.
    tabs: BTreeSet<u16>,
    palette: Palette,
    /// Keyboard modes for each screen (kitty protocol), the base flags first, then the stack; and
    /// the value of `modifyOtherKeys` (xterm).
    pub(super) keys: Both<Vec<u8>>,
    modify_other_keys: Option<u8>,
    title: Option<Vec<u8>>,
    /// The beginning of an incomplete character.
    pub(super) partial: Vec<u8>,
}

/// One value for each screen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Both<T> {
    main: T,
    pub(super) alternate: T,
}

impl<T> Both<T> {
    pub(super) fn of(&self, is_alternate: bool) -> &T {
        if is_alternate { &self.alternate } else { &self.main }
    }

    fn of_mut(&mut self, is_alternate: bool) -> &mut T {
        if is_alternate { &mut self.alternate } else { &mut self.main }
    }
}

/// The four character sets G0 to G3: which of them draw lines, and which one is in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Charsets {
    line_drawing: [bool; 4],
    used: usize,
}

impl Charsets {
    pub(super) fn draws_lines(self) -> bool {
        self.line_drawing.get(self.used).copied().unwrap_or_default()
    }

    fn set(&mut self, which: usize, line_drawing: bool) {
        if let Some(set) = self.line_drawing.get_mut(which) {
            *set = line_drawing;
        }
    }

    /// Writes the sequences that change a terminal from `before` to these character sets.
    pub(super) fn write(self, before: Self, out: &mut String) {
        for (name, (now, was)) in
            "()*+".chars().zip(self.line_drawing.into_iter().zip(before.line_drawing))
        {
            if now != was {
                let _ = write!(out, "\x1b{name}{}", if now { '0' } else { 'B' });
            }
        }
        if self.used != before.used {
            out.push_str(
                ["\x0f", "\x0e", "\x1bn", "\x1bo"].get(self.used).copied().unwrap_or("\x0f"),
            );
        }
    }
}

impl ExtraState {
    /// Applies a piece of output.
    pub(super) fn apply(&mut self, piece: Piece<'_>, parser: &mut Parser) {
        if let Piece::Text(text) = piece {
            let partial = incomplete_character(&self.partial, text);
            self.print(text, parser);
            self.partial = partial;
            return;
        }
        self.partial.clear();
        match piece {
            Piece::Text(_) | Piece::Long(_) => {}
            Piece::Shift(byte) => self.charsets.used = usize::from(byte == 0x0e),
            Piece::Escape(sequence) => self.escape(sequence, parser),
            Piece::Control(sequence) => self.control(sequence, parser),
            Piece::String(sequence) => self.string(sequence),
        }
    }

    /// Returns whether text wraps at the end of a line (autowrap).
    pub(super) fn wraps(&self) -> bool {
        self.modes.get(&AUTOWRAP).copied().unwrap_or(true)
    }

    /// Returns a copy for screens of this width, without the tab stops beyond it.
    pub(super) fn within(&self, columns: u16) -> Self {
        let mut extra = self.clone();
        extra.tabs.retain(|column| *column < columns);
        extra
    }

    /// Writes the sequences that set the tab stops on any terminal.
    pub(super) fn write_tabs(&self, columns: u16, out: &mut String) {
        out.push_str("\x1b[3g");
        for column in (1..columns).filter(|column| self.is_stop(*column)) {
            let _ = write!(out, "\x1b[{}G\x1bH", column + 1);
        }
    }

    /// Writes the sequences that set the keyboard modes, for a screen that was just entered.
    pub(super) fn write_keys(&self, is_alternate: bool, out: &mut String) {
        let mut keys = self.keys.of(is_alternate).iter();
        if let Some(first) = keys.next().filter(|first| **first != 0) {
            let _ = write!(out, "\x1b[={first};1u");
        }
        for flags in keys {
            let _ = write!(out, "\x1b[>{flags}u");
        }
    }

    /// Writes the state that must be set after the contents are drawn.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let mut text = String::new();
        for (mode, on) in &self.modes {
            let _ = write!(text, "\x1b[?{mode}{}", if *on { 'h' } else { 'l' });
        }
        for (mode, on) in [(4, self.insert_mode), (20, self.newline_mode)] {
            if on {
                let _ = write!(text, "\x1b[{mode}h");
            }
        }
        if let Some(modify_other_keys) = self.modify_other_keys {
            let _ = write!(text, "\x1b[>4;{modify_other_keys}m");
        }
        self.charsets.write(Charsets::default(), &mut text);
        out.extend_from_slice(text.as_bytes());
        self.palette.write(out);
        if let Some(title) = &self.title {
            out.extend_from_slice(b"\x1b]2;");
            out.extend_from_slice(title);
            out.push(7);
        }
    }

    fn is_stop(&self, column: u16) -> bool {
        column.is_multiple_of(TAB_WIDTH) != self.tabs.contains(&column)
    }

    /// Sets or clears a tab stop. The first column always acts as one.
    fn set_stop(&mut self, column: u16, stop: bool) {
        if column == 0 {
            return;
        }
        if column.is_multiple_of(TAB_WIDTH) == stop {
            self.tabs.remove(&column);
        } else {
            self.tabs.insert(column);
        }
    }

    /// Moves the cursor by tab stops. A cursor with a pending wrap stays where it is.
    pub(super) fn tab(&self, count: &[u8], forwards: bool, parser: &mut Parser) {
        let columns = parser.screen().size().1.get();
        let mut column = parser.screen().cursor_position().1;
        if column >= columns {
            return;
        }
        if forwards && count.is_empty() && self.tabs.is_empty() {
            return parser.process(b"\t");
        }
        for _ in 0..number(count).unwrap_or(1).clamp(1, MAX_COLUMNS) {
            let next = if forwards {
                (column + 1..columns).find(|column| self.is_stop(*column))
            } else {
                (0..column).rev().find(|column| self.is_stop(*column))
            };
            column = next.unwrap_or(if forwards { columns - 1 } else { 0 });
        }
        parser.process(format!("\x1b[{}G", column.saturating_add(1)).as_bytes());
    }

    fn save(&mut self, parser: &mut Parser, sequence: &[u8]) {
        *self.saved_charsets.of_mut(parser.screen().alternate_screen()) = self.charsets;
        parser.process(sequence);
    }

    fn restore(&mut self, parser: &mut Parser, sequence: &[u8]) {
        parser.process(sequence);
        clear_unreproducible_wrap(parser);
        self.charsets = *self.saved_charsets.of(parser.screen().alternate_screen());
    }

    fn escape(&mut self, sequence: &[u8], parser: &mut Parser) {
        match sequence {
            [_, set @ (b'(' | b')' | b'*' | b'+'), .., name] => {
                let line_drawing = *name == b'0' && sequence.len() == 3;
                self.charsets.set(usize::from(set - b'('), line_drawing);
            }
            [_, set @ (b'-' | b'.' | b'/'), _] => self.charsets.set(usize::from(set - b','), false),
            [_, b'%', b'@' | b'G'] => {
                (self.charsets.used, self.charsets.line_drawing[0]) = (0, false)
            }
            [_, b'~'] => self.charsets.used = 1,
            [_, b'n' | b'}'] => self.charsets.used = 2,
            [_, b'o' | b'|'] => self.charsets.used = 3,
            [_, b'H'] => self.set_stop(column(parser), true),
            [_, b'7'] => self.save(parser, sequence),
            [_, b'8'] => self.restore(parser, sequence),
            [_, b'c'] => {
                let Self { title, mut palette, .. } = std::mem::take(self);
                palette.clear();
                *self = Self { title, palette, ..Self::default() };
                parser.process(sequence);
            }
            // Index (IND) and next line (NEL).
            [_, b'D'] => {
                clear_pending_wrap(parser);
                parser.process(b"\n");
            }
            [_, b'E'] => parser.process(b"\r\n"),
            [_, b'M'] => {
                clear_pending_wrap(parser);
                parser.process(sequence);
            }
            _ => parser.process(sequence),
        }
    }

    fn control(&mut self, sequence: &[u8], parser: &mut Parser) {
        let Some(([_, _], [inner @ .., last])) = sequence.split_at_checked(2) else { return };
        // These sequences move the cursor, erase, insert or scroll.
        if b"@ABCDEFJKLMPSTXade".contains(last) {
            clear_pending_wrap(parser);
        }
        match (inner, last) {
            ([], b's') => self.save(parser, b"\x1b7"),
            ([], b'u') => self.restore(parser, b"\x1b8"),
            ([mark @ (b'>' | b'<' | b'='), settings @ ..], b'u') => {
                let is_alternate = parser.screen().alternate_screen();
                set_keys(self.keys.of_mut(is_alternate), *mark, settings);
            }
            ([b'>', b'4', rest @ ..], b'm' | b'n') => {
                let value = rest.strip_prefix(b";").and_then(number);
                self.modify_other_keys = value.and_then(|value| u8::try_from(value).ok());
            }
            ([b'0'..=b'9' | b';' | b':', ..], b'm') if !colours::is_supported(inner) => {
                if let Some(rewritten) = colours::rewrite(inner) {
                    parser.process(&rewritten);
                }
            }
            (b"!", b'p') => self.soft_reset(parser),
            (b"3", b'J') => {
                *parser.callbacks_mut() =
                    Scrollback { limit: parser.callbacks().limit, ..Scrollback::default() }
            }
            (_, b'I' | b'Z') => self.tab(inner, *last == b'I', parser),
            (b"" | b"0", b'g') => self.set_stop(column(parser), false),
            (b"3", b'g') => {
                let columns = 1..parser.screen().size().1.get();
                self.tabs = columns.filter(|column| column.is_multiple_of(TAB_WIDTH)).collect();
            }
            (b"?5", b'W') => self.tabs.clear(),
            // Uncommon forms of relative movement.
            (_, b'a') => parser.process(&[b"\x1b[", inner, b"C"].concat()),
            (_, b'e') => parser.process(&[b"\x1b[", inner, b"B"].concat()),
            ([b'?', modes @ ..], b'h' | b'l') => {
                for mode in modes.split(|byte| *byte == b';') {
                    self.set(mode, *last == b'h', parser);
                }
            }
            (modes, b'h' | b'l') => {
                for mode in modes.split(|byte| *byte == b';') {
                    match mode {
                        b"4" => self.insert_mode = *last == b'h',
                        b"20" => self.newline_mode = *last == b'h',
                        _ => {}
                    }
                }
            }
            _ => parser.process(sequence),
        }
    }

    /// Performs a soft reset as terminals do: it keeps tab stops, colours, keyboard modes, title
    /// and cursor position.
    fn soft_reset(&mut self, parser: &mut Parser) {
        let before = std::mem::take(self);
        let Self { tabs, palette, keys, title, mut saved_charsets, .. } = before;
        *saved_charsets.of_mut(parser.screen().alternate_screen()) = Charsets::default();
        *self = Self { tabs, palette, keys, title, saved_charsets, ..Self::default() };
        let (row, column) = parser.screen().cursor_position();
        let reset = "\x1b[?6l\x1b[r\x1b[?25h\x1b[?1;2004l\x1b>\x1b[0m\x1b[H\x1b7";
        parser.process(format!("{reset}\x1b[{};{}H", row + 1, column + 1).as_bytes());
    }

    fn set(&mut self, mode: &[u8], on: bool, parser: &mut Parser) {
        match number(mode) {
            Some(66) => parser.process(if on { b"\x1b=" } else { b"\x1b>" }),
            Some(47 | 1047) => self.switch(on, parser),
            Some(1048) if on => self.save(parser, b"\x1b7"),
            Some(1048) => self.restore(parser, b"\x1b8"),
            Some(1049) if on => {
                self.save(parser, b"\x1b7");
                self.switch(true, parser);
            }
            Some(1049) => {
                self.switch(false, parser);
                self.restore(parser, b"\x1b8");
            }
            Some(number) if MODES_WITHOUT_DEFAULT.contains(&number) => {
                self.modes.insert(number, on);
            }
            Some(number) if TRACKED_MODES.contains(&number) => {
                if on == (number == AUTOWRAP) {
                    self.modes.remove(&number);
                } else {
                    self.modes.insert(number, on);
                }
            }
            Some(number) => {
                let last = if on { 'h' } else { 'l' };
                parser.process(format!("\x1b[?{number}{last}").as_bytes());
            }
            None => {}
        }
    }

    fn string(&mut self, sequence: &[u8]) {
        let Some(data) = sequence.strip_prefix(b"\x1b]") else { return };
        let data = data.strip_suffix(b"\x1b\\").or_else(|| data.strip_suffix(b"\x07"));
        let data = data.unwrap_or_default();
        let (kind, rest) = match data.iter().position(|byte| *byte == b';') {
            Some(end) => (data.get(..end), data.get(end + 1..)),
            None => (Some(data), None),
        };
        let (kind, rest) = (kind.unwrap_or_default(), rest.unwrap_or_default());
        match number(kind) {
            Some(0 | 2) => self.title = Some(rest.get(..MAX_TITLE_LEN).unwrap_or(rest).to_vec()),
            Some(kind) => self.palette.set(kind, rest),
            None => {}
        }
    }
}

/// Applies one sequence of kitty's keyboard protocol, which pushes, pops or changes keyboard modes.
fn set_keys(keys: &mut Vec<u8>, mark: u8, settings: &[u8]) {
    let mut numbers = settings.split(|byte| *byte == b';').map(number);
    let value = numbers.next().flatten();
    let flags = u8::try_from(value.unwrap_or_default()).unwrap_or_default() & 0x1f;
    if keys.is_empty() {
        keys.push(0);
    }
    let depth = keys.len();
    match (mark, numbers.next().flatten().unwrap_or(1), keys.last_mut()) {
        (b'>', ..) if depth < MAX_KEYBOARD_MODES => keys.push(flags),
        (b'<', ..) => match depth.checked_sub(usize::from(value.unwrap_or(1).max(1))) {
            Some(remaining @ 1..) => keys.truncate(remaining),
            _ => keys.clear(),
        },
        (b'=', 1, Some(now)) => *now = flags,
        (b'=', 2, Some(now)) => *now |= flags,
        (b'=', 3, Some(now)) => *now &= !flags,
        _ => {}
    }
    if matches!(keys.as_slice(), [0]) {
        keys.clear();
    }
}

/// Returns the column of the cursor; the last one if a wrap is pending.
fn column(parser: &Parser) -> u16 {
    let screen = parser.screen();
    screen.cursor_position().1.min(screen.size().1.get() - 1)
}
