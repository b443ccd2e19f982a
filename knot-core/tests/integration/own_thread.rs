//! Edits that their callers commit on their own threads.

use std::{sync::mpsc, thread};

use knot_core::{
    doc::Stored,
    id::DocId,
    replica::Service,
    schema::Schema,
    store::{Contents, Error, Store, Transaction, memory::MemoryStore},
};
use tokio::net::UdpSocket;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_fsync() {
    let ((begun, commits), (release, released)) = (mpsc::channel(), mpsc::channel());
    let store = Box::new(Stalling { store: MemoryStore::new(), begun, released });
    let (service, replica) = Service::start(ME, Schema::new().with::<Note>(), store).unwrap();
    let bind = || std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    // A datagram starts each edit, so it runs on the worker that polls the sockets.
    let edit = |text: String| {
        let (replica, socket) = (replica.clone(), bind());
        socket.set_nonblocking(true).unwrap();
        let socket = UdpSocket::from_std(socket).unwrap();
        let (address, (waits, waiting)) = (socket.local_addr().unwrap(), mpsc::channel());
        let task = tokio::spawn(async move {
            waits.send(()).unwrap();
            socket.recv(&mut [0]).await.unwrap();
            write(&replica, 1, ANNA, &text).await
        });
        waiting.recv().unwrap();
        bind().send_to(&[0], address).unwrap();
        task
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
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(&[7], socket.local_addr().unwrap()).await.unwrap();
    assert_eq!(socket.recv(&mut [0]).await.unwrap(), 1, "the runtime still polls its sockets");
    let later = edit("later".to_owned());
    drop(release);
    later.await.unwrap();
    assert_eq!(replica.get(note(1)).unwrap().text, "later");
    service.stop().await;
}
