//! After any schedule of edits and faults, all replicas are equal, and no acknowledged edit is
//! lost.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

/// Default number of schedules. The slow tier plays more, and `.ci/release` a million.
const CASES: u64 = 50;

use std::time::Duration;

use crate::{
    mixed::Mixed,
    thing::{LONG_EVERY, ListOp, Op, Thing},
    undone::Undone,
};
use knot_core::{
    entity,
    id::Id,
    replica::Replica,
    schema::Schema,
    sim::{self, Action, Network, Operation, Outcome, Search, Simulation, Test},
};
use proptest::prelude::*;

fn run(search: Search) {
    let search = search.known(include_str!("../seeds.txt")).from_environment();
    println!("{:?}", search.run::<Op>(|_| ()).unwrap());
}

#[test]
fn any_schedule_converges_and_keeps_acknowledged_edits() {
    run(Search::new(CASES));
}

#[test]
fn any_schedule_of_a_few_steps_converges() {
    run(Search::new(CASES).long_every(LONG_EVERY));
}

#[test]
fn any_schedule_of_mixed_operations_converges() {
    for long_every in [1, LONG_EVERY] {
        let search = |cases, seeds| Search::new(cases).long_every(long_every).known(seeds);
        search(0, include_str!("../mixed-seeds.txt")).run::<Mixed>(|_| ()).unwrap();
        let search = search(CASES / 3, include_str!("../undone-seeds.txt"));
        search.from_environment().run::<Undone>(|_| ()).unwrap();
    }
}

#[test]
fn schedules_are_deterministic() {
    use proptest::{strategy::ValueTree as _, test_runner::TestRunner};
    let mut runner = TestRunner::deterministic();
    for _ in 0..20 {
        let schedule = sim::schedule::<Op>().new_tree(&mut runner).unwrap().current();
        assert_eq!(sim::run(&schedule), sim::run(&schedule));
    }
}

/// Operations with a wrong invariant: it claims that "b" is never written after "a".
#[derive(Clone, Debug)]
enum Broken {
    Name(String),
    Other(u8),
}

fn broken() -> Id<Thing> {
    Id::from_natural_key(&[b"broken"])
}

impl Operation for Broken {
    fn schema() -> Schema {
        Schema::new().with::<Thing>()
    }

    fn strategy() -> BoxedStrategy<Self> {
        prop_oneof!["[ab]".prop_map(Self::Name), any::<u8>().prop_map(Self::Other)].boxed()
    }

    fn action(&self) -> Action {
        let this = self.clone();
        Action::put(broken(), move |thing| {
            match this {
                Self::Name(name) if name == "b" && thing.name == "a" => {
                    thing.set(Thing::on, true);
                    thing.set(Thing::name, name);
                }
                Self::Name(name) => thing.set(Thing::name, name),
                Self::Other(n) => thing.put(Thing::notes, &n.to_string(), String::new()),
            }
            Ok(())
        })
    }

    fn check_always(replica: &Replica) -> Result<(), String> {
        match replica.get(broken()) {
            Some(thing) if thing.on => Err("b came after a".to_owned()),
            _ => Ok(()),
        }
    }
}

#[test]
fn failing_schedules_are_shrunk_and_reproducible_by_seed() {
    let failed = Search::new(100).threads(2).run::<Broken>(|_| ()).unwrap_err();
    assert!(failed.reason.contains("b came after a"), "{failed}");
    let again = Search::new(0).known(&failed.seed.to_string()).run::<Broken>(|_| ()).unwrap_err();
    assert_eq!((&again.reason, &again.schedule), (&failed.reason, &failed.schedule));
    let earlier = Search::new(failed.seed).run::<Broken>(|_| ());
    assert!(
        earlier.is_ok(),
        "the search must report the first failing seed, whichever thread is faster"
    );
    println!("{failed}");
    // Two edits on one server are enough to fail.
    let steps: Vec<_> = failed.schedule.lines().skip(1).collect();
    assert!(steps.len() <= 4, "{failed}");
    assert!(steps.iter().filter(|step| step.contains("Name")).count() <= 3, "{failed}");
}

#[test]
fn known_seeds_run_first_and_comments_are_ignored() {
    let search = Search::new(0).known("# what failed\n3 # lost edits\n\n 17\n");
    assert_eq!(search.run::<Op>(|_| ()).unwrap().schedules, 2);
    assert!(search.run::<Op>(|_| ()).unwrap().took > Duration::ZERO);
}

entity! { struct Shop("shop") { stock: Counter } }

