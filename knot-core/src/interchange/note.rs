//! The note of an export: the stored keys of its document. They have the ids of items, and the values whose types the
//! exporting version does not know.

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};

use crate::{id::Kind, schema::Fields, wire};

pub(super) fn write(kind: Kind, fields: &Fields) -> String {
    BASE64_STANDARD_NO_PAD.encode(wire::encode(&(kind, fields)).unwrap_or_default())
}

/// Returns `None` if the note is invalid, or belongs to a document of another kind.
pub(super) fn read(kind: Kind, note: &str) -> Option<Fields> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(note).ok()?;
    let (exported, fields): (Kind, Fields) = wire::decode(&bytes).ok()?;
    (exported == kind).then_some(fields)
}
