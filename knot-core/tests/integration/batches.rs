//! Batches: all writes or none on this server, whatever fails, and in any order on its peers.

mod disk;
mod killed;
mod removal;

use std::time::Duration;

use bytes::Bytes;
use knot_core::{
    doc::{self, MAX_EDIT},
    id::{Id, ServerId},
    replica::{Batch, EditError, Outbox, Replica, ReplicaTask, Service, Writes},
    schema::{Edit, Schema},
    sync::Message,
    wire::{self, MAX_PEER_FRAME},
};
use tokio::{sync::mpsc, time::timeout};
use uuid::Uuid;

use self::disk::Disk;
use crate::{
    replica::{ANNA, ME, Note, note, write},
    wires::Wires,
};

const MINUTE: Duration = Duration::from_secs(60);

fn start(disk: &Disk) -> (Service, Replica) {
    let (me, schema) = (ServerId(Uuid::now_v7()), Schema::new().with::<Note>());
    Service::start(me, schema, Box::new(disk.clone())).unwrap()
}

fn append(text: &str) -> impl FnOnce(&mut Edit<'_, Note>) -> Result<(), EditError> + use<> {
    let text = text.to_owned();
    move |note| {
        note.set(Note::text, format!("{}{text}", note.text));
        Ok(())
    }
}

fn texts(replica: &Replica) -> Vec<String> {
    replica.list::<Note>().iter().map(|note| note.text.clone()).collect()
}

#[tokio::test]
async fn a_batch_is_one_commit_that_its_token_covers() {
    let disk = Disk::default();
    let (service, replica) = start(&disk);
    write(&replica, 1, ANNA, "old").await;
    let mut batch = Batch::new(ANNA);
    batch.delete(note(1));
    batch.put(note(2), append("a"));
    batch.edit(note(2), append("b"));
    let new = batch.create(append("new"));
    let before = disk.commits();
    let (writes, collected) = Writes::of(replica.commit(batch)).await;
    let writes = writes.unwrap();
    assert_eq!(disk.commits(), before + 1);
    assert_eq!(texts(&replica), ["ab", "new"]);
    assert_eq!(writes, collected);
    assert_eq!(writes.token().entries().count(), 3);
    for id in [note(2), new] {
        assert_eq!(writes.get(id).unwrap().heads, replica.get(id).unwrap().heads());
    }
    assert!(replica.commit(Batch::new(ANNA)).await.unwrap().is_empty());
    service.stop().await;
}

#[tokio::test]
async fn only_a_large_batch_may_have_more_documents_than_a_token() {
    let disk = Disk::default();
    let (service, replica) = start(&disk);
    let of = |documents: u128| {
        let mut batch = Batch::new(ANNA);
        (1..=documents).chain([documents]).for_each(|n| batch.put(note(n), append("x")));
        batch
    };
    assert!(matches!(replica.commit(of(33)).await, Err(EditError::TooManyDocuments(33))));
    assert!(texts(&replica).is_empty());
    assert_eq!(replica.commit(of(32)).await.unwrap().token().entries().count(), 32);
    let before = disk.commits();
    replica.commit_large(of(1_025)).await.unwrap();
    assert_eq!((disk.commits() - before, texts(&replica).len()), (2, 1_025));
    service.stop().await;
}

