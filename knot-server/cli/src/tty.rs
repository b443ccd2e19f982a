//! The terminal that this program runs on.

use std::io::{self, IsTerminal};
use std::time::Duration;

use crossterm::terminal::{disable_raw_mode, enable_raw_mode, size};
use knot_api::exec::TerminalSize;
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcgetwinsize, tcsetwinsize};
use tokio::time::sleep;

/// How long a program gets to notice a size. tmux reacts to four changes in a second.
const REDRAW_TIME: Duration = Duration::from_millis(500);

/// Escape sequences that undo what a program did not reset before it ended: colours, cursor, mouse,
/// bracketed paste, insert mode, wrapping, links and keyboard modes.
pub(crate) const RESET: &str = "\u{1b}[0m\u{1b}[?25h\u{1b}[?1000l\u{1b}[?1002l\u{1b}[?1003l\u{1b}[?1004l\u{1b}[?1006l\u{1b}[?2004l\
    \u{1b}[4;20l\u{1b}[?7h\u{1b}[?2026l\u{1b}]8;;\u{7}\u{1b}[<99u\u{1b}[>4m";

/// Whether stdin and stdout are both a terminal.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Returns the size of this program's terminal; 80×24 if it is unknown.
pub(crate) fn terminal_size() -> TerminalSize {
    let (columns, rows) = size().unwrap_or((80, 24));
    TerminalSize { columns, rows }
}

/// Raw mode of the terminal: keys arrive at once and are not echoed. Dropping this restores the
/// terminal.
#[derive(Debug)]
pub(crate) struct RawMode(());

impl RawMode {
    /// Puts the terminal into raw mode.
    pub(crate) fn enter() -> io::Result<Self> {
        enable_raw_mode().map(|()| Self(()))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal has gone.
        let _ = disable_raw_mode();
    }
}

/// Makes a full-screen program draw over what knot has printed on the terminal of stderr. Only a change of size does
/// that for all of them, so a terminal in raw mode loses a row for a moment.
pub(crate) async fn request_redraw() {
    /// Gives the row back, unless the user has resized the window meanwhile.
    struct Shortened(Winsize);

    impl Drop for Shortened {
        fn drop(&mut self) {
            let Self(size) = *self;
            if tcgetwinsize(io::stderr()).is_ok_and(|now| now == size) {
                tcsetwinsize(io::stderr(), Winsize { ws_row: size.ws_row + 1, ..size }).ok();
            }
        }
    }

    let is_raw =
        tcgetattr(io::stderr()).is_ok_and(|modes| !modes.local_modes.contains(LocalModes::ISIG));
    let Some(size) = tcgetwinsize(io::stderr()).ok().filter(|size| is_raw && size.ws_row > 1)
    else {
        return;
    };
    let shortened = Shortened(Winsize { ws_row: size.ws_row - 1, ..size });
    if tcsetwinsize(io::stderr(), shortened.0).is_ok() {
        sleep(REDRAW_TIME).await;
    }
}
