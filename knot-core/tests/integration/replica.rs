//! One replica on disk: history, deleted content, import, and recovery from damage.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::path::Path;

use knot_core::{
    entity,
    id::{Author, ChangeHash, Id, ServerId},
    replica::{ChangeKind, HistoryError, Replica, ServerChange, ServerChanges, Service},
    schema::{Scalar, Schema},
    store::{Store as _, sqlite::SqliteStore},
};
use uuid::Uuid;

entity! {
    /// A note.
    pub struct Note("note", 1) {
        /// Text.
        text: Field<String>,
        /// Users who read it.
        readers: Set<String> [RemovalWins],
    }
}

pub(crate) const ME: ServerId = ServerId(Uuid::from_u128(1));
pub(crate) const ANNA: Author = Author::User(Uuid::from_u128(7));
const BERT: Author = Author::User(Uuid::from_u128(8));

pub(crate) fn note(n: u128) -> Id<Note> {
    Id::from_uuid(Uuid::from_u128(n))
}

pub(crate) fn start(path: &Path) -> (Service, Replica) {
    let store = SqliteStore::open(path).unwrap();
    Service::start(ME, Schema::new().with::<Note>(), Box::new(store)).unwrap()
}

pub(crate) async fn write(
    replica: &Replica,
    n: u128,
    author: Author,
    text: &str,
) -> Vec<ChangeHash> {
    let text = text.to_owned();
    let put = replica.put(note(n), author, move |note: &mut knot_core::schema::Edit<'_, Note>| {
        note.set(Note::text, text);
        Ok(())
    });
    put.await.unwrap().heads
}

#[tokio::test]
async fn empty_values_are_written_only_over_existing_ones() {
    let data_dir = tempfile::tempdir().unwrap();
    let (_service, replica) = start(&data_dir.path().join("knot.db"));
    let write = async |text: &'static str| {
        let put =
            replica.put(note(1), ANNA, move |note: &mut knot_core::schema::Edit<'_, Note>| {
                note.insert(Note::readers, &"cleo".to_owned());
                note.set_sparse(Note::text, text.to_owned());
                Ok(())
            });
        put.await.unwrap();
        let newest = replica.history(note(1)).await.unwrap().page(None, 1).unwrap().remove(0);
        newest.fields.into_iter().map(|(field, _)| field).collect::<Vec<_>>()
    };
    assert_eq!(write("").await, ["readers/cleo"]);
    assert_eq!(write("").await, ["readers/cleo"], "writing the same value again is not a change");
    assert_eq!(write("one").await, ["text"]);
    assert_eq!(write("").await, ["text"]);
    assert_eq!(replica.get(note(1)).unwrap().text, "");
    assert_eq!(replica.history(note(1)).await.unwrap().len(), 3);
}

#[tokio::test]
async fn history_shows_authors_and_restores_any_state() {
    let data_dir = tempfile::tempdir().unwrap();
    let (service, replica) = start(&data_dir.path().join("knot.db"));
    let first = write(&replica, 1, ANNA, "one").await;
    let second = replica
        .edit(note(1), BERT, |note| {
            note.set(Note::text, "two".to_owned());
            note.insert(Note::readers, &"cleo".to_owned());
            Ok(())
        })
        .await
        .unwrap()
        .heads;
    let writer = replica.last_writer(note(1), Note::text).await.unwrap();
    assert_eq!(writer.as_slice(), second);
    write(&replica, 1, ANNA, "three").await;

    let history = replica.history(note(1)).await.unwrap();
    let newest = history.page(None, 2).unwrap();
    let authors: Vec<_> = newest.iter().map(|change| change.author).collect();
    assert_eq!(authors, [Some(ANNA), Some(BERT)]);
    let mut fields = newest[1].fields.clone();
    fields.sort();
    let readers = ("readers/cleo".to_owned(), Scalar::Bool(true));
    assert_eq!(fields, [readers, ("text".to_owned(), Scalar::Text("two".to_owned()))]);
    assert_eq!(history.change(&newest[1].hash).as_ref(), Some(&newest[1]));
    assert_eq!(history.change(&ChangeHash([9; 32])), None);
    let digits = newest[1].hash.to_string();
    assert_eq!(history.find_by_prefix(&digits[..16]), [newest[1].hash]);
    assert_eq!((history.find_by_prefix("").len(), history.find_by_prefix("x").len()), (3, 0));
    let rest = history.page(Some(newest[1].hash), 10).unwrap();
    assert_eq!(rest.iter().map(|change| change.hash).collect::<Vec<_>>(), first);
    assert_eq!(replica.at(note(1), &second).await.unwrap().text, "two");

    replica.revert(note(1), &first, BERT).await.unwrap();
    let now = replica.get(note(1)).unwrap();
    assert_eq!((now.text.as_str(), now.readers.len()), ("one", 0));
    assert_eq!(replica.history(note(1)).await.unwrap().len(), 4, "a revert is a change too");
    replica.revert(note(1), &second, BERT).await.unwrap();
    let now = replica.get(note(1)).unwrap();
    assert_eq!((now.text.as_str(), now.readers.len()), ("two", 0), "a removed reader stays out");

    let unknown = [ChangeHash([9; 32])];
    assert!(matches!(replica.at(note(1), &unknown).await, Err(HistoryError::UnknownHeads(_))));
    assert!(replica.revert(note(1), &unknown, ANNA).await.is_err());
    assert!(matches!(replica.history(note(2)).await, Err(HistoryError::Unknown(_))));
    service.stop().await;
}

