//! The public API of a replica: durability, causality tokens and undelete.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    entity,
    id::{Author, ChangeHash, Id, ServerId},
    record::Tombstone,
    replica::{DurableError, MAX_DOCUMENTS, Replica, Service, UndeleteError},
    schema::{Edit, Schema},
    store::{Store, Transaction, memory::MemoryStore, sqlite::SqliteStore},
};
use uuid::Uuid;

entity! {
    /// A note.
    pub struct Note("note", 1) {
        /// Text.
        text: Field<String>,
        /// Additional pages.
        pages: Map<String, String>,
    }
}

entity! {
    /// A document that changes more often.
    pub struct Mark("mark", 1) {
        /// Text.
        text: Field<String>,
    }
}

const MINUTE: Duration = Duration::from_secs(60);

fn start(store: Box<dyn Store>) -> (Service, Replica) {
    let schema = Schema::new().with::<Note>().with::<Mark>();
    Service::start(ServerId(Uuid::now_v7()), schema, store).unwrap()
}

fn author() -> Author {
    Author::User(Uuid::from_u128(7))
}

async fn note(replica: &Replica, text: &str) -> Id<Note> {
    let text = text.to_owned();
    let create = move |note: &mut Edit<'_, Note>| {
        note.set(Note::text, text);
        Ok(())
    };
    replica.create(author(), create).await.unwrap().id
}

#[tokio::test]
async fn a_single_server_counts_only_itself() {
    let (service, replica) = start(Box::new(MemoryStore::new()));
    let id = note(&replica, "a").await;
    let edit = |note: &mut Edit<'_, Note>| {
        note.set(Note::text, "b".to_owned());
        Ok(())
    };
    let committed = replica.edit(id, author(), edit).await.unwrap();
    replica.durable_on(&committed, 1, MINUTE).await.unwrap();
    let refused = replica.durable_on(&committed, 2, MINUTE).await.unwrap_err();
    assert_eq!(refused, DurableError::TooFew { wanted: 2, linked: 1 });
    let deleted = replica.delete(id, author()).await.unwrap();
    replica.durable_on(&deleted, 1, MINUTE).await.unwrap();
    service.stop().await;
    let stopped = replica.durable_on(&deleted, 1, MINUTE).await.unwrap_err();
    assert_eq!(stopped, DurableError::Stopped);
}

#[tokio::test]
async fn a_causality_token_covers_recent_changes() {
    let (service, replica) = start(Box::new(MemoryStore::new()));
    let (kept, deleted, other) =
        (note(&replica, "kept").await, note(&replica, "deleted").await, note(&replica, "o").await);
    replica.delete(deleted, author()).await.unwrap();
    // Frequent changes to another document type must not displace these entries.
    for _ in 0..2 * MAX_DOCUMENTS {
        let create = |mark: &mut Edit<'_, Mark>| {
            mark.set(Mark::text, "m".to_owned());
            Ok(())
        };
        replica.create::<Mark, _>(author(), create).await.unwrap();
    }
    let token = replica.recent::<Note>(MINUTE, |id| id != other);
    let heads = replica.get(kept).unwrap().heads().to_vec();
    let expected = [(kept.into(), heads), (deleted.into(), vec![ChangeHash::TOMBSTONE])];
    let entries: Vec<_> = token.entries().map(|(doc, heads)| (doc, heads.to_vec())).collect();
    assert_eq!(entries, expected);
    assert_eq!(replica.recent::<Mark>(MINUTE, |_| true).entries().count(), MAX_DOCUMENTS);
    assert!(replica.recent::<Note>(Duration::ZERO, |_| true).is_empty());
    service.stop().await;
}

#[tokio::test]
async fn a_causality_token_covers_recent_changes_after_a_restart() {
    let data_dir = tempfile::tempdir().unwrap();
    let open = || Box::new(SqliteStore::open(&data_dir.path().join("knot.db")).unwrap());
    let (service, replica) = start(open());
    let mut ids = Vec::new();
    for n in 0..400 {
        ids.push(note(&replica, &n.to_string()).await);
    }
    let deleted = ids[390];
    replica.delete(deleted, author()).await.unwrap();
    let before = replica.recent::<Note>(MINUTE, |_| true);
    service.stop().await;
    drop(replica);

    let (service, replica) = start(open());
    assert_eq!(replica.recent::<Note>(MINUTE, |_| true), before);
    assert!(
        before
            .entries()
            .any(|(doc, heads)| doc == deleted.into() && heads == [ChangeHash::TOMBSTONE])
    );
    service.stop().await;
}

#[tokio::test]
async fn undelete_creates_a_new_document() {
    let (service, replica) = start(Box::new(MemoryStore::new()));
    let id = note(&replica, "lost").await;
    let alive = replica.undelete(id, author()).await.unwrap_err();
    assert!(matches!(alive, UndeleteError::NotDeleted(_)), "{alive}");
    replica.delete(id, author()).await.unwrap();

    let restored = replica.undelete(id, author()).await.unwrap();
    assert_ne!(restored.id, id);
    let read = replica.get(restored.id).unwrap();
    assert_eq!((read.text.as_str(), read.heads()), ("lost", &restored.heads[..]));
    assert!(replica.get(id).is_none() && replica.tombstone(id).is_some());
    service.stop().await;
}

#[tokio::test]
async fn large_documents_are_undeleted_in_several_edits() {
    let (service, replica) = start(Box::new(MemoryStore::new()));
    let id = note(&replica, "long").await;
    for page in 0..8 {
        let edit = move |note: &mut Edit<'_, Note>| {
            note.put(Note::pages, &page.to_string(), "p".repeat(100_000));
            Ok(())
        };
        replica.edit(id, author(), edit).await.unwrap();
    }
    let before = replica.get(id).unwrap();
    replica.delete(id, author()).await.unwrap();
    let (new, _) = replica.undelete_document(id.into(), author()).await.unwrap();
    let after = replica.get::<Note>(Id::from_uuid(new.uuid)).unwrap();
    assert_eq!(*after, *before);
    service.stop().await;
}

#[tokio::test]
async fn undelete_fails_without_deleted_content() {
    let id = Id::<Note>::from_uuid(Uuid::now_v7());
    let tombstone = Tombstone { doc: id.into(), deleted_by: author(), deleted_at: Timestamp(0) };
    let mut store = MemoryStore::new();
    store
        .commit(&Transaction {
            tombstones: vec![(tombstone, Timestamp(0))],
            ..Transaction::default()
        })
        .unwrap();
    let (service, replica) = start(Box::new(store));
    let refused = replica.undelete(id, author()).await.unwrap_err();
    assert!(matches!(refused, UndeleteError::NothingLeft(_)), "{refused}");
    service.stop().await;
}
