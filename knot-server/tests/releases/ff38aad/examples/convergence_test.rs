//! A convergence test for your own document types: random schedules of edits, partitions, crashes
//! and restores on simulated servers, each reproducible by its seed. In the end, all replicas must
//! be equal, without losing an acknowledged edit.
//!
//! `cargo run -p knot-core --features sim --example convergence_test`

use std::{error::Error, time::Duration};

use knot_core::{
    entity,
    id::Id,
    schema::Schema,
    sim::{self, Action, Network, Operation, Outcome, Simulation},
};
use proptest::prelude::*;
use uuid::Uuid;

entity! {
    /// A shopping list.
    pub struct Shopping("shopping", 1) {
        /// Name of the shop.
        shop: Field<String>,
        /// Items to buy. An item that was struck off stays off, even if another user adds it
        /// concurrently.
        things: Set<String> [RemovalWins],
    }
}

/// Operations that users perform.
#[derive(Clone, Debug)]
enum Op {
    Go(u8, String),
    Add(u8, String),
    Strike(u8, String),
    Discard(u8),
}

fn id(n: u8) -> Id<Shopping> {
    Id::from_uuid(Uuid::from_u128(n.into()))
}

impl Operation for Op {
    fn schema() -> Schema {
        Schema::new().with::<Shopping>()
    }

    fn strategy() -> BoxedStrategy<Self> {
        // With few lists and few words, many operations conflict.
        let (list, word) = (|| 0_u8..3, || "[ab]");
        prop_oneof![
            4 => (list(), word()).prop_map(|(list, shop)| Self::Go(list, shop)),
            4 => (list(), word()).prop_map(|(list, thing)| Self::Add(list, thing)),
            4 => (list(), word()).prop_map(|(list, thing)| Self::Strike(list, thing)),
            1 => list().prop_map(Self::Discard),
        ]
        .boxed()
    }

    fn action(&self) -> Action {
        match self.clone() {
            Self::Go(list, shop) => Action::put(id(list), move |list| {
                list.set(Shopping::shop, shop);
                Ok(())
            }),
            Self::Add(list, thing) => Action::put(id(list), move |list| {
                list.insert(Shopping::things, &thing);
                Ok(())
            }),
            Self::Strike(list, thing) => Action::put(id(list), move |list| {
                list.remove(Shopping::things, &thing);
                Ok(())
            }),
            Self::Discard(list) => Action::delete(id(list)),
        }
    }
}

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    // Runs 30 random schedules. A schedule that fails is shrunk, and printed with the seed that
    // reproduces it.
    let stats = sim::check::<Op>(30)?;
    println!("{} schedules converged", stats.schedules);
    println!("the slowest one took {:?} after its last fault", stats.slowest);

    // One schedule, written by hand: an edit that two servers hold survives the loss of one of
    // them.
    let mut simulation = Simulation::new(1, 3, Op::schema(), Network::default())?;
    simulation.run(Duration::from_secs(1))?;
    let new_disk = simulation.backup(0).ok_or("server 0 is not running")?;
    let add = Op::Add(0, "bread".to_owned()).action();
    let request = simulation.ask_durable(0, add, 2, Duration::from_secs(5));
    while simulation.outcome(request) == Outcome::Waiting {
        simulation.run(Duration::from_millis(1))?;
    }
    println!("after {:?}: {:?}", simulation.now(), simulation.outcome(request));
    simulation.restore(0, new_disk)?;
    simulation.settle()?;
    let list =
        simulation.replica(0).and_then(|replica| replica.get(id(0))).ok_or("the list was lost")?;
    println!("with a new disk, server 0 reads: {:?}", list.things);
    Ok(())
}