/// Returns a test whose invariant would need agreement.
fn oversold() -> Test {
    let shop = |change: fn(&mut Shop)| move || Action::upsert("corner", change);
    Test::new()
        .with::<Shop>()
        .operation("deliver", shop(|shop| shop.stock += 1))
        .operation("sell", shop(|shop| shop.stock -= i64::from(shop.stock > 0)))
        .operations("close", ["corner", "market"], Action::delete_key::<Shop>)
        .finally("no overselling", |db| db.list::<Shop>().iter().all(|shop| shop.stock >= 0))
}

#[test]
fn a_failure_reads_as_a_story_and_its_seed_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let seeds = directory.path().join("seeds.txt");
    let search = |cases| Search::new(cases).long_every(10).keep(&seeds);
    let failed = oversold().search(&search(2_000)).unwrap_err();
    println!("{failed}");
    let story: Vec<_> = failed.schedule.lines().collect();
    let count = |words| story.iter().filter(|line| line.ends_with(words)).count();
    assert!(story.len() <= 7 && story[0].contains("servers start"), "{failed}");
    assert_eq!((count(": deliver"), count(": sell")), (1, 2), "{failed}");
    assert!(failed.reason.contains("\"no overselling\" does not hold"), "{failed}");
    assert!(failed.reason.contains("stock: -1"), "{failed}");

    let again = oversold().search(&search(0)).unwrap_err();
    assert_eq!(again.to_string(), failed.to_string());
    let kept = std::fs::read_to_string(&seeds).unwrap();
    assert!(
        kept.starts_with(&format!("{} # ", failed.seed)) && kept.lines().count() == 1,
        "{kept}"
    );
}

#[test]
fn a_search_can_continue_after_failures() {
    let search = Search::new(500).long_every(1_000).seeds(1..500);
    let (_, failed) = search.failures::<Broken>(3, |_| ());
    assert!(failed.len() == 3 && failed.is_sorted_by(|one, next| one.seed < next.seed));
}

#[test]
fn a_test_without_operations_fails() {
    assert!(Test::new().with::<Shop>().run(1).unwrap_err().reason.contains("cannot run"));
}

#[test]
fn a_batch_is_one_action() {
    let mut sim = Simulation::new(1, 2, Schema::new().with::<Shop>(), Network::default()).unwrap();
    let add = |key: &str, n: i64| Action::upsert(key, move |shop: &mut Shop| shop.stock += n);
    let missing = Action::delete(Id::<Shop>::from_natural_key(&[b"missing"]));
    let moved = sim.ask(0, Action::batch([add("a", 5), add("a", -2), add("b", 2)]));
    let refused = sim.ask(0, Action::batch([add("a", 100), missing]));
    sim.settle().unwrap();
    assert!(
        sim.outcome(moved) == Outcome::Done && matches!(sim.outcome(refused), Outcome::Failed(_))
    );
    let shops = sim.replica(1).unwrap().all::<Shop>();
    assert_eq!(["a", "b"].map(|key| shops.get(key).unwrap().stock), [3, 2]);
}

/// Servers that all merge by these declarations become equal, but show other values than `Thing`.
mod wrong {
    knot_core::entity! { pub(super) struct NoRules("thing") { name: Field<String> } }
    knot_core::entity! { pub(super) struct Largest("thing") { name: Field<String> [LargestWins] } }
}

#[test]
fn the_oracle_rejects_equal_replicas_that_merge_by_another_rule() {
    let (a, b) = (|| "a".to_owned(), || "b".to_owned());
    let [no_rules, largest] =
        [Schema::new().with::<wrong::NoRules>(), Schema::new().with::<wrong::Largest>()];
    let steps = |op| Op::Steps(0, op);
    let cases = [
        ("name", &largest, [Op::Name(0, a()), Op::Name(0, b())]),
        ("labels/a", &no_rules, [Op::Unlabel(0, a()), Op::Label(0, a(), b())]),
        ("count", &no_rules, [Op::Count(0, 3), Op::Count(0, 2)]),
        ("steps", &no_rules, [steps(ListOp::Remove(0)), steps(ListOp::Move(0, 2))]),
    ];
    for (key, schema, edits) in cases {
        let run = |schema: &Schema| {
            let mut sim = Simulation::new(1, 2, Op::schema(), Network::default())?;
            sim.ask(0, Op::Batch(vec![Op::Label(0, a(), a()), steps(ListOp::Sort)]).action());
            sim.settle()?;
            sim.partition(&[]);
            for (at, edit) in edits.iter().enumerate() {
                sim.upgrade(at, schema.clone())?;
                sim.ask(at, edit.action());
            }
            sim.run(Duration::from_millis(100))?;
            sim.settle()
        };
        run(&Op::schema()).unwrap();
        let failure = run(schema).unwrap_err().to_string();
        let objection = failure.split(", but the view").next().unwrap();
        assert!(objection.contains(key) && objection != failure, "{failure}");
    }
}
