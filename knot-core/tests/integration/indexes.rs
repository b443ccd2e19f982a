//! An index always shows what a scan of all documents would show.

use std::{
    cell::RefCell,
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use knot_core::{
    id::{Author, Id, ServerId},
    replica::{Doc, Index, Page, Replica, Service},
    schema::{Edit, Schema},
    sim::{self, Action, Fault, Network, Operation, Outcome, Simulation},
    store::memory::MemoryStore,
};
use proptest::{prelude::*, strategy::ValueTree as _, test_runner::TestRunner};
use uuid::Uuid;

use crate::{
    library::fixture::until,
    thing::{Op, Thing},
    wires::Wires,
};

type ByName = Index<Thing, (String, u64)>;

fn id(n: u64) -> Id<Thing> {
    Id::from_uuid(Uuid::from_u128(n.into()))
}

fn start() -> (Service, Replica) {
    Service::start(ServerId(Uuid::now_v7()), Op::schema(), Box::new(MemoryStore::new())).unwrap()
}

fn by_name(replica: &Replica) -> ByName {
    replica.index(|thing: &Doc<Thing>| [(thing.name.clone(), thing.count)])
}

fn set(thing: &mut Edit<'_, Thing>, name: &str, count: u64) {
    thing.set(Thing::name, name.to_owned());
    thing.set(Thing::count, count);
}

async fn write(replica: &Replica, n: u64, name: &'static str, count: u64) {
    let written = replica.put(id(n), Author::Server(replica.me()), move |thing| {
        set(thing, name, count);
        Ok(())
    });
    written.await.unwrap();
}

fn numbers<K>(page: &Page<Thing, K>) -> Vec<u128> {
    page.iter().map(|thing| thing.id().uuid().as_u128()).collect()
}

/// The usual operations, with a comparison of an index and a scan after each step.
#[derive(Clone, Debug)]
struct Indexed(Op);

thread_local! {
    /// The index of each simulated server, with the replica that it belongs to.
    static INDEXES: RefCell<HashMap<ServerId, (Replica, ByName)>> = RefCell::default();
}

/// Returns no key, one or several, some of them twice.
fn keys(thing: &Doc<Thing>) -> Vec<(String, u64)> {
    let words = thing.keys.iter().chain(thing.labels.values()).chain(thing.notes.values());
    words.map(|word| (word.clone(), thing.count)).collect()
}

impl Operation for Indexed {
    fn schema() -> Schema {
        Op::schema()
    }

    fn strategy() -> BoxedStrategy<Self> {
        Op::strategy().prop_map(Self).boxed()
    }

    fn action(&self) -> Action {
        self.0.action()
    }

    fn check_always(replica: &Replica) -> Result<(), String> {
        // After a restart, the index of the earlier run must still fit the state of that run.
        let (indexed, index) = INDEXES.with_borrow_mut(|indexes| {
            let new = || (replica.clone(), replica.index(keys));
            let known = indexes.entry(replica.me()).or_insert_with(new);
            if known.0.root() != replica.root() {
                std::mem::replace(known, new())
            } else {
                known.clone()
            }
        });
        let entry = |key, thing: &Doc<Thing>| (key, thing.id(), thing.heads().to_vec());
        let mut scan = Vec::new();
        for thing in indexed.list::<Thing>() {
            scan.extend(keys(&thing).into_iter().map(|key| entry(key, &thing)));
        }
        scan.sort();
        scan.dedup();
        let all: Vec<_> = index.all().iter().map(|(key, thing)| entry(key, &thing)).collect();
        let with_b = scan.iter().filter(|(key, ..)| key.0 == "b").map(|(_, id, _)| *id).rev();
        let page = index.prefix("b".to_owned()).rev().take(usize::MAX);
        if all == scan && index.count() == scan.len() && with_b.eq(page.iter().map(Doc::id)) {
            return Ok(());
        }
        Err(format!("the index has {all:?}, and a scan finds {scan:?}"))
    }
}

#[test]
fn index_equals_scan() {
    let mut runner = TestRunner::deterministic();
    for _ in 0..100 {
        let schedule = sim::schedule::<Indexed>().new_tree(&mut runner).unwrap().current();
        sim::run(&schedule).unwrap_or_else(|failure| panic!("{failure}\n{schedule:#?}"));
        assert!(!INDEXES.take().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn index_shows_what_a_token_waited_for() {
    let ((one, writer), (other, reader)) = (start(), start());
    let wires = Wires::connect(&writer, &reader).await;
    // Watches learn of a change one after the other, and later than readers do.
    let watches: Vec<_> = (0..500).map(|_| reader.watch(&[])).collect();
    let (here, there) = (by_name(&writer), by_name(&reader));
    for count in 1..=200 {
        let written = writer.put(id(count % 7), Author::Server(writer.me()), move |thing| {
            set(thing, "a", count);
            Ok(())
        });
        let token = written.await.unwrap().token();
        assert_eq!(here.rev().first().unwrap().count, count);
        // Half of the waits begin at the moment at which the change becomes readable.
        while count % 2 == 0 && reader.get(id(count % 7)).is_none_or(|thing| thing.count < count) {
            tokio::task::yield_now().await;
        }
        reader.wait_for(&token, Duration::from_secs(60)).await.unwrap();
        assert_eq!(there.rev().first().unwrap().count, count);
    }
    drop(watches);
    wires.cut().await;
    tokio::join!(one.stop(), other.stop());
}

#[test]
fn failed_commit_leaves_no_entry() {
    let mut sim = Simulation::new(1, 1, Op::schema(), Network::default()).unwrap();
    let index = by_name(&sim.replica(0).unwrap());
    let mut perform = |fault: Option<Fault>, action| {
        fault.into_iter().for_each(|fault| sim.fail_next_commit(0, fault));
        let request = sim.ask(0, action);
        sim.run(Duration::from_secs(5)).unwrap();
        assert_eq!(sim.outcome(request) == Outcome::Done, fault.is_none());
        index.all().iter().map(|((name, _), _)| name).collect::<Vec<_>>()
    };
    let name = |n, name: &'static str| {
        Action::put(id(n), move |thing| {
            set(thing, name, 0);
            Ok(())
        })
    };
    assert_eq!(perform(None, name(1, "kept")), ["kept"]);
    assert_eq!(perform(Some(Fault::Fails), name(2, "new")), ["kept"]);
    assert_eq!(perform(Some(Fault::Fails), name(1, "renamed")), ["kept"]);
    assert_eq!(perform(Some(Fault::Fails), Action::delete(id(1))), ["kept"]);
    // This commit reports an error, but its data is on the disk, so readers see it.
    assert_eq!(perform(Some(Fault::InDoubt), name(1, "stored")), ["stored"]);
    assert!(perform(None, Action::delete(id(1))).is_empty());
}

#[tokio::test]
async fn key_changes_between_two_pages() {
    let (service, replica) = start();
    let index = by_name(&replica);
    for (n, name) in (1..).zip(["b", "c", "d", "d", "e", "f", "g"]) {
        write(&replica, n, name, 0).await;
    }
    let first = index.take(3);
    assert_eq!(numbers(&first), [1, 2, 3]);

    // The cursor's own document moves forwards, another one backwards, and a third is deleted.
    write(&replica, 3, "z", 0).await;
    write(&replica, 5, "a", 0).await;
    replica.delete(id(1), Author::Server(replica.me())).await.unwrap();
    let second = index.after(first.next.clone()).take(3);
    assert_eq!(numbers(&second), [4, 6, 7]);
    let last = index.after(second.next).take(1);
    assert_eq!((numbers(&last), last.next), (vec![3], None));
    assert_eq!(numbers(&index.rev().after(first.next).take(9)), [2, 5]);
    service.stop().await;
}

#[tokio::test]
async fn ranges_offsets_and_counts_select_the_right_entries() {
    let (service, replica) = start();
    let index = replica.index(|thing: &Doc<Thing>| (thing.name == "in").then_some(thing.count));
    for n in 0..300 {
        write(&replica, n, if n == 11 { "out" } else { "in" }, n).await;
    }
    assert_eq!(numbers(&index.range(9..13).take(9)), [9, 10, 12]);
    assert_eq!(numbers(&index.range(9..=13).rev().skip(1).take(2)), [12, 10]);
    assert_eq!(numbers(&index.range(..5).range(3..).take(9)), [3, 4]);
    assert_eq!(numbers(&index.key(7).take(9)), [7]);
    let (start, end) = (9, 3);
    assert_eq!(index.range(start..end).count(), 0);
    assert_eq!((index.count(), index.range(100..).skip(50).count()), (299, 150));
    assert_eq!((index.all().skip(usize::MAX).count(), index.take(0).len()), (0, 0));
    assert!(index.range(20..).rev().skip(2).iter().map(|(key, _)| key).eq((20..298).rev()));
    service.stop().await;
}

#[tokio::test]
async fn the_closure_runs_once_for_each_change_and_may_panic() {
    let (service, replica) = start();
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let index = replica.index(move |thing: &Doc<Thing>| {
        counted.fetch_add(1, Relaxed);
        assert_ne!(thing.name, "poison");
        [thing.count]
    });
    for n in 0..5 {
        write(&replica, n, "a", n).await;
    }
    assert_eq!(calls.load(Relaxed), 0);
    assert_eq!((index.count(), index.count(), calls.load(Relaxed)), (5, 5, 5));
    write(&replica, 0, "a", 9).await;
    assert_eq!((numbers(&index.take(9)), calls.load(Relaxed)), (vec![1, 2, 3, 4, 0], 6));

    write(&replica, 1, "poison", 1).await;
    write(&replica, 2, "a", 10).await;
    assert!(catch_unwind(AssertUnwindSafe(|| index.count())).is_err());
    write(&replica, 1, "a", 1).await;
    assert_eq!(numbers(&index.take(9)), [1, 3, 4, 0, 2]);
    service.stop().await;
}

#[tokio::test]
async fn an_index_that_is_far_behind_frees_its_entries() {
    const THINGS: u64 = 1_100;
    let (service, replica) = start();
    let key = Arc::new(());
    let shared = Arc::clone(&key);
    let index = replica.index(move |thing: &Doc<Thing>| [(thing.count, Arc::clone(&shared))]);
    write(&replica, 0, "a", THINGS).await;
    assert_eq!(index.count(), 1);
    assert!(Arc::strong_count(&key) > 2);
    for n in 1..THINGS {
        write(&replica, n, "a", n).await;
    }
    until("the entries to be dropped", || Arc::strong_count(&key) == 2).await;
    assert_eq!(numbers(&index.rev().take(2)), [0, u128::from(THINGS - 1)]);
    service.stop().await;
}
