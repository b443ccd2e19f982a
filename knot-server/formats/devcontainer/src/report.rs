//! Messages for users about errors and omissions in a configuration. Each is one line of bounded length.

use knot_input::{lookalike, text};
use serde::{Deserialize, Serialize};

/// Maximum number of omissions in a list.
const MAX_OMISSIONS: usize = 100;
/// Maximum number of characters of a repository's text that a message quotes.
const MAX_QUOTE: usize = 160;
/// Maximum number of characters of a cause with its remedy.
const MAX_REASON: usize = 600;

/// The reason for leaving out what knot has no equivalent of.
pub(crate) const UNSUPPORTED: &str = "knot does not support it";

/// The mark before the reason of an omission that needs no action. Images and records store it, so it
/// never changes. Releases that do not know it show it as text.
const HARMLESS: &str = "no action needed: ";

/// Marks the reason of an omission that needs no action.
pub fn harmless(why: &str) -> String {
    format!("{HARMLESS}{why}")
}

/// Returns a reason without the mark of [`harmless`]; `None` if it lacks the mark.
pub fn as_harmless(why: &str) -> Option<&str> {
    why.strip_prefix(HARMLESS)
}

/// A configuration that cannot be used. The message has the file, the position if there is one, the
/// cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    pub(crate) fn new(file: &str, why: &str) -> Self {
        Self(format!("{}: {}", quote(file), one_line(why, MAX_REASON)))
    }

    /// Returns the error with a further cause and its remedy.
    pub(crate) fn and(self, why: &str) -> Self {
        Self(format!("{self}; {}", one_line(why, MAX_REASON)))
    }

    /// Returns the error for a line of a file, starting at 1.
    pub(crate) fn at(file: &str, line: usize, why: &str) -> Self {
        Self(format!("{}, line {line}: {}", quote(file), one_line(why, MAX_REASON)))
    }

    /// Returns the error for broken syntax. It names characters in the line that only look right.
    pub(crate) fn syntax(file: &str, text: &str, line: usize, why: &str) -> Self {
        let line = line.clamp(1, text::line_at(text, text.len()).0);
        match text.split('\n').nth(line - 1).and_then(lookalike::in_line) {
            Some(found) => Self::at(file, line, &format!("{why}; the line has {found}")),
            None => Self::at(file, line, why),
        }
    }
}

/// Something that a repository asks for, and does not get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omission {
    /// The file, image or Feature that asks for it.
    pub source: String,
    /// The request, such as `capAdd: SYS_PTRACE`.
    pub what: String,
    /// Why it is left out, and what to do.
    pub why: String,
}

/// A bounded list of omissions, without repetitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Omissions(pub(crate) Vec<Omission>);

impl Omissions {
    pub(crate) fn add(&mut self, source: &str, what: &str, why: &str) {
        // The rest of the room is for those that need an action.
        if as_harmless(why).is_some() && self.0.len() >= MAX_OMISSIONS / 2 {
            return;
        }
        let (what, why) = match MAX_OMISSIONS.saturating_sub(self.0.len()) {
            0 => return,
            1 => ("further settings", "this list is full; mend the entries above to see them"),
            _ => (what, why),
        };
        let omission =
            Omission { source: quote(source), what: quote(what), why: one_line(why, MAX_REASON) };
        if !self.0.contains(&omission) {
            self.0.push(omission);
        }
    }

    /// Adds a mistake for which Compose refuses a file. knot reads on, because the meaning is clear, and lists it.
    pub(crate) fn add_mistake(&mut self, source: &str, why: &str) {
        self.add(source, "a mistake that Compose refuses", why);
    }

    pub(crate) fn extend(&mut self, others: &Self) {
        others.0.iter().for_each(|other| self.add(&other.source, &other.what, &other.why));
    }
}

/// Returns the start of a repository's text, for a message.
pub(crate) fn quote(text: &str) -> String {
    one_line(text, MAX_QUOTE)
}

/// Returns at most `length` characters of a text, without control characters.
pub(crate) fn one_line(text: &str, length: usize) -> String {
    let mut characters = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut line: String = characters.by_ref().take(length).collect();
    if characters.next().is_some() {
        line.pop();
        line.push('…');
    }
    line
}
