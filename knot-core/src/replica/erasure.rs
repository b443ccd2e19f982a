//! Erasure: a deletion that also removes the content and the history of a document, on every server.
//!
//! A server that erases a document publishes a record about it, which is never withdrawn. A server with the
//! tombstone and such a record purges the content, and refuses further changes of the document. Releases before
//! 0.2.0 only store and forward the record, and act on it after their upgrade.

use super::witness::Witness;
use crate::{
    id::{DocId, Kind},
    record::Record,
    wire,
};

/// The kind of the records' subjects. No document has it.
pub(super) const KIND: Kind = Kind::new("knot-erased");

/// Returns the subject of the records about a document.
pub(super) fn subject(doc: DocId) -> DocId {
    DocId { kind: KIND, ..Witness::subject(doc) }
}

/// Returns the document that a record erases, if it is such a record.
pub(crate) fn erased_by(record: &Record) -> Option<DocId> {
    wire::decode(record.value.as_ref().filter(|_| record.subject.kind == KIND)?).ok()
}
