//! The operations that the store needs from one connection to a database: reads, and atomic conditional writes.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    failure::Failure,
    rows::{FORMAT, Key, Row, Write},
};

/// How long a database may stay silent before its connection counts as lost.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the timeout for writing `bytes`: one more second for each MiB.
pub(crate) fn write_timeout(bytes: usize) -> Duration {
    TIMEOUT + Duration::from_secs(1) * u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
}

/// The unique name of a commit or a session. A new database starts with the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    /// A counter, which each process continues from the value that it found.
    pub(crate) number: u64,
    /// The random id of the process.
    pub(crate) process: u64,
}

impl Stamp {
    fn parse(stamp: &str) -> Option<Self> {
        let (number, process) = stamp.split_once('-')?;
        Some(Self { number: number.parse().ok()?, process: u64::from_str_radix(process, 16).ok()? })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.number, self.process)
    }
}

/// The owner row, on which every write is conditional.
#[derive(Debug)]
pub(crate) struct Owner {
    /// The id of the server that the data belongs to.
    pub(crate) server: String,
    /// The only session that may write.
    pub(crate) fence: Stamp,
    /// The last commit.
    pub(crate) head: Stamp,
}

impl Owner {
    /// Parses the row's fields. The format comes first, since later formats may have other fields.
    pub(crate) fn parse(field: impl Fn(&str) -> Option<String>) -> Result<Self, Failure> {
        let fields = || {
            let stamp = |name| Stamp::parse(&field(name)?);
            Some(Self { server: field("server")?, fence: stamp("fence")?, head: stamp("head")? })
        };
        match (field("format").and_then(|format| format.parse().ok()), fields()) {
            (Some(found), _) if found > FORMAT => Err(Failure::TooNew(found)),
            (Some(FORMAT), Some(owner)) => Ok(owner),
            _ => Err(Failure::Damaged(
                "the owner row is invalid; restore a backup, or use an empty database".to_owned(),
            )),
        }
    }
}

/// Writes that take a database from one head to another.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub(crate) from: Stamp,
    pub(crate) to: Stamp,
    pub(crate) writes: Vec<Write>,
}

/// A connection to a database server that accepts writes. Every call has a timeout.
///
/// After any failure except [`Failure::Unstorable`], the caller must drop the session.
pub(crate) trait Session {
    /// Returns a string that differs between database servers.
    fn identity(&self) -> &str;

    /// Reads the owner row, which a new database lacks.
    fn owner(&mut self) -> Result<Option<Owner>, Failure>;

    /// Creates the tables and the owner row, unless they exist.
    fn create(&mut self, server: &str) -> Result<(), Failure>;

    /// Replaces the fence. Fails unless the fence is `from`.
    fn claim(&mut self, from: Stamp, to: Stamp) -> Result<(), Failure>;

    /// Applies a commit atomically. Fails unless the fence is `fence` and the head is `commit.from`.
    fn write(&mut self, fence: Stamp, commit: &Commit) -> Result<(), Failure>;

    /// Reads one row.
    fn row(&mut self, key: &Key) -> Result<Option<Row>, Failure>;

    /// Reads the start table, in any order.
    fn start(&mut self) -> Result<Vec<Row>, Failure>;

    /// Reads a document's history from the part `first` on, in any order.
    fn history(&mut self, doc: &str, first: &str) -> Result<Vec<Row>, Failure>;
}
