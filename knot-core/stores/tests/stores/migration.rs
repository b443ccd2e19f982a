//! Migrations between stores.

use bytes::Bytes;
use knot_core::{
    clock::Timestamp,
    doc::{Chunk, Compaction},
    store::{Store, Transaction, memory::MemoryStore, sqlite::SqliteStore},
};
use knot_stores::{MigrateError, Migrated, RemoteStore, migrate};
use knot_test_databases::{MariaDb, Redis};

use crate::{
    data::{change, doc, document, edit, record, tombstone},
    databases::Client,
};

const DOCUMENTS: u128 = 300;

fn filled() -> MemoryStore {
    let chunk = |layer| Chunk { layer, bytes: Bytes::from_static(b"chunk"), replaces: Vec::new() };
    let base = Some((1, Bytes::from_static(b"base")));
    let changes = |n| [(doc(n), change(0, 0, "old")), (doc(n), change(1, 1, "new"))];
    let transaction = Transaction {
        changes: (0..DOCUMENTS).flat_map(changes).collect(),
        documents: (0..DOCUMENTS).map(|n| document(n, "name")).collect(),
        compactions: vec![(doc(1), Compaction { chunks: vec![chunk(0), chunk(1)], base })],
        tombstones: vec![(tombstone(2), Timestamp(7)), (tombstone(3), Timestamp(8))],
        records: vec![record(1, 1)],
        purges: vec![doc(3)],
    };
    let mut store = MemoryStore::new();
    store.commit(&transaction).unwrap();
    store
}

fn copy<S: Store>(mut from: impl Store, mut to: S) -> S {
    let mut steps = Vec::new();
    let migrated = migrate(&mut from, &mut to, |done, total| steps.push((done, total))).unwrap();
    assert_eq!(migrated, Migrated { documents: 299, tombstones: 2, records: 1 });
    assert_eq!(steps, Vec::from_iter((1..=steps.len()).map(|done| (done, steps.len()))));
    to
}

#[test]
fn data_survives_a_migration_through_every_store() {
    let (Some(mariadb), Some(redis)) = (MariaDb::start(), Redis::start()) else { return };
    let Client { server, dir, .. } = Client::new(&redis.url());
    let connect =
        |url: String| RemoteStore::connect(&url.parse().unwrap(), server, dir.path()).unwrap();
    let store = copy(filled(), SqliteStore::open(&dir.path().join("knot.db")).unwrap());
    let store = copy(store, connect(mariadb.url()));
    let store = copy(store, connect(redis.url()));
    let (mut store, mut original) = (copy(store, MemoryStore::new()), filled());

    let (found, expected) = (store.open().unwrap(), original.open().unwrap());
    assert_eq!(found.documents, expected.documents);
    assert_eq!(found.deleted_documents, expected.deleted_documents);
    assert_eq!((found.tombstones, found.records), (expected.tombstones, expected.records));
    for (doc, all) in (0..DOCUMENTS).flat_map(|n| [(doc(n), false), (doc(n), true)]) {
        assert_eq!(store.load(doc, all).unwrap(), original.load(doc, all).unwrap());
    }
    assert!(!connect(mariadb.url()).may_be_stale() && !connect(redis.url()).may_be_stale());
}

#[test]
fn a_document_whose_view_sqlite_has_deferred_is_migrated() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name| SqliteStore::open(&dir.path().join(name)).unwrap();
    open("from.db").commit(&edit(0)).unwrap();
    assert_eq!(migrate(&mut open("from.db"), &mut open("to.db"), |_, _| {}).unwrap().documents, 1);
}

#[test]
fn a_target_that_is_not_empty_is_refused() {
    let result = migrate(&mut filled(), &mut filled(), |_, _| {});
    assert!(matches!(result, Err(MigrateError::NotEmpty)), "{result:?}");
}

#[test]
fn a_copy_that_differs_is_reported() {
    let Some(redis) = Redis::start() else { return };
    let client = Client::new(&redis.url());
    let result = migrate(&mut filled(), &mut client.connect(), |done, total| {
        if done == total / 2 {
            redis.command(&format!("HDEL {{knot}}:history:{} a00000000", doc(1)));
        }
    });
    assert!(matches!(result, Err(MigrateError::Differs(_))), "{result:?}");
}
