//! Stored data with valid checksums, but content that no version has written. Loading may drop
//! parts of it, but must not fail.

use std::collections::BTreeMap;

use bytes::Bytes;
use knot_core::{
    clock::Timestamp,
    doc::{Document, LayerPolicy, Stored, StoredChange},
    id::{Author, ChangeHash, DocId, Kind, ServerId},
    model,
    record::{Record, Tombstone},
    schema::{Scalar, View},
    wire,
};

const KIND: Kind = Kind::new("template");

pub fn check(data: &[u8]) {
    drop(wire::decode::<View>(data));
    drop(wire::decode::<Tombstone>(data));
    drop(wire::decode::<Record>(data));
    drop(wire::decode::<Vec<ChangeHash>>(data));
    drop(wire::decode::<Vec<DocId>>(data));

    let Some((length, rest)) = data.split_first_chunk::<2>() else { return };
    let (base, rest) = rest.split_at(rest.len().min(usize::from(u16::from_le_bytes(*length))));
    let rows = (0..).zip(crate::changes(rest));
    let rows = rows.map(|(number, bytes)| StoredChange { layer: number / 2, number, bytes });
    let stored = Stored {
        first: 1,
        base: Some(Bytes::copy_from_slice(base)),
        chunks: BTreeMap::new(),
        changes: rows.collect(),
        damaged: false,
    };
    let schema = model::schema();
    let (mut document, _) =
        Document::load(&stored, LayerPolicy { max_changes: 2, max_unchunked: 1 });
    document.view(KIND, &schema);
    drop(document.changes_since(&document.sample()));
    let puts = [("name".to_owned(), Scalar::Text("edited".to_owned()))].into();
    drop(
        document.edit(puts, Author::Server(ServerId(uuid::Uuid::nil())), Timestamp(0), || [7; 16]),
    );
    document.compact();
    document.view(KIND, &schema);
}
