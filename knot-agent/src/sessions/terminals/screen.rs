//! The screens of a terminal, and the snapshots that draw them on another terminal.
//!
//! `vt100` emulates the screens, and [`extra_state`] tracks what `vt100` does not.
//!
//! Snapshots omit images, links (OSC 8), blinking, hidden and struck-out text, the shapes and
//! colours of underlines, and all national character sets except the one for drawing lines.

mod colours;
mod extra_state;
mod pending;
mod print;
mod switch;

use std::{
    collections::VecDeque,
    fmt::Write as _,
    num::NonZeroU16,
    panic::{AssertUnwindSafe, catch_unwind},
};

use knot_protocol::agent::{TerminalSize, escape_sequences::Scanner};

use self::extra_state::{Charsets, ExtraState};

/// Maximum size of a screen. Each cell takes 32 bytes.
const MAX_COLUMNS: u16 = 1_000;
const MAX_ROWS: u16 = 300;
/// The end of a row in the scrollback.
const ROW_END: &str = "\x1b[0m\r\n";
/// Resets a terminal in any state: cancels an incomplete sequence, leaves the alternate screen,
/// turns off modes and margins, and clears the screen.
const RESET: &str = "\x18\x1b[?47l\x1b[!p\x1b[?6l\x1b[r\x1b[4;20l\x1b[?7h\x1b[?25h\x1b[?1l\x1b>\x1b(B\x1b)B\x1b*B\x1b+B\x0f\x1b[0m\
    \x1b[?5;9;45;1000;1002;1003;1004;1005;1006;1015;1016;2004;2026;2031l\x1b[0 q\x1b[<99u\x1b[>4m\
    \x1b]8;;\x07\x1b[H\x1b[2J";
/// Enters the alternate screen, and resets its keyboard modes.
const ENTER_ALTERNATE: &str = "\x1b[?47h\x1b[<99u";

/// The main and the alternate screen of one terminal.
pub(super) struct Screen {
    parser: vt100::Parser<Scrollback>,
    scanner: Scanner,
    extra: ExtraState,
    /// The size from the next byte on. Only the last of several resizes in a row takes effect.
    resized: Option<TerminalSize>,
}

/// The newest rows that have left the main screen, as text with colours.
#[derive(Clone, Debug, Default)]
struct Scrollback {
    /// Maximum size, in bytes.
    limit: usize,
    bytes: usize,
    rows: VecDeque<String>,
}

impl vt100::Callbacks for Scrollback {
    fn on_scroll(&mut self, contents: vt100::capture::RowContents<'_>, alternate_screen: bool) {
        if self.limit == 0 || alternate_screen {
            return;
        }
        let mut row = String::new();
        let mut colours = vt100::capture::BasicFormattedCaptureState::new();
        // Writing to a string cannot fail.
        let _ = contents.write_formatted_basic(&mut row, &mut colours);
        self.bytes += row.len() + ROW_END.len();
        self.rows.push_back(row);
        while self.bytes > self.limit
            && let Some(oldest) = self.rows.pop_front()
        {
            self.bytes -= oldest.len() + ROW_END.len();
        }
    }
}

/// Limits a size to the supported range.
pub(super) fn bounded(size: TerminalSize) -> TerminalSize {
    TerminalSize { columns: size.columns.clamp(2, MAX_COLUMNS), rows: size.rows.clamp(1, MAX_ROWS) }
}

impl Screen {
    /// Creates empty screens that keep up to `scrollback_limit` bytes of scrollback.
    pub(super) fn new(size: TerminalSize, scrollback_limit: usize) -> Self {
        let (rows, columns) = dimensions(size);
        let scrollback = Scrollback { limit: scrollback_limit, ..Scrollback::default() };
        Self {
            parser: vt100::Parser::new_with_callbacks(rows, columns, 0, scrollback),
            scanner: Scanner::default(),
            extra: ExtraState::default(),
            resized: None,
        }
    }

