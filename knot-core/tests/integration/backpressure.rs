//! A peer that stops reading affects only its own link. Frames that do not fit into its outbox are
//! dropped, while other peers receive everything. Once the peer reads again, anti-entropy delivers
//! what it missed.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use knot_core::{
    entity,
    id::{Author, Id, ServerId},
    replica::{Link, Outbox, Replica, Service},
    schema::{Edit, Entity as _, Schema},
    store::memory::MemoryStore,
    sync::Message,
    wire,
};
use tokio::{sync::mpsc, time::timeout};
use uuid::Uuid;

entity! {
    /// A document with one field.
    pub struct Thing("thing", 1) {
        /// A register.
        name: Field<String>,
    }
}

/// Fewer frames than there are edits, so that the outbox fills up.
const OUTBOX_CAPACITY: usize = 64;
const EDITS: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Wire {
    frames: mpsc::Sender<Bytes>,
    dropped: Arc<AtomicUsize>,
}

impl Outbox for Wire {
    fn send(&mut self, frame: Bytes) -> bool {
        let sent = self.frames.try_send(frame).is_ok();
        self.dropped.fetch_add(usize::from(!sent), Ordering::Relaxed);
        sent
    }

    fn close(&mut self, reason: &str) {
        panic!("a link was closed: {reason}");
    }
}

fn start(id: u128) -> (Service, Replica) {
    let schema = Schema::new().with::<Thing>();
    let store = MemoryStore::default();
    Service::start(ServerId(Uuid::from_u128(id)), schema, Box::new(store)).unwrap()
}

/// Links `a` to `b`. Returns the frames that `a` sends, which the caller must forward, and the
/// number of dropped ones.
async fn link(a: &Replica, b: &Replica) -> (Link, mpsc::Receiver<Bytes>, Arc<AtomicUsize>) {
    let (frames, queue) = mpsc::channel(OUTBOX_CAPACITY);
    let dropped = Arc::new(AtomicUsize::new(0));
    let wire = Wire { frames, dropped: Arc::clone(&dropped) };
    (a.link(b.me(), Box::new(wire)).await.unwrap(), queue, dropped)
}

async fn forward(mut frames: mpsc::Receiver<Bytes>, to: Link) {
    while let Some(frame) = frames.recv().await {
        let message: Message = wire::decode(&frame[4..]).unwrap();
        to.receive(message).await.unwrap();
    }
}

async fn wait_until_complete(replica: &Replica) {
    let mut watch = replica.watch(&[Thing::KIND]);
    timeout(TIMEOUT, async {
        while replica.list::<Thing>().len() < usize::try_from(EDITS).unwrap() {
            watch.next().await;
        }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_stops_reading_does_not_delay_others() {
    let [(_one, writer), (_two, reader), (_three, stalled)] = [1, 2, 3].map(start);
    let (at_writer, to_reader, dropped) = link(&writer, &reader).await;
    let (at_reader, from_reader, _) = link(&reader, &writer).await;
    tokio::spawn(forward(to_reader, at_reader));
    tokio::spawn(forward(from_reader, at_writer));
    let (at_writer, to_stalled, dropped_for_stalled) = link(&writer, &stalled).await;
    let (at_stalled, from_stalled, _) = link(&stalled, &writer).await;
    tokio::spawn(forward(from_stalled, at_writer));

    for n in 0..EDITS {
        let id: Id<Thing> = Id::from_uuid(Uuid::from_u128(n.into()));
        let author = Author::Server(writer.me());
        let edit = writer.put(id, author, move |thing: &mut Edit<'_, Thing>| {
            thing.set(Thing::name, n.to_string());
            Ok(())
        });
        let written = timeout(TIMEOUT, edit).await.unwrap().unwrap();
        // Wait for the reader from time to time: it may get less CPU time than the writer.
        if n % 8 == 0 {
            reader.wait_for(&written.token(), TIMEOUT).await.unwrap();
        }
    }
    wait_until_complete(&reader).await;
    assert_eq!(dropped.load(Ordering::Relaxed), 0, "the reader must miss no frame");
    let missed = dropped_for_stalled.load(Ordering::Relaxed);
    // The edits between two waits may share a frame.
    assert!(
        missed >= usize::try_from(EDITS / 8).unwrap() - OUTBOX_CAPACITY,
        "only {missed} frames were dropped"
    );
    assert!(to_stalled.len() <= OUTBOX_CAPACITY);
    assert!(stalled.list::<Thing>().is_empty());

    tokio::spawn(forward(to_stalled, at_stalled));
    wait_until_complete(&stalled).await;
}

/// A new peer receives the presence of many subjects in frames that respect the size limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_presence_is_split_into_frames() {
    const SUBJECTS: u64 = 2_000;
    let [(_one, here), (_two, there)] = [1, 2].map(start);
    let value = "x".repeat(4 << 10);
    assert!(value.len() * usize::try_from(SUBJECTS).unwrap() > wire::MAX_PEER_FRAME);
    let subject = |n: u64| Id::<Thing>::from_uuid(Uuid::from_u128(n.into()));
    for n in 0..SUBJECTS {
        here.publish_presence(subject(n), Some(&value)).await.unwrap();
    }
    let (at_here, to_there, _) = link(&here, &there).await;
    let (at_there, to_here, _) = link(&there, &here).await;
    tokio::spawn(forward(to_there, at_there));
    tokio::spawn(forward(to_here, at_here));
    let mut watch = there.watch(&[Thing::KIND]);
    timeout(TIMEOUT, async {
        while (0..SUBJECTS).any(|n| there.presence::<String>(subject(n)).is_empty()) {
            watch.next().await;
        }
    })
    .await
    .unwrap();
}
