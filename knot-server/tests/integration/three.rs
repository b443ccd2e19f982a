//! Tests of spaces on three real servers that are killed and partitioned.
//!
//! Peers reach each server through a forwarder, which the test can block. Containers are processes
//! of the `local` platform, and the test counts them itself.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "allowed in tests, but clippy does not recognise helper functions as such"
)]

mod access;
mod accounts;
mod acknowledgements;
mod creates;
mod day;
pub(crate) mod docker;
mod long_paths;
pub(crate) mod nomad;
mod random;
mod registry_images;
mod schedules;
mod second_run;
mod team;

use knot_test_support::cluster::TestCluster;

/// Starts a killed server as after a restore, where it reaches no peer.
pub(crate) fn run_restored(cluster: &mut TestCluster, n: usize) {
    (0..3).filter(|other| *other != n).for_each(|other| cluster.set_blocked(n, other, true));
    knot_facts::freshness::mark_restored(&cluster.servers[n].data).unwrap();
    cluster.run(n);
}
