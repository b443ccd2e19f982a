//! Edits that their callers commit on their own threads.

use std::{sync::mpsc, thread};

use knot_core::{
    doc::Stored,
    id::DocId,
    replica::Service,
    schema::Schema,
    store::{Contents, Error, Store, Transaction, memory::MemoryStore},
};

use crate::replica::{ANNA, ME, Note, note, write};

/// A store whose commits report whether a caller runs them, and then wait for the test.
struct Stalling {
    store: MemoryStore,
    begun: mpsc::Sender<bool>,
    released: mpsc::Receiver<()>,
}

impl Store for Stalling {
    fn open(&mut self) -> Result<Contents, Error> {
        self.store.open()
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        self.store.load(doc, all_layers)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        self.store.has_tombstone(doc)
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        self.begun.send(thread::current().name() != Some("knot-replica")).ok();
        self.released.recv().ok();
        self.store.commit(transaction)
    }

    fn maintain(&mut self) -> Result<(), Error> {
        Ok(())
    }

    fn is_local(&self) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stalled_fsync() {
    let ((begun, commits), (release, released)) = (mpsc::channel(), mpsc::channel());
    let store = Box::new(Stalling { store: MemoryStore::new(), begun, released });
    let (service, replica) = Service::start(ME, Schema::new().with::<Note>(), store).unwrap();
    let edit = |text: String| {
        let replica = replica.clone();
        tokio::spawn(async move { write(&replica, 1, ANNA, &text).await })
    };
    // An edit is queued if the replica's thread happens to be busy.
    for attempt in 0.. {
        assert!(attempt < 1_000, "no caller commits its own edit");
        let stalled = edit(attempt.to_string());
        if commits.recv().unwrap() {
            break;
        }
        release.send(()).unwrap();
        stalled.await.unwrap();
    }
    let later = edit("later".to_owned());
    // The runtime has one worker, and still runs other tasks.
    tokio::spawn(async {}).await.unwrap();
    drop(release);
    later.await.unwrap();
    assert_eq!(replica.get(note(1)).unwrap().text, "later");
    service.stop().await;
}
