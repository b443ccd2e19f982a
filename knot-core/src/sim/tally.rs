//! Counts how servers have answered each operation of a search.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::replica::EditError;

/// The reason for a refusal because the server has no such document.
pub(super) const MISSING: &str = "there is no such document";
/// The reason why a server skips an action on a type of another version.
pub(super) const UNDECLARED: &str = "this server does not declare the type";
/// The maximum number of reasons for one operation. Messages can contain sizes and ids.
const MAX_REASONS: usize = 8;
/// Stands for all further reasons.
const OTHER: &str = "other reasons";

/// The progress of a [`Search`](super::Search).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SearchStats {
    /// The number of schedules that passed.
    pub schedules: u64,
    /// The longest time that replicas took to become equal after all faults had ended.
    pub slowest: Duration,
    /// The duration of the search.
    pub took: Duration,
}

/// The results of all operations in a search that has passed. It prints as a line for each operation.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Tally {
    /// The number and the duration of the schedules.
    pub stats: SearchStats,
    /// The results of each operation, by its name.
    pub operations: BTreeMap<String, Attempts>,
}

/// The results of one operation, in all schedules and with all arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempts {
    /// How often a server has acknowledged the operation.
    pub succeeded: u64,
    /// How often a server has refused the operation, by the reason. After eight reasons, further ones count as one.
    pub refusals: BTreeMap<String, u64>,
    /// How often the server was down, failed to commit, or did not declare the type.
    pub skipped: u64,
}

/// The result of one request on its own server.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    Succeeded,
    Refused(String),
    Skipped,
}

impl Answer {
    pub(super) fn of_error(error: &EditError) -> Self {
        match error {
            EditError::Commit(_) => Self::Skipped,
            EditError::Unknown(_) | EditError::Deleted(_) => Self::of_reason(MISSING),
            error => Self::Refused(error.to_string()),
        }
    }

    pub(super) fn of_reason(reason: &str) -> Self {
        if reason == UNDECLARED { Self::Skipped } else { Self::Refused(reason.to_owned()) }
    }
}

impl Attempts {
    /// Returns the number of refusals.
    pub fn refused(&self) -> u64 {
        self.refusals.values().sum()
    }

    pub(super) fn total(&self) -> u64 {
        self.succeeded + self.refused() + self.skipped
    }

    fn add(&mut self, answer: Answer) {
        match answer {
            Answer::Succeeded => self.succeeded += 1,
            Answer::Skipped => self.skipped += 1,
            Answer::Refused(reason) => {
                let fits = self.refusals.len() < MAX_REASONS || self.refusals.contains_key(&reason);
                *self.refusals.entry(if fits { reason } else { OTHER.to_owned() }).or_default() +=
                    1;
            }
        }
    }
}

impl Tally {
    pub(super) fn add(&mut self, answers: Vec<(String, Answer)>) {
        for (name, answer) in answers {
            self.operations.entry(name).or_default().add(answer);
        }
    }

    /// Prints the operations that were refused to stderr.
    pub(super) fn print_refusals(&self) {
        for (name, attempts) in self.operations.iter().filter(|(_, one)| one.refused() > 0) {
            eprintln!("{name}: {attempts}");
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} schedules passed", self.stats.schedules)?;
        self.operations.iter().try_for_each(|(name, attempts)| write!(f, "\n{name}: {attempts}"))
    }
}

impl fmt::Display for Attempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} attempts succeeded", self.succeeded, self.total())?;
        for (reason, count) in &self.refusals {
            write!(f, "\n    {count} refused: {reason}")?;
        }
        if self.skipped > 0 {
            let reason = "the server was down, failed to commit, or did not declare the type";
            write!(f, "\n    {} skipped: {reason}", self.skipped)?;
        }
        Ok(())
    }
}
