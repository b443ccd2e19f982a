//! Tests of SQLite alone. The conformance suite of all stores is in the crate `knot-stores`.

use std::path::Path;

use bytes::Bytes;
use uuid::Uuid;

use super::{sqlite::SqliteStore, *};
use crate::{
    id::{Kind, ServerId},
    schema::Scalar,
};

fn doc(n: u128) -> DocId {
    DocId { kind: Kind::new("thing"), uuid: Uuid::from_u128(n) }
}

fn document(n: u128, name: &str) -> StoredDocument {
    let fields = [("name".to_owned(), Scalar::Text(name.to_owned()))].into();
    let view = View { fields, ..View::default() };
    StoredDocument {
        doc: doc(n),
        heads: vec![ChangeHash([7; 32])],
        view: Some(view.into()),
        schema: 1,
    }
}

fn record(n: u128, number: u64) -> Record {
    let value = Some(Bytes::from_static(b"x"));
    Record { subject: doc(n), server: ServerId(Uuid::nil()), run: 1, n: number, value }
}

fn open(path: &Path) -> SqliteStore {
    SqliteStore::open(&path.join("knot.db")).unwrap()
}

#[test]
fn a_database_in_use_cannot_be_opened() {
    let directory = tempfile::tempdir().unwrap();
    let _held = open(directory.path());
    let result = SqliteStore::open(&directory.path().join("knot.db"));
    assert!(matches!(result, Err(Error::InUse(_))), "{result:?}");
}

#[test]
fn a_damaged_row_is_skipped_and_the_others_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let documents = vec![document(1, "one"), document(2, "two")];
    let transaction = Transaction {
        documents,
        records: vec![record(1, 1), record(2, 1)],
        ..Transaction::default()
    };
    store.commit(&transaction).unwrap();
    store.maintain().unwrap();
    drop(store);
    let database = rusqlite::Connection::open(directory.path().join("knot.db")).unwrap();
    for table in ["documents", "records"] {
        let column = if table == "documents" { "view" } else { "body" };
        let damage = format!("UPDATE {table} SET {column} = zeroblob(40) WHERE uuid = ?1");
        assert_eq!(database.execute(&damage, [doc(1).uuid.as_bytes()]).unwrap(), 1);
    }
    drop(database);
    let contents = open(directory.path()).open().unwrap();
    assert_eq!(contents.records, vec![record(2, 1)]);
    let views: Vec<_> =
        contents.documents.iter().map(|document| (document.doc, document.view.is_some())).collect();
    assert_eq!(views, vec![(doc(1), false), (doc(2), true)]);
}

#[test]
fn a_database_of_another_format_is_not_changed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("knot.db");
    drop(open(directory.path()));
    let with_format = |format: i64| {
        let database = rusqlite::Connection::open(&path).unwrap();
        database.pragma_update(None, "user_version", format).unwrap();
        drop(database);
        SqliteStore::open(&path).unwrap_err()
    };
    assert!(matches!(with_format(99), Error::TooNew { found: 99, .. }));
    let old = with_format(3);
    assert!(matches!(old, Error::TooOld { found: 3, .. }));
    assert!(old.to_string().contains("empty data directory"), "{old}");
}