    /// Draws output.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.apply_size();
        let Self { parser, scanner, extra, .. } = self;
        // `vt100` may panic on some output. If it does, the terminal continues with an empty
        // screen.
        let drawn = catch_unwind(AssertUnwindSafe(|| {
            scanner.scan(bytes, |piece| extra.apply(piece, parser));
        }));
        if drawn.is_err() {
            tracing::warn!("the terminal emulator panicked: clearing the screen");
            let (rows, columns) = self.parser.screen().size();
            let size = TerminalSize { columns: columns.get(), rows: rows.get() };
            *self = Self::new(size, self.parser.callbacks().limit);
        }
    }

    /// Resizes the screens, from the next byte on.
    pub(super) fn resize(&mut self, size: TerminalSize) {
        self.resized = Some(size);
    }

    fn apply_size(&mut self) {
        let Some(size) = self.resized.take() else { return };
        let (rows, columns) = dimensions(size);
        let resized = catch_unwind(AssertUnwindSafe(|| {
            let is_alternate = self.parser.screen().alternate_screen();
            self.parser.process(erase_scrollback(is_alternate));
            self.parser.set_size(rows, columns);
            self.extra = self.extra.within(columns.get());
        }));
        if resized.is_err() {
            *self = Self::new(size, self.parser.callbacks().limit);
        }
    }

    /// Returns the output that draws the screens on a terminal of the same size, whatever its
    /// state. It contains no queries.
    ///
    /// `scrollback` is written first, and scrolled off the screen.
    pub(super) fn snapshot(&self, scrollback: &VecDeque<String>) -> Vec<u8> {
        let drawn = catch_unwind(AssertUnwindSafe(|| self.draw(scrollback)));
        drawn.unwrap_or_else(|_| RESET.as_bytes().to_vec())
    }

    fn draw(&self, scrollback: &VecDeque<String>) -> Vec<u8> {
        let screen = &self.resized_screen();
        let rows = usize::from(screen.size().0.get());
        let mut out = String::from(RESET);
        if !scrollback.is_empty() {
            for row in scrollback {
                out.push_str(row);
                out.push_str(ROW_END);
            }
            let _ = write!(out, "\x1b[{rows};1H");
            out.push_str(&"\n".repeat(scrollback.len().min(rows.saturating_sub(1))));
        }
        let extra = &self.extra.within(screen.size().1.get());
        if screen.alternate_screen() {
            draw_screen(&mut out, &main_screen(screen), extra);
            out.push_str(ENTER_ALTERNATE);
        }
        draw_screen(&mut out, screen, extra);
        out.push_str(&screen.input_mode_formatted());
        let mut out = out.into_bytes();
        extra.write(&mut out);
        // The output may end in the middle of a sequence or a character.
        out.extend_from_slice(&extra.partial);
        out.extend_from_slice(&self.scanner.pending());
        out
    }

    /// Returns the screens in their new size, without changing the state.
    ///
    /// Only the last size before the next byte takes effect, so a snapshot must not apply an
    /// intermediate one.
    fn resized_screen(&self) -> vt100::Screen {
        let mut screen = self.parser.screen().clone();
        if let Some(size) = self.resized {
            let (rows, columns) = dimensions(size);
            screen = with_output(&screen, erase_scrollback(screen.alternate_screen()));
            screen.set_size(rows, columns);
        }
        screen
    }

    /// Returns the rows that have left the main screen.
    pub(super) fn scrollback(self) -> VecDeque<String> {
        self.parser.callbacks().rows.clone()
    }

    /// Returns the complete state in a form that can be compared.
    #[cfg(test)]
    pub(super) fn contents(&self) -> Vec<String> {
        let screen = &self.resized_screen();
        let main = main_screen(screen);
        vec![
            screen.state_formatted(),
            main.contents_formatted(),
            format!("{:?}", (hidden_state(screen), hidden_state(&main))),
            format!("{:?} {:?}", screen.size(), self.extra.within(screen.size().1.get())),
        ]
    }
}

fn dimensions(size: TerminalSize) -> (NonZeroU16, NonZeroU16) {
    let size = bounded(size);
    let non_zero = |number| NonZeroU16::new(number).unwrap_or(NonZeroU16::MIN);
    (non_zero(size.rows), non_zero(size.columns))
}

