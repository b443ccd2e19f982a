//! The record of the archives that a server has from release 0.2.0 or earlier, and the request to give them up.

use std::{collections::BTreeSet, fs::File, io, path::Path};

use knot_core::{
    id::{DocId, Kind, ServerId},
    replica::Replica,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The kind of the subjects of all records. No document has this kind.
pub const KIND: Kind = Kind::new("old-archives");
/// The subject of [`OldArchives`]. A mark has the id of a volume on its engine, or that of a space for its home directories.
pub const SUMMARY: DocId = DocId { kind: KIND, uuid: Uuid::nil() };
/// The file in the data directory with which an admin gives the archives up.
pub const REQUEST: &str = "delete-old-archives";

/// One server's record of its old archives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldArchives {
    /// The number of those that belong to deleted spaces.
    pub count: usize,
    /// The number of these whose size is not known.
    pub unmeasured: usize,
    /// The size of the others, in bytes.
    pub bytes: u64,
    /// Whether the server keeps them.
    pub are_kept: bool,
    /// The platforms whose old archives have their marks.
    pub marked: BTreeSet<String>,
}

impl OldArchives {
    /// Returns the record of a server.
    pub fn of(replica: &Replica, server: ServerId) -> Self {
        replica.record(SUMMARY, server).unwrap_or_default()
    }

    /// Lets the server with this data directory delete its old archives like all others.
    ///
    /// # Errors
    /// The directory is not writable.
    pub fn give_up(data: &Path) -> io::Result<()> {
        match File::create_new(data.join(REQUEST)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }
}
