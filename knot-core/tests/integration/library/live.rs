//! Live entries on members and observers, and the repair that they share with presence.

use bytes::Bytes;
use knot_core::{
    live::LiveUpdates,
    observer::{self, Status},
    prelude::*,
    replica::{EditError, Outbox, Replica},
    wire,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};
use uuid::Uuid;

use super::fixture::{Flag, at, exchange, flag_replicas, until};
use crate::{cluster::fixture::TIMEOUT, wires::Wires};

/// It has the kind of a document on purpose.
#[derive(Debug, Serialize, Deserialize)]
struct Port(u16);

impl LiveValue for Port {
    const KIND: &'static str = "flag";
}

/// Another version of [`Port`].
#[derive(Debug, Serialize, Deserialize)]
struct Text(String);

impl LiveValue for Text {
    const KIND: &'static str = "flag";
}

fn ports(entries: &LiveEntries<Port>) -> Vec<u16> {
    entries.list().iter().map(|entry| entry.value.0).collect()
}

async fn next(watch: &mut LiveUpdates<Port>) -> String {
    match timeout(TIMEOUT, watch.recv()).await.unwrap() {
        Some(LiveUpdate::Changed(entry)) => format!("{} is {}", entry.key, entry.value.0),
        Some(LiveUpdate::Ended(entry)) => format!("{} was {}", entry.key, entry.value.0),
        other => format!("{other:?}"),
    }
}

fn subject(n: u128) -> Id<Flag> {
    Id::from_uuid(Uuid::from_u128(n))
}

fn count_present(replica: &Replica) -> usize {
    (0..5_000).filter(|n| !replica.presence::<String>(subject(*n)).is_empty()).count()
}

/// Drops every fifth frame.
struct Lossy(mpsc::Sender<Bytes>, u64);

impl Outbox for Lossy {
    fn send(&mut self, frame: Bytes) -> bool {
        self.1 += 1;
        !self.1.is_multiple_of(5) && self.0.try_send(frame).is_ok()
    }

    fn close(&mut self, reason: &str) {
        panic!("protocol error: {reason}");
    }
}

#[tokio::test]
async fn bursts_of_entries_and_presence_arrive_and_end_despite_dropped_frames() {
    let [a, b] = flag_replicas();
    let ((to_a, at_a), (to_b, at_b)) = (mpsc::channel::<Bytes>(64), mpsc::channel(64));
    for (replica, peer, outbox, mut frames) in [(&a, &b, to_b, at_a), (&b, &a, to_a, at_b)] {
        let link = replica.link(peer.me(), Box::new(Lossy(outbox, 0))).await.unwrap();
        tokio::spawn(async move {
            while let Some(frame) = frames.recv().await {
                link.receive(wire::decode(&frame[4..]).unwrap()).await.unwrap();
            }
        });
    }
    let (value, mut guards) = (Text("x".repeat(200)), Vec::new());
    for n in 0..5_000_u128 {
        guards.push(a.live::<Text>().set(n.to_string(), &value).unwrap());
        a.publish_presence(subject(n), Some(&value.0)).await.unwrap();
    }
    let counts = || [b.live::<Text>().list().len(), count_present(&b)];
    until("all have arrived", || counts() == [5_000; 2]).await;
    drop(guards);
    for n in 0..5_000 {
        a.publish_presence::<String>(subject(n), None).await.unwrap();
    }
    until("all have ended", || counts() == [0; 2]).await;
    assert_eq!(a.root().count, 0, "nothing is stored");
}

#[tokio::test]
async fn large_values_arrive_on_a_new_link_or_are_refused() {
    let [a, b] = flag_replicas();
    let (largest, too_large) = ("x".repeat((4_095 << 10) - 5), "x".repeat(4_095 << 10));
    let is_refused = |error: EditError| matches!(error, EditError::ValueTooLarge { .. });
    assert!(a.publish_record(subject(0), &too_large).await.is_err_and(is_refused));
    assert!(a.publish_presence(subject(0), Some(&too_large)).await.is_err_and(is_refused));
    let set = a.live::<Text>().set("web", &Text("x".repeat(64 << 10)));
    assert!(set.is_err_and(is_refused));

    a.publish_record(subject(0), &largest).await.unwrap();
    exchange(&a, &b).await;
    a.publish_presence(subject(500), Some(&largest)).await.unwrap();
    for n in 0..500 {
        a.publish_presence(subject(n), Some(&"x".repeat(9_000))).await.unwrap();
    }
    let _wires = Wires::connect(&a, &b).await;
    until("all have arrived", || count_present(&b) == 501).await;
}

