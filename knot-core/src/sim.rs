//! A virtual clock, network and disk for convergence tests.
//!
//! A [`Simulation`] runs the same replicas as real servers, without sockets, disks or tasks. It
//! partitions and delays links, kills servers, restores old backups and makes commits fail. At the
//! end, an oracle that knows nothing about merging checks that all replicas are equal, that no
//! acknowledged edit was lost, and that counters and lists have the right sums and orders. Everything
//! follows from a seed, so you can replay a failure.
//!
//! [`quic`] is the second tier: complete servers with real QUIC between them, and tasks in any order. Neither
//! tier runs [`Node`](crate::node::Node) with its directory, or commits on the caller's thread.
//!
//! To test your own document types and invariants, declare a [`Test`]. For operations that proptest
//! generates and shrinks, implement [`Operation`].

mod action;
mod closures;
mod disk;
mod fresh_replica;
mod indexes;
mod invariants;
mod live;
mod network;
mod observer;
mod operation;
mod oracle;
pub mod quic;
mod schedule;
mod search;
mod short;
mod simulation;
mod story;
mod tally;
mod workload;

use std::{fmt, time::Duration};

pub use action::Action;
pub use closures::Test;
pub use disk::Fault;
pub use indexes::Indexed;
pub use network::{Delivery, Network, Traffic};
pub use operation::Operation;
pub use schedule::{Report, Schedule, Step, run, schedule};
pub use search::{Counterexample, Search, check};
pub use simulation::{Backup, Outcome, RequestId, Simulation};
pub use tally::{Attempts, SearchStats, Tally};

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