/// The first writes of a batch have been applied in memory when a later one fails. Edits by other
/// callers before and after it share its commit.
#[tokio::test]
async fn second_edit_too_large() {
    let disk = Disk::default();
    let schema = Schema::new().with::<Note>();
    let (task, replica) = ReplicaTask::open(ME, schema, Box::new(disk.clone()), [1; 32]).unwrap();
    let task = tokio::spawn(task.run());
    for n in 1..=3 {
        write(&replica, n, ANNA, "start").await;
    }
    let mut batch = Batch::new(ANNA);
    batch.edit(note(1), append(" lost"));
    batch.edit(note(2), append(" lost"));
    batch.delete(note(3));
    batch.put(note(4), append("lost"));
    batch.put(note(5), append(&"x".repeat(MAX_EDIT)));
    let before = disk.commits();
    let (earlier, failed, first, second, fourth) = tokio::join!(
        biased;
        replica.edit(note(1), ANNA, append(" earlier")),
        replica.commit(batch),
        replica.edit(note(1), ANNA, append(" later")),
        replica.edit(note(2), ANNA, append(" later")),
        replica.put(note(4), ANNA, append("later")),
    );
    assert!(matches!(failed, Err(EditError::Edit(doc::EditError::TooLarge { .. }))));
    [earlier, first, second, fourth].into_iter().for_each(|edit| drop(edit.unwrap()));
    assert_eq!(disk.commits(), before + 1);
    let expected = ["start earlier later", "start later", "start", "later"];
    assert_eq!(texts(&replica), expected);
    // The stored changes depend on no discarded one.
    for (id, changes) in [(note(1), 3), (note(2), 2), (note(4), 1)] {
        let history = replica.history(id).await.unwrap();
        assert_eq!(history.len(), changes);
        assert_eq!(history.heads(), replica.get(id).unwrap().heads());
    }
    task.abort();
    let (service, restarted) = start(&disk);
    assert_eq!(texts(&restarted), expected);
    service.stop().await;
}

#[tokio::test]
async fn a_failed_commit_leaves_nothing_of_a_batch() {
    let disk = Disk::default();
    let (service, replica) = start(&disk);
    write(&replica, 1, ANNA, "one").await;
    write(&replica, 2, ANNA, "two").await;
    let batch = || {
        let mut batch = Batch::new(ANNA);
        batch.edit(note(1), append(" and two"));
        batch.delete(note(2));
        batch
    };
    disk.fail_after(Some(0));
    assert!(matches!(replica.commit(batch()).await, Err(EditError::Commit(_))));
    assert_eq!(texts(&replica), ["one", "two"]);
    disk.fail_after(None);
    replica.commit(batch()).await.unwrap();
    assert_eq!(texts(&replica), ["one and two"]);
    service.stop().await;
}

struct Frames(mpsc::Sender<Bytes>);

impl Outbox for Frames {
    fn send(&mut self, frame: Bytes) -> bool {
        self.0.try_send(frame).is_ok()
    }

    fn close(&mut self, reason: &str) {
        panic!("protocol error: {reason}");
    }
}

/// A batch needs two frames, and the link breaks between them.
#[tokio::test]
async fn half_a_batch_arrives() {
    let ((writer, a), (reader, b)) = (start(&Disk::default()), start(&Disk::default()));
    let ((sent, mut frames), (unread, _frames)) = (mpsc::channel(64), mpsc::channel(64));
    let _to_b = a.link(b.me(), Box::new(Frames(sent))).await.unwrap();
    let from_a = b.link(a.me(), Box::new(Frames(unread))).await.unwrap();
    let mut next_frame = async || timeout(MINUTE, frames.recv()).await.unwrap().unwrap();
    // The first frame shows that the link is up.
    next_frame().await;
    let mut batch = Batch::new(ANNA);
    let halves: [Id<Note>; 2] = [note(1), note(2)];
    halves.into_iter().for_each(|id| batch.put(id, append(&"x".repeat(200 << 10))));
    let writes = a.commit(batch).await.unwrap();
    loop {
        let frame = next_frame().await;
        let message = wire::read_frame(&mut &frame[..], MAX_PEER_FRAME).await.unwrap().unwrap();
        if matches!(message, Message::Updates(_)) {
            break from_a.receive(message).await.unwrap();
        }
    }
    b.wait_for(&writes.get(note(1)).unwrap().token(), MINUTE).await.unwrap();
    assert_eq!(halves.map(|id| b.get(id).is_some()), [true, false]);
    assert!(b.wait_for(&writes.token(), Duration::ZERO).await.is_err());

    let wires = Wires::connect(&a, &b).await;
    b.wait_for(&writes.token(), MINUTE).await.unwrap();
    assert_eq!(texts(&b), texts(&a));
    assert_eq!(a.copies(&writes, 2, MINUTE).await, 2);
    wires.cut().await;
    writer.stop().await;
    reader.stop().await;
}
