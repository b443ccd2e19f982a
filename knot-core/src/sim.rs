//! A virtual clock, network and disk for convergence tests.
//!
//! A [`Simulation`] runs the same replicas as real servers, without sockets, disks or tasks. It
//! partitions and delays links, kills servers, restores old backups and makes commits fail. At the
//! end, an oracle that knows nothing about merging checks that all replicas are equal and that no
//! acknowledged edit was lost. Everything follows from a seed, so you can replay a failure.
//!
//! [`quic`] is the second tier: complete servers with real QUIC between them.
//!
//! To test your own document types, declare [`Operation`]s on them:
//!
//! ```
//! use knot_core::{entity, id::Id, schema::Schema, sim};
//! use proptest::prelude::*;
//!
//! entity! {
//!     /// A task.
//!     pub struct Task("task", 1) {
//!         /// The task in one line.
//!         title: Field<String>,
//!     }
//! }
//!
//! #[derive(Clone, Debug)]
//! struct Rename(String);
//!
//! impl sim::Operation for Rename {
//!     fn schema() -> Schema {
//!         Schema::new().with::<Task>()
//!     }
//!     fn strategy() -> BoxedStrategy<Self> {
//!         "[a-c]".prop_map(Rename).boxed()
//!     }
//!     fn action(&self) -> sim::Action {
//!         let title = self.0.clone();
//!         let the_task: Id<Task> = Id::from_natural_key(&[b"the task"]);
//!         sim::Action::put(the_task, move |task| {
//!             task.set(Task::title, title);
//!             Ok(())
//!         })
//!     }
//! }
//!
//! sim::check::<Rename>(3).unwrap();
//! ```

mod action;
mod disk;
mod fresh_replica;
mod invariants;
mod network;
mod oracle;
pub mod quic;
mod schedule;
mod search;
mod simulation;

use std::{fmt, time::Duration};

#[doc(hidden)]
pub use crate::compat::sim::*;
pub use action::{Action, Operation};
pub use disk::Fault;
pub use network::{Delivery, Network, Traffic};
pub use schedule::{Report, Schedule, Step, run, schedule};
pub use search::{Counterexample, Search, SearchStats, check};
pub use simulation::{Backup, Outcome, RequestId, Simulation};

/// A violation of something that must always hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Failure {
    message: String,
    at: Option<Duration>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.at {
            Some(at) => write!(f, "after {at:?}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl Failure {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), at: None }
    }

    fn at(mut self, at: Duration) -> Self {
        self.at.get_or_insert(at);
        self
    }
}
