//! A watcher that applies every event ends with the same state as a list, and never sees an older
//! state again.

#![allow(clippy::expect_used, clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::wires::Wires;
use knot_core::{
    entity,
    id::{Author, ChangeHash, Id, ServerId},
    replica::{Batch, Changes, Cut, EditError, Event, Replica, Service},
    schema::{Edit, Schema},
    store::memory::MemoryStore,
    sync::Updates,
};
use proptest::prelude::*;
use uuid::Uuid;

entity! {
    /// A document to watch.
    pub struct Page("page", 1) {
        /// Content.
        text: Field<String>,
        /// Number that rises with every edit.
        edition: Field<u64> [LargestWins],
    }
}

const TIMEOUT: Duration = Duration::from_secs(60);

fn id(n: u8) -> Id<Page> {
    Id::from_uuid(Uuid::from_u128(n.into()))
}

fn start() -> (Service, Replica) {
    let schema = Schema::new().with::<Page>();
    Service::start(ServerId(Uuid::now_v7()), schema, Box::new(MemoryStore::new())).unwrap()
}

async fn write(replica: &Replica, n: u8, text: &str) {
    let text = text.to_owned();
    let author = Author::Server(replica.me());
    let edit = move |page: &mut Edit<'_, Page>| {
        let edition = page.edition + 1;
        page.set(Page::text, text);
        page.set(Page::edition, edition);
        Ok(())
    };
    // The edit fails if the document was deleted.
    replica.put(id(n), author, edit).await.ok();
}

/// What a watcher knows: the heads and text of each live document, and the ids of deleted ones.
#[derive(Default)]
struct WatchState {
    live: BTreeMap<Id<Page>, (Vec<ChangeHash>, String)>,
    editions: BTreeMap<Id<Page>, u64>,
    deleted: Vec<Id<Page>>,
    reported: Vec<(Id<Page>, Vec<ChangeHash>)>,
}

impl WatchState {
    fn fold(&mut self, event: &Event<Page>) {
        let id = event.id();
        assert!(!self.deleted.contains(&id), "event for a deleted document: {event:?}");
        match event {
            Event::Changed(page) => {
                let state = (id, page.heads().to_vec());
                assert!(!self.reported.contains(&state), "reported twice: {state:?}");
                self.reported.push(state);
                let edition = self.editions.insert(id, page.edition);
                assert!(edition <= Some(page.edition), "{id} returned to an older state");
                self.live.insert(id, (page.heads().to_vec(), page.text.clone()));
            }
            Event::Unmatched(page) => {
                self.editions.insert(id, page.edition);
                assert!(
                    self.live.remove(&id).is_some(),
                    "{id} stopped matching, but never matched"
                );
            }
            Event::Deleted(_) => {
                self.live.remove(&id);
                self.deleted.push(id);
            }
        }
    }

    fn list(&mut self, pages: &[knot_core::replica::Doc<Page>]) {
        for page in pages {
            self.fold(&Event::Changed(page.clone()));
        }
    }

    fn heads(&self) -> Vec<(Id<Page>, Vec<ChangeHash>)> {
        let live = self.live.iter().map(|(id, (heads, _))| (*id, heads.clone()));
        live.chain(self.deleted.iter().map(|id| (*id, vec![ChangeHash::TOMBSTONE]))).collect()
    }

    async fn receive(&mut self, changes: &mut Changes<Page>, count: usize) {
        for _ in 0..count {
            // Receive only events that are already there: with a timeout of zero, the future is
            // polled once.
            let next = tokio::time::timeout(Duration::ZERO, changes.next()).await;
            let Ok(event) = next else { return };
            self.fold(&event);
        }
    }

