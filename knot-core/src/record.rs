//! Records and tombstones: the replicated data that is not part of a document.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    clock::Timestamp,
    id::{Author, DocId, Kind, ServerId},
};

/// Proof that a document was deleted, by whom and when. Never removed, so a deleted document cannot
/// come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The deleted document.
    pub doc: DocId,
    /// The author of the deletion.
    pub deleted_by: Author,
    /// The time of the deletion, by the clock of the server that accepted the request. For display
    /// only.
    pub deleted_at: Timestamp,
}

impl Tombstone {
    /// The kind of the records that say what a deleter has seen. No document has it.
    pub(crate) const WITNESS: Kind = Kind::new("knot-deleted");

    /// Returns a replacement for the lost tombstone of a document that is stored as deleted `since`.
    pub(crate) fn replacement(doc: DocId, since: Timestamp, by: ServerId) -> Option<Self> {
        // In SQLite, a flipped bit can turn the null of a live document into 0 or 1.
        (since.0 > 1).then_some(Self { doc, deleted_by: Author::Server(by), deleted_at: since })
    }
}

/// What one server publishes about a subject. Only that server writes it; a larger (`run`, `n`)
/// replaces a smaller one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The document that the record is about.
    pub subject: DocId,
    /// The server that published the record.
    pub server: ServerId,
    /// The run of that server's process. It increases with each start.
    pub run: u64,
    /// The number of the record within the run.
    pub n: u64,
    /// The published value as CBOR; `None` once it is withdrawn.
    pub value: Option<Bytes>,
}
