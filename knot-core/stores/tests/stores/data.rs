//! Sample data.

use bytes::Bytes;
use knot_core::{
    clock::Timestamp,
    doc::StoredChange,
    id::{Author, ChangeHash, DocId, Kind, ServerId},
    record::{Record, Tombstone},
    schema::{Scalar, View},
    store::{Store, StoredDocument, Transaction},
};
use uuid::Uuid;

pub(crate) fn doc(n: u128) -> DocId {
    DocId { kind: Kind::new("thing"), uuid: Uuid::from_u128(n) }
}

pub(crate) fn document(n: u128, name: &str) -> StoredDocument {
    let fields = [("name".to_owned(), Scalar::Text(name.to_owned()))].into();
    let view = View { fields, ..View::default() };
    StoredDocument {
        doc: doc(n),
        heads: vec![ChangeHash([7; 32])],
        view: Some(view.into()),
        schema: 1,
    }
}

pub(crate) fn tombstone(n: u128) -> Tombstone {
    Tombstone { doc: doc(n), deleted_by: Author::User(Uuid::nil()), deleted_at: Timestamp(5) }
}

pub(crate) fn record(n: u128, number: u64) -> Record {
    let value = Some(Bytes::from_static(b"x"));
    Record { subject: doc(n), server: ServerId(Uuid::nil()), run: 1, n: number, value }
}

pub(crate) fn change(number: u32, layer: u32, bytes: &'static str) -> StoredChange {
    StoredChange { layer, number, bytes: Bytes::from_static(bytes.as_bytes()) }
}

/// Returns a transaction that adds a small change to document 1.
pub(crate) fn edit(number: u32) -> Transaction {
    edits([number], 10)
}

/// Returns a transaction that adds changes of `size` bytes to document 1.
pub(crate) fn edits(numbers: impl IntoIterator<Item = u32>, size: usize) -> Transaction {
    let change =
        |number| (doc(1), StoredChange { layer: 0, number, bytes: vec![0xa7; size].into() });
    Transaction {
        changes: numbers.into_iter().map(change).collect(),
        documents: vec![document(1, "one")],
        ..Transaction::default()
    }
}

/// Returns the numbers of the changes of document 1.
pub(crate) fn edited(store: &mut impl Store) -> Vec<u32> {
    store.load(doc(1), true).unwrap().changes.iter().map(|change| change.number).collect()
}