#[tokio::test]
async fn only_the_guard_that_wrote_last_ends_an_entry() {
    let [replica] = flag_replicas();
    let live = replica.live::<Port>();
    let [mut first, second, third] = [1, 2, 3].map(|n| live.set("web", &Port(n)).unwrap());
    drop(second);
    assert_eq!(ports(&live), [3]);
    first.update(&Port(4)).unwrap();
    drop(third);
    assert_eq!(ports(&live), [4]);
    drop(first);
    live.set("api", &Port(5)).unwrap().keep();
    assert_eq!(ports(&live), [5]);
    live.remove("api");
    assert!(live.list().is_empty());
}

#[tokio::test]
async fn an_entry_that_becomes_unreadable_ends_and_is_counted() {
    let [replica] = flag_replicas();
    let live = replica.live::<Port>();
    live.set("web", &Port(1)).unwrap().keep();
    let mut watch = live.watch();
    assert_eq!(next(&mut watch).await, "web is 1");
    replica.live::<Text>().set("web", &Text("https".to_owned())).unwrap().keep();
    assert_eq!(next(&mut watch).await, "web was 1");
    assert_eq!((live.list().len(), live.unreadable()), (0, 1));
}

#[tokio::test]
async fn members_and_observers_see_entries_end_with_their_guard_or_their_node() {
    let directory = tempfile::tempdir().unwrap();
    let a = at(directory.path().join("a")).create().await.unwrap();
    let ticket = a.invite_observer().of_live::<Port>().await.unwrap();
    let own = a.live::<Port>().set("web", &Port(1)).unwrap();
    let observer = Observer::in_memory().with_live::<Port>().join(&ticket).await.unwrap();
    assert_eq!(ports(&observer.live()), [1]);
    let b = at(directory.path().join("b")).join(a.invite().await.unwrap()).await.unwrap();
    let mut watches = [a.live::<Port>().watch(), observer.live::<Port>().watch()];
    let mut expect = async |update: &str| {
        for watch in &mut watches {
            assert_eq!(next(watch).await, update);
        }
    };
    expect("web is 1").await;
    let mut other = b.live::<Port>().set("web", &Port(2)).unwrap();
    expect("web is 2").await;
    assert_eq!(observer.live::<Port>().get("web").len(), 2);
    drop(own);
    expect("web was 1").await;
    b.stop().await;
    expect("web was 2").await;
    assert!(other.update(&Port(3)).is_err());

    a.live::<Port>().set("api", &Port(4)).unwrap().keep();
    expect("api is 4").await;
    observer.stop().await;
    a.stop().await;
    expect("api was 4").await;
    expect("None").await;
}

#[tokio::test]
async fn an_observer_that_moves_to_another_member_ends_only_what_has_ended() {
    let directory = tempfile::tempdir().unwrap();
    let a = at(directory.path().join("a")).create().await.unwrap();
    let ticket = a.invite_observer().of_live::<Port>().await.unwrap();
    a.live::<Port>().set("a", &Port(1)).unwrap().keep();
    let observer = Observer::in_memory().with_live::<Port>().join(&ticket).await.unwrap();
    let mut watch = observer.live::<Port>().watch();
    assert_eq!(next(&mut watch).await, "a is 1");
    let b = at(directory.path().join("b")).join(a.invite().await.unwrap()).await.unwrap();
    until("a knows b", || a.members().iter().any(|one| one.address == b.address())).await;
    let mut guard = b.live::<Port>().set("b", &Port(2)).unwrap();
    assert_eq!(next(&mut watch).await, "b is 2");
    a.stop().await;
    assert_eq!(next(&mut watch).await, "a was 1");
    guard.update(&Port(3)).unwrap();
    assert_eq!(next(&mut watch).await, "b is 3");
}

#[tokio::test]
async fn documents_and_live_entries_of_one_kind_are_granted_apart() {
    let directory = tempfile::tempdir().unwrap();
    let node = at(&directory).create().await.unwrap();
    node.live::<Port>().set("web", &Port(1)).unwrap().keep();
    let documents = node.invite_observer().of::<Flag>().await.unwrap();
    let entries = node.invite_observer().of_live::<Port>().await.unwrap();
    for joined in [
        Observer::in_memory().with_live::<Port>().join(&documents).await,
        Observer::in_memory().with::<Flag>().join(&entries).await,
    ] {
        assert!(matches!(joined, Err(observer::Error::NotCurrent(Status::Refused(_)))));
    }
    node.observers().grant_live::<Port>(documents.grant()).await.unwrap();
    let both = Observer::in_memory().with::<Flag>().with_live::<Port>();
    let observer = both.join(&documents).await.unwrap();
    assert_eq!(ports(&observer.live()), [1]);
    node.observers().withdraw_live::<Port>(documents.grant()).await.unwrap();
    until("the entries have ended", || ports(&observer.live()).is_empty()).await;
}