#[tokio::test]
async fn changes_by_a_server_are_listed_newest_first_up_to_a_limit() {
    let data_dir = tempfile::tempdir().unwrap();
    let (service, replica) = start(&data_dir.path().join("knot.db"));
    let (lost, other) = (ServerId(Uuid::from_u128(9)), Author::Server(ME));
    let by = Author::Server(lost);
    let first = write(&replica, 1, by, "one").await;
    write(&replica, 1, other, "another server's").await;
    write(&replica, 2, by, "of a dead document").await;
    replica.delete(note(2), by).await.unwrap();
    write(&replica, 3, ANNA, "a user's").await;
    let last = write(&replica, 1, by, "two").await;

    let all = replica.changes_by_server(lost, 10).await.unwrap();
    let times: Vec<_> = all.newest.iter().map(|change| change.time).collect();
    assert!(times.is_sorted_by(|newer, older| newer >= older), "{times:?}");
    assert_eq!((all.newest.len(), all.more, all.unread.len()), (4, 0, 0));
    let find = |heads: &[ChangeHash]| {
        let is = |kind: &ChangeKind| matches!(kind, ChangeKind::Changed { hash, .. } if *hash == heads[0]);
        all.newest.iter().find(|change| is(&change.kind)).unwrap()
    };
    assert_eq!([find(&first).doc, find(&last).doc], [note(1).into(); 2]);
    let fields = |kind: &ChangeKind| matches!(kind, ChangeKind::Changed { fields, .. } if fields == &["text"]);
    assert!(fields(&find(&last).kind));
    let deleted =
        |change: &&ServerChange| change.kind == ChangeKind::Deleted && change.doc == note(2).into();
    assert_eq!(all.newest.iter().filter(deleted).count(), 1);

    let some = replica.changes_by_server(lost, 3).await.unwrap();
    assert_eq!((&some.newest[..], some.more), (&all.newest[..3], 1));
    assert_eq!(
        replica.changes_by_server(ServerId(Uuid::max()), 3).await.unwrap(),
        ServerChanges::default()
    );
    service.stop().await;
}

#[tokio::test]
async fn a_long_history_spans_layers_and_survives_a_restart() {
    let data_dir = tempfile::tempdir().unwrap();
    let path = data_dir.path().join("knot.db");
    let (service, replica) = start(&path);
    let mut states = Vec::new();
    for n in 0..4_500 {
        states.push(write(&replica, 1, ANNA, &n.to_string()).await);
    }
    service.stop().await;
    let (service, replica) = start(&path);
    assert_eq!(replica.get(note(1)).unwrap().text, "4499");
    write(&replica, 1, BERT, "after the start").await;
    let history = replica.history(note(1)).await.unwrap();
    assert_eq!(history.len(), 4_501);
    for n in [0, 1_999, 2_000, 2_001, 4_499] {
        assert_eq!(replica.at(note(1), &states[n]).await.unwrap().text, n.to_string());
    }
    assert!(replica.holds(note(1), &states[7]).await.unwrap());
    service.stop().await;
}

#[tokio::test]
async fn deleted_content_survives_a_restart() {
    let data_dir = tempfile::tempdir().unwrap();
    let path = data_dir.path().join("knot.db");
    let (service, replica) = start(&path);
    write(&replica, 1, ANNA, "last words").await;
    replica.delete(note(1), BERT).await.unwrap();
    service.stop().await;
    let (service, replica) = start(&path);
    assert!(replica.get(note(1)).is_none() && replica.tombstone(note(1)).is_some());
    assert_eq!(replica.deleted(note(1)).unwrap().text, "last words");
    assert_eq!(replica.history(note(1)).await.unwrap().len(), 1);
    service.stop().await;
}

