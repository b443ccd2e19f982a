//! Witnesses: the records through which the content of deleted documents replicates.
//!
//! In the fingerprint tree, all tombstones of a document are equal, whatever content their servers have.
//! That lets each server purge at its own time. So a server that deletes a document also publishes its
//! heads, and so does a server that has changes which no witness names. Every server then fetches what
//! the witnesses name. Releases before 0.2.0 publish none, but store and forward them like any record.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    clock::Timestamp,
    digest,
    id::{Author, ChangeHash, DocId, Kind},
    record::{Record, Tombstone},
    wire,
};

/// The kind of the records' subjects.
pub(super) const KIND: Kind = Tombstone::WITNESS;

/// The changes that one server holds of a deleted document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Witness {
    pub(super) doc: DocId,
    pub(super) heads: Vec<ChangeHash>,
    /// The author and the time of the deletion, if this server has carried it out.
    pub(super) deletion: Option<(Author, Timestamp)>,
    /// The heads when this server deleted the document, if `heads` names changes that arrived later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) earlier: Option<Vec<ChangeHash>>,
    /// For the deletion of a document with a natural key: its changes without parents, as this server had them then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) creations: Option<Vec<ChangeHash>>,
}

impl Witness {
    /// Returns the subject of the records about a document.
    pub(super) fn subject(doc: DocId) -> DocId {
        let hash = digest::of_parts([doc.kind.as_str().as_bytes(), doc.uuid.as_bytes()]);
        DocId {
            kind: KIND,
            uuid: Uuid::from_bytes(hash.first_chunk().copied().unwrap_or_default()),
        }
    }

    /// Returns the witness in a record, if it is one.
    pub(super) fn of(record: &Record) -> Option<Self> {
        let value = record.value.as_ref().filter(|_| record.subject.kind == KIND)?;
        wire::decode(value).ok()
    }

    /// Returns the heads that this server had when it deleted the document, if it did.
    pub(super) fn seen_by_deletion(&self) -> Option<&[ChangeHash]> {
        self.deletion.map(|_| self.earlier.as_deref().unwrap_or(&self.heads))
    }

    pub(super) fn tombstone(&self) -> Option<Tombstone> {
        let (deleted_by, deleted_at) = self.deletion?;
        Some(Tombstone { doc: self.doc, deleted_by, deleted_at })
    }
}

/// Returns the deletion that the server of a record has carried out, if the record is its witness.
#[cfg(feature = "sim")]
pub(crate) fn deletion_in(record: &Record) -> Option<Tombstone> {
    Witness::of(record)?.tombstone()
}
