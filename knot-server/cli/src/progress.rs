//! Progress of a wait, on stderr: a line that is redrawn on a terminal, else a line for each
//! change.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use tokio::time::Instant;

use super::text::clean;
use super::time::format_duration;
use super::tty::terminal_size;

/// A part of a state with this number of bytes is printed only once. Shorter ones, such as steps, may recur.
const LONG_REMARK: usize = 60;
/// Maximum number of long remarks to remember.
const MAX_REMARKS: usize = 64;

/// How to print progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProgressStyle {
    /// Not at all.
    Hidden,
    /// A new line for each change.
    Lines,
    /// One line that is redrawn.
    Redrawn,
}

/// Progress of one wait. Dropping it erases the line on a terminal.
#[derive(Debug)]
pub(crate) struct Progress {
    style: ProgressStyle,
    subject: String,
    started: Instant,
    state: RefCell<String>,
    /// The setback that was printed last, by the id of its space.
    setbacks: RefCell<BTreeMap<String, String>>,
    /// The long remarks that lines have shown.
    remarks: RefCell<BTreeSet<String>>,
}

impl Progress {
    /// Starts a wait for `subject`, such as a space's name. Prints nothing if `visible` is false.
    pub(crate) fn new(subject: &str, visible: bool) -> Self {
        let style = match (visible, io::stderr().is_terminal()) {
            (false, _) => ProgressStyle::Hidden,
            (true, false) => ProgressStyle::Lines,
            (true, true) => ProgressStyle::Redrawn,
        };
        Self {
            style,
            subject: clean(subject),
            started: Instant::now(),
            state: RefCell::default(),
            setbacks: RefCell::default(),
            remarks: RefCell::default(),
        }
    }

    /// Changes the subject, once a server has chosen its name.
    pub(crate) fn rename(&mut self, subject: &str) {
        self.subject = clean(subject);
    }

    /// Prints the current state, if it has changed.
    pub(crate) fn report(&self, state: &str) {
        let state = clean(state);
        if *self.state.borrow() == state {
            return;
        }
        *self.state.borrow_mut() = state;
        match self.style {
            ProgressStyle::Hidden => (),
            ProgressStyle::Lines => write(&format!("{}\n", self.line(&self.news()))),
            ProgressStyle::Redrawn => self.draw(),
        }
    }

    /// Prints a line that stays, even if progress is hidden.
    pub(crate) fn note(&self, line: &str) {
        let erase = if self.style == ProgressStyle::Redrawn { "\r\u{1b}[K" } else { "" };
        write(&format!("{erase}{}\n", clean(line)));
    }

    /// Prints a new setback of a space on a line of its own, because a redrawn line would cut it off.
    pub(crate) fn note_setback(&self, space: &knot_api::Space) {
        let Some(why) = &space.setback else { return };
        let last = self.setbacks.borrow_mut().insert(space.id.clone(), why.clone());
        if self.style != ProgressStyle::Hidden && last.as_ref() != Some(why) {
            self.note(&format!("knot: {} is delayed: {why}", space.name));
        }
    }

    /// Returns the state that was reported last.
    pub(crate) fn state(&self) -> String {
        self.state.borrow().clone()
    }

    /// Returns the time since the wait began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Redraws the elapsed time each second; never returns.
    pub(crate) async fn run(&self) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        loop {
            ticks.tick().await;
            if self.style == ProgressStyle::Redrawn && !self.state.borrow().is_empty() {
                self.draw();
            }
        }
    }

    /// Returns the state without the long remarks that an earlier line has shown.
    fn news(&self) -> String {
        let (state, mut shown) = (self.state(), self.remarks.borrow_mut());
        let Some((first, remarks)) = state.split_once(", ") else { return state };
        if shown.len() > MAX_REMARKS {
            shown.clear();
        }
        let is_new =
            |remark: &&str| remark.len() < LONG_REMARK || shown.insert((*remark).to_owned());
        let new = Vec::from_iter(remarks.split("; ").filter(is_new)).join("; ");
        if new.is_empty() { first.to_owned() } else { format!("{first}, {new}") }
    }

    fn line(&self, state: &str) -> String {
        format!("{}: {state} ({})", self.subject, format_duration(self.elapsed()))
    }

    fn draw(&self) {
        let width = usize::from(terminal_size().columns);
        let line: String = self.line(&self.state()).chars().take(width.saturating_sub(1)).collect();
        write(&format!("\r\u{1b}[K{line}"));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.style == ProgressStyle::Redrawn {
            write("\r\u{1b}[K");
        }
    }
}

/// Writes to stderr. Ignores errors: the command can succeed without progress.
fn write(text: &str) {
    let mut out = io::stderr().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
