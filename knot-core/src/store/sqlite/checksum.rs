//! The checksums of rows. SQLite has none of its own.
//!
//! A change proves its own bytes, but not whose change it is. So each checksum also covers the row's
//! document, and its place in that document.

use crate::{digest, doc::StoredChange, id::DocId};

pub(super) type Checksum = [u8; 8];

/// A change with its checksum.
pub(super) type Summed = (StoredChange, Checksum);

pub(super) fn of_document(doc: DocId, heads: &[u8], view: &[u8], schema: u32) -> Checksum {
    within(doc, &[heads, view, &schema.to_be_bytes()])
}

pub(super) fn of_change(doc: DocId, change: &StoredChange) -> Checksum {
    within(doc, &[&change.number.to_be_bytes(), &change.layer.to_be_bytes(), &change.bytes])
}

pub(super) fn of_chunk(doc: DocId, layer: u32, bytes: &[u8]) -> Checksum {
    within(doc, &[b"chunk", &layer.to_be_bytes(), bytes])
}

pub(super) fn of_base(doc: DocId, first: u32, bytes: &[u8]) -> Checksum {
    within(doc, &[b"base", &first.to_be_bytes(), bytes])
}

/// Returns the checksum of a value that names its document itself.
pub(super) fn of_body(body: &[u8]) -> Checksum {
    sum([body])
}

fn within(doc: DocId, parts: &[&[u8]]) -> Checksum {
    sum([doc.kind.as_str().as_bytes(), doc.uuid.as_bytes()].iter().chain(parts).copied())
}

/// Returns the first 8 bytes of the SHA-256 of the parts and their lengths.
fn sum<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Checksum {
    digest::of_parts(parts).first_chunk().copied().unwrap_or_default()
}
