//! Documents that have left the cache of a replica on SQLite.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use knot_core::{
    doc::Stored,
    id::DocId,
    replica::{Batch, Service},
    schema::{Edit, Schema},
    store::{Contents, Error, Store, Transaction, sqlite::SqliteStore},
};

use crate::replica::{ANNA, ME, Note, note, start, write};

/// A store that refuses to load histories until its flag is set.
struct WithoutHistories(SqliteStore, Arc<AtomicBool>);

impl Store for WithoutHistories {
    fn open(&mut self) -> Result<Contents, Error> {
        self.0.open()
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        if doc == DocId::from(note(COLD)) && !self.1.load(Relaxed) {
            return Err(Error::Failed { what: "reading changes", source: "a replay".into() });
        }
        self.0.load(doc, all_layers)
    }

    fn load_base(&mut self, doc: DocId) -> Result<Option<Bytes>, Error> {
        self.0.load_base(doc)
    }

    fn has_changes_from(&mut self, doc: DocId, number: u32) -> Result<bool, Error> {
        self.0.has_changes_from(doc, number)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        self.0.has_tombstone(doc)
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        self.0.commit(transaction)
    }

    fn maintain(&mut self) -> Result<(), Error> {
        self.0.maintain()
    }
}

/// The number of the document with a history. The check for damage reaches it last.
const COLD: u128 = 1_000;

/// Edits a document 50 times, lets 300 others displace it, and stops.
async fn populate(path: &Path, erases: bool) {
    let (service, replica) = start(path);
    for n in 0..50 {
        write(&replica, COLD, ANNA, &format!("private {n}")).await;
    }
    let mut others = Batch::new(ANNA);
    for n in 0..300 {
        others.put(note(n), |note: &mut Edit<'_, Note>| {
            note.set(Note::text, "other".to_owned());
            Ok(())
        });
    }
    replica.commit_large(others).await.unwrap();
    if erases {
        replica.erase(note(COLD), ANNA).await.unwrap();
    }
    service.stop().await;
}

#[tokio::test]
async fn an_edit_of_a_displaced_document_loads_no_history_even_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (path, may_load) = (directory.path().join("knot.db"), Arc::<AtomicBool>::default());
    populate(&path, false).await;
    let store = WithoutHistories(SqliteStore::open(&path).unwrap(), Arc::clone(&may_load));
    let (service, replica) =
        Service::start(ME, Schema::new().with::<Note>(), Box::new(store)).unwrap();
    let heads = write(&replica, COLD, ANNA, "again").await;
    may_load.store(true, Relaxed);
    assert_eq!((heads.len(), replica.history(note(COLD)).await.unwrap().len()), (1, 51));
    service.stop().await;
}

#[tokio::test]
async fn an_erasure_leaves_nothing_of_a_displaced_document() {
    for is_stored in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("knot.db");
        populate(&path, !is_stored).await;
        if is_stored {
            let (service, replica) = start(&path);
            replica.erase(note(COLD), ANNA).await.unwrap();
            service.stop().await;
        }
        for file in fs::read_dir(directory.path()).unwrap() {
            let bytes = fs::read(file.unwrap().path()).unwrap();
            assert!(!bytes.windows(7).any(|window| window == b"private"), "{is_stored}");
        }
    }
}