/// Erases the scrollback, so that a growing screen gets empty rows at the bottom instead of old
/// rows at the top. Viewers already have the old rows, or receive them separately.
fn erase_scrollback(is_alternate: bool) -> &'static [u8] {
    if is_alternate { b"\x1b[?47l\x1b[3J\x1b[?47h" } else { b"\x1b[3J" }
}

/// Returns a copy that shows the main screen.
fn main_screen(screen: &vt100::Screen) -> vt100::Screen {
    with_output(screen, b"\x1b[?47l")
}

/// Returns a copy of the screens after more output.
fn with_output(screen: &vt100::Screen, output: &[u8]) -> vt100::Screen {
    let (rows, columns) = screen.size();
    let mut parser = vt100::Parser::new(rows, columns, screen.scrollback_capacity());
    *parser.screen_mut() = screen.clone();
    parser.process(output);
    parser.screen().clone()
}

/// State that `vt100` does not expose, derived from how copies of the screen behave.
#[derive(Debug, PartialEq, Eq)]
struct HiddenState {
    /// First and last row of the margins, counted from 0.
    margins: (u16, u16),
    /// Whether row numbers are relative to the margins (origin mode).
    origin: bool,
    saved_origin: bool,
    saved: (u16, u16),
    saved_attributes: String,
}

fn hidden_state(screen: &vt100::Screen) -> HiddenState {
    let row = |output: &[u8]| with_output(screen, output).cursor_position().0;
    let top = row(b"\x1b[?6h\x1b[H");
    let margins = (top, row(b"\x1b[?6h\x1b[999H"));
    let saved = with_output(screen, b"\x1b8");
    HiddenState {
        margins,
        origin: origin(screen),
        saved_origin: origin(&saved),
        saved: saved.cursor_position(),
        saved_attributes: saved.attributes_formatted(),
    }
}

/// Returns whether row numbers are relative to the margins (origin mode).
fn origin(screen: &vt100::Screen) -> bool {
    with_output(screen, b"\x1b[2;3r\x1b[H").cursor_position().0 > 0
}

/// Draws the active screen: contents, saved cursor, margins, tab stops, keyboard modes, cursor and
/// colours.
fn draw_screen(out: &mut String, screen: &vt100::Screen, extra: &ExtraState) {
    let HiddenState { margins, origin, saved_origin, saved, saved_attributes } =
        hidden_state(screen);
    let is_alternate = screen.alternate_screen();
    out.push_str("\x1b[?6l\x1b[r");
    extra.write_keys(is_alternate, out);
    // Some terminals have separate tab stops for each screen.
    extra.write_tabs(screen.size().1.get(), out);
    let columns = screen.size().1.get();
    let (row, column) = (saved.0 + 1, saved.1 + 1);
    // The margins are not set yet, so positions are the same with and without origin mode.
    let (set_origin, reset_origin) = if saved_origin { ("\x1b[?6h", "\x1b[?6l") } else { ("", "") };
    let _ = write!(out, "{set_origin}\x1b[{row};{column}H\x1b[0m");
    if column > columns {
        // Only printing a character moves the cursor behind the last column.
        out.push(' ');
    }
    out.push_str(&saved_attributes);
    let charsets = *extra.saved_charsets.of(is_alternate);
    charsets.write(Charsets::default(), out);
    out.push_str("\x1b7");
    Charsets::default().write(charsets, out);
    out.push_str(reset_origin);
    out.push_str(&screen.contents_formatted());
    if margins != (0, screen.size().0.get() - 1) {
        let _ = write!(out, "\x1b[{};{}r", margins.0 + 1, margins.1 + 1);
    }
    if origin {
        let (row, column) = screen.cursor_position();
        let row = row.saturating_sub(margins.0);
        let _ = write!(out, "\x1b[?6h\x1b[{};{}H\x1b[0m", row + 1, column + 1);
        let last = screen.size().1.get() - 1;
        if column > last {
            let cells = screen.rows_formatted(last, 1).nth(usize::from(screen.cursor_position().0));
            out.push_str(&cells.unwrap_or_default());
        }
    } else {
        out.push_str("\x1b[0m");
        out.push_str(&screen.cursor_state_formatted());
    }
    out.push_str(&screen.attributes_formatted());
}

/// Parses a number in a sequence.
fn number(text: &[u8]) -> Option<u16> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
