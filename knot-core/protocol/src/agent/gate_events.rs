//! The events that a [gate](super::gate) reports to its home, for the review of a confined space.
//! The events of git come from the git gate in each server, which stores them directly.
//!
//! A report is one line: [`PREFIX`], and a [`Report`] as JSON. A home ignores the lines that it does not understand.
//! Programs in the space choose most strings, so they are only for display. No string may contain a credential.

use serde::{Deserialize, Serialize};

use crate::clock::Timestamp;

/// The beginning of a line with a [`Report`].
pub const PREFIX: &str = "event ";

/// An event with its time. A home may read it again, and recognises it by `at` and `number`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The time, by the gate's clock.
    pub at: Timestamp,
    /// The number of earlier reports of this process.
    pub number: u64,
    /// The event.
    pub event: Event,
}

impl Report {
    /// Returns the report of an event that happens now.
    pub fn now(number: u64, event: Event) -> Self {
        Self { at: Timestamp::now(), number, event }
    }
}

/// A request of a space, and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// The gate has connected the space to this `HOST:PORT`.
    Connected(String),
    /// The gate has refused a connection to this `HOST:PORT`.
    Refused(String),
    /// The gate has passed on a fetch of the repository with this URL. For Git LFS, ` (Git LFS)` follows.
    Fetched(String),
    /// The space has tried to change one reference. A push of several references is several events.
    Push {
        /// The repository's URL.
        repository: String,
        /// The full name, such as `refs/heads/bot/fix`.
        reference: String,
        /// The id of the commit before the push; zeros for a new reference.
        old: String,
        /// The id of the pushed commit; zeros for a deletion.
        new: String,
        /// The outcome, as far as the gate has seen it.
        outcome: PushOutcome,
    },
    /// The gate has refused a request of git, other than the change of a reference.
    GitRefused {
        /// The repository's URL, or the path of the request.
        repository: String,
        /// The reason, as git shows it.
        why: String,
    },
    /// The gate has reached its limit for one kind of event, and reports no further ones of that kind.
    Omitted,
    /// The gate has sent a file to Git LFS.
    Uploaded {
        /// The repository's URL.
        repository: String,
        /// The file's id, which is its SHA-256.
        oid: String,
        /// The file's size, in bytes.
        size: u64,
        /// Whether the git host has confirmed the upload.
        is_confirmed: bool,
    },
    /// The gate has passed on downloads from Git LFS. Each one counts in exactly one event.
    Downloaded {
        /// The repository's URL.
        repository: String,
        /// The number of files.
        files: u64,
    },
}

/// The outcome of a push to one reference.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PushOutcome {
    /// The gate has passed it on, and has not seen the git host's verdict.
    Sent,
    /// The git host has confirmed it.
    Accepted,
    /// The gate or the git host has refused it, for this reason.
    Refused(String),
}