#[tokio::test]
async fn an_import_merges_changes_and_keeps_deletions() {
    let data_dir = tempfile::tempdir().unwrap();
    let [here, source] = ["here.db", "source.db"].map(|name| data_dir.path().join(name));
    let (service, replica) = start(&source);
    for n in 1..=3 {
        write(&replica, n, ANNA, "both have it").await;
    }
    service.stop().await;
    std::fs::copy(&source, &here).unwrap();

    let (service, replica) = start(&source);
    write(&replica, 1, ANNA, "only there").await;
    write(&replica, 2, ANNA, "dead here").await;
    replica.delete(note(3), ANNA).await.unwrap();
    write(&replica, 4, ANNA, "new there").await;
    service.stop().await;

    let (service, replica) = start(&here);
    replica.delete(note(2), BERT).await.unwrap();
    write(&replica, 3, BERT, "dead there").await;
    let other = SqliteStore::open(&source).unwrap();
    let imported = replica.import(Box::new(other)).await.unwrap();
    assert_eq!((imported.documents, imported.changed, imported.deleted), (3, 2, 1));
    assert_eq!(replica.get(note(1)).unwrap().text, "only there");
    assert_eq!(replica.get(note(4)).unwrap().text, "new there");
    assert!(replica.get(note(2)).is_none() && replica.get(note(3)).is_none());
    let again = replica.import(Box::new(SqliteStore::open(&source).unwrap())).await.unwrap();
    assert_eq!((again.changed, again.deleted), (0, 0));
    service.stop().await;
}

/// Writes documents, stops the replica, damages the database with the SQL statement, and starts the
/// replica again.
async fn damaged(path: &Path, edits: u32, damage: &str) -> (Service, Replica) {
    let (service, replica) = start(path);
    for n in 0..edits {
        write(&replica, 1, ANNA, &n.to_string()).await;
    }
    write(&replica, 2, ANNA, "whole").await;
    service.stop().await;
    SqliteStore::open(path).unwrap().maintain().unwrap();
    let database = rusqlite::Connection::open(path).unwrap();
    assert!(database.execute(damage, []).unwrap() > 0, "{damage}");
    drop(database);
    start(path)
}

#[tokio::test]
async fn damage_affects_only_the_damaged_data() {
    for (edits, damage) in [
        (10, "UPDATE changes SET bytes = zeroblob(100) WHERE number = 5"),
        (10, "DELETE FROM changes WHERE number = 9"),
        (300, "UPDATE chunks SET bytes = zeroblob(100)"),
        (10, "UPDATE documents SET view = zeroblob(100)"),
        (2_300, "UPDATE bases SET bytes = zeroblob(100)"),
        (2_300, "DELETE FROM chunks WHERE layer = 0"),
    ] {
        let data_dir = tempfile::tempdir().unwrap();
        let (service, replica) = damaged(&data_dir.path().join("knot.db"), edits, damage).await;
        let heads = write(&replica, 1, BERT, "goes on").await;
        assert_eq!(replica.get(note(1)).unwrap().text, "goes on", "{damage}");
        assert_eq!(replica.get(note(2)).unwrap().text, "whole", "{damage}");
        assert!(replica.holds(note(1), &heads).await.unwrap(), "{damage}");
        service.stop().await;
        let (service, replica) = start(&data_dir.path().join("knot.db"));
        assert_eq!(replica.get(note(1)).unwrap().text, "goes on", "{damage}");
        service.stop().await;
    }
}

/// The same document type in a later version.
mod later {
    knot_core::entity! {
        /// A note.
        pub struct Note("note", 2) {
            /// Text.
            text: Field<String>,
            /// How often it was read. The earlier version does not know this field.
            reads: Field<u64> [LargestWins],
        }
    }
}

#[tokio::test]
async fn old_view() {
    let data_dir = tempfile::tempdir().unwrap();
    let path = data_dir.path().join("knot.db");
    let (service, replica) = start(&path);
    write(&replica, 1, ANNA, "as it was").await;
    service.stop().await;
    // The store reports the schema version that each stored view was built with. The highest bit marks
    // a type with merge rules.
    let schemas = || {
        let mut store = SqliteStore::open(&path).unwrap();
        let documents = store.open().unwrap().documents;
        documents.iter().map(|document| document.schema).collect::<Vec<_>>()
    };
    assert_eq!(schemas(), [0x8000_0001]);
    let store = SqliteStore::open(&path).unwrap();
    let schema = Schema::new().with::<later::Note>();
    let (service, replica) = Service::start(ME, schema, Box::new(store)).unwrap();
    let read = replica.get(Id::<later::Note>::from_uuid(note(1).uuid())).unwrap();
    assert_eq!((read.text.as_str(), read.reads), ("as it was", 0));
    service.stop().await;
    assert_eq!(schemas(), [0x8000_0002], "the view must be rebuilt once");
}