    /// Receives all events up to the one for the document that was written last.
    async fn receive_until(&mut self, changes: &mut Changes<Page>, last: Id<Page>) {
        let all = async {
            loop {
                let event = changes.next().await;
                self.fold(&event);
                if event.id() == last {
                    return;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, all).await.expect("the last change was never reported");
    }

    fn assert_equals_list(&self, replica: &Replica, query: impl Fn(&Page) -> bool) {
        let pages = replica.list::<Page>();
        let pages = pages.iter().filter(|page| query(page));
        let shown = pages.map(|page| (page.id(), (page.heads().to_vec(), page.text.clone())));
        assert_eq!(self.live, shown.collect());
    }
}

fn starts_with_a(page: &Page) -> bool {
    page.text.starts_with('a')
}

#[derive(Clone, Debug)]
enum Step {
    Write(bool, u8, String),
    Delete(bool, u8),
    Receive(usize),
    ReceiveMatching(usize),
    ReceiveMoved(usize),
    /// The watcher moves to the other server, and resumes there from the state that it knows.
    Move,
    Cut,
    Link,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => (any::<bool>(), 0_u8..5, "[abc]").prop_map(|(at, n, text)| Step::Write(at, n, text)),
        1 => (any::<bool>(), 0_u8..5).prop_map(|(at, n)| Step::Delete(at, n)),
        4 => (0_usize..4).prop_map(Step::Receive),
        4 => (0_usize..4).prop_map(Step::ReceiveMatching),
        4 => (0_usize..4).prop_map(Step::ReceiveMoved),
        2 => Just(Step::Move),
        1 => Just(Step::Cut),
        1 => Just(Step::Link),
    ]
}

async fn play(steps: Vec<Step>) {
    let (one_service, one) = start();
    let (two_service, two) = start();
    let mut wires = Some(Wires::connect(&one, &two).await);
    let (list, mut all) = one.watch_all::<Page>();
    let (mut all_state, mut matching_state, mut moved_state) =
        (WatchState::default(), WatchState::default(), WatchState::default());
    all_state.list(&list);
    let (list, mut matching) = one.watch_query::<Page>(starts_with_a);
    matching_state.list(&list);
    let mut moved = two.watch_since::<Page>([]);
    let mut moved_to_two = true;
    for step in steps {
        match step {
            Step::Write(at_one, n, text) => write(if at_one { &one } else { &two }, n, &text).await,
            Step::Delete(at_one, n) => {
                let at = if at_one { &one } else { &two };
                at.delete(id(n), Author::Server(at.me())).await.ok();
            }
            Step::Receive(count) => all_state.receive(&mut all, count).await,
            Step::ReceiveMatching(count) => matching_state.receive(&mut matching, count).await,
            Step::ReceiveMoved(count) => moved_state.receive(&mut moved, count).await,
            Step::Move => {
                moved_to_two = !moved_to_two;
                let to = if moved_to_two { &two } else { &one };
                moved = to.watch_since(moved_state.heads());
            }
            Step::Cut => {
                if let Some(wires) = wires.take() {
                    wires.cut().await;
                }
            }
            Step::Link if wires.is_none() => wires = Some(Wires::connect(&one, &two).await),
            Step::Link => {}
        }
    }
    if wires.is_none() {
        wires = Some(Wires::connect(&one, &two).await);
    }
    one.wait_until_equal(two.me(), TIMEOUT).await.unwrap();
    two.wait_until_equal(one.me(), TIMEOUT).await.unwrap();
    let last = id(255);
    write(&one, 255, "a last").await;
    all_state.receive_until(&mut all, last).await;
    matching_state.receive_until(&mut matching, last).await;
    moved_state.receive_until(&mut moved, last).await;
    all_state.assert_equals_list(&one, |_| true);
    matching_state.assert_equals_list(&one, starts_with_a);
    moved_state.assert_equals_list(if moved_to_two { &two } else { &one }, |_| true);
    assert_eq!(moved.awaited().count(), 0);
    drop(wires);
    one_service.stop().await;
    two_service.stop().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_watch_converges_to_the_list(steps in prop::collection::vec(step(), 1..60)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(play(steps));
    }
}

#[tokio::test]
async fn a_slow_watcher_gets_only_the_latest_state() {
    let (service, replica) = start();
    let (list, mut changes) = replica.watch_all::<Page>();
    assert!(list.is_empty());
    for n in 0..100 {
        write(&replica, 1, &n.to_string()).await;
        write(&replica, 2, &n.to_string()).await;
    }
    let (Event::Changed(first), Event::Changed(second)) =
        (changes.next().await, changes.next().await)
    else {
        panic!("expected two changed documents")
    };
    assert_eq!((first.id(), second.id()), (id(1), id(2)));
    assert_eq!((first.text.as_str(), second.text.as_str()), ("99", "99"));
    let more = tokio::time::timeout(Duration::from_millis(50), changes.next()).await;
    assert!(more.is_err(), "{more:?}");
    service.stop().await;
}

#[tokio::test]
async fn documents_that_stop_matching_are_reported() {
    let (service, replica) = start();
    write(&replica, 1, "a").await;
    write(&replica, 2, "b").await;
    let (list, mut changes) = replica.watch_query(starts_with_a);
    assert_eq!(list.len(), 1);
    write(&replica, 1, "b").await;
    assert!(matches!(changes.next().await, Event::Unmatched(page) if page.id() == id(1)));
    // Documents that do not match are not reported, until they do.
    replica.delete(id(1), Author::Server(replica.me())).await.unwrap();
    write(&replica, 2, "a").await;
    assert!(matches!(changes.next().await, Event::Changed(page) if page.id() == id(2)));
    service.stop().await;
}

#[tokio::test]
async fn a_resumed_watch_reports_only_differences() {
    let (service, replica) = start();
    for n in 1..=3 {
        write(&replica, n, "a").await;
    }
    let known: Vec<_> =
        replica.list::<Page>().iter().map(|page| (page.id(), page.heads().to_vec())).collect();
    write(&replica, 1, "b").await;
    replica.delete(id(2), Author::Server(replica.me())).await.unwrap();
    write(&replica, 4, "new").await;
    let mut changes = replica.watch_since(known);
    let mut reported = BTreeMap::new();
    for _ in 0..3 {
        let event = changes.next().await;
        reported.insert(event.id(), matches!(event, Event::Deleted(_)));
    }
    assert_eq!(reported, [(id(1), false), (id(2), true), (id(4), false)].into());
    service.stop().await;
}

fn set_text(text: &'static str) -> impl FnOnce(&mut Edit<'_, Page>) -> Result<(), EditError> {
    move |page| {
        page.set(Page::text, text.to_owned());
        Ok(())
    }
}

#[tokio::test]
async fn a_watch_skips_only_plain_edits_of_ignored_fields() {
    let [(_a, here), (_b, there)] = [start(), start()];
    let author = Author::Server(here.me());
    let mut watches = [&here, &there].map(|replica| replica.watch(&[]).ignoring(&[Page::text]));
    let mut unfiltered = there.watch(&[]);
    let mut reported = async || {
        let changes = here.export(&here.cut().since(&Cut::default()).documents).await.unwrap();
        there.merge(Updates { changes, ..Updates::default() }).await.unwrap();
        assert!(unfiltered.try_next().is_some());
        watches.each_mut().map(|watch| watch.try_next().is_some())
    };
    here.put(id(1), author, set_text("created")).await.unwrap();
    assert_eq!(reported().await, [true, true]);
    here.put(id(1), author, set_text("plain")).await.unwrap();
    assert_eq!(reported().await, [false, false]);
    write(&here, 1, "with another field").await;
    assert_eq!(reported().await, [true, true]);

    let mut batch = Batch::new(author);
    batch.put(id(2), set_text("created"));
    batch.put(id(2), set_text("and edited in one commit"));
    here.commit(batch).await.unwrap();
    assert_eq!(reported().await, [true, true]);

    there.put(id(1), author, set_text("one")).await.unwrap();
    here.put(id(1), author, set_text("concurrent")).await.unwrap();
    assert_eq!(reported().await, [false, true]);

    let mut batch = Batch::new(author);
    batch.put(id(2), set_text("edited, and deleted in one commit"));
    batch.delete(id(2));
    here.commit(batch).await.unwrap();
    assert_eq!(watches[0].try_next().unwrap().subject(), id(2).into());
}

#[tokio::test]
async fn a_shared_record_is_decoded_once_for_each_value() {
    let (_service, replica) = start();
    let read = || replica.shared_record::<u8>(id(1), replica.me());
    assert_eq!(read(), None);
    for value in [1_u8, 2] {
        replica.publish_record(id(1), &value).await.unwrap();
        assert_eq!(read().as_deref(), Some(&value));
        assert!(Arc::ptr_eq(&read().unwrap(), &read().unwrap()));
    }
    replica.publish_record(id(1), &"another type").await.unwrap();
    assert_eq!(read(), None);
}
