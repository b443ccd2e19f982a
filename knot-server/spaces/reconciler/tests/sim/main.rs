//! Three real homes in one process, on a virtual network and a virtual clock.
//!
//! The reconcilers, replicas, keepers and QUIC are real, and so is the agent's code for links and files. The `engine` is
//! in memory, and its volumes are directories. A test drives a `world`: it acts as a `user`, ends servers, and injects
//! `faults`. The `oracle` judges each start and each removal of a volume. A failure prints the `story`.
//!
//! With `KNOT_SIM_LOG=debug` or another level, a failure also prints the log of the servers.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod agent;
mod clock;
mod disks;
mod engine;
mod faults;
mod harm;
mod home;
mod link;
mod oracle;
mod story;
mod user;
mod world;

mod archives;
mod clones;
mod conformance;
mod damage;
mod interruptions;
mod keepers;
mod lifecycle;
mod lives;
mod moments;
mod moves;
mod power_cuts;
mod restored;
mod shares;
mod spaces;
mod store;
mod transfers;
mod turns;
mod volumes;
