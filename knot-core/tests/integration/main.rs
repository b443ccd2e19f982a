//! All integration tests of knot-core, in one program.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod backpressure;
mod batches;
mod cluster;
mod convergence;
mod corpus;
mod damage;
mod durable;
mod examples;
mod fleet;
mod gossip;
mod indexes;
mod library;
mod lines;
mod links;
mod membership;
mod mirror;
mod mixed;
mod observers;
mod own_thread;
mod pauses;
mod processes;
mod quic;
mod reconciliation;
#[path = "../../../knot-server/tests/baseline/examples.rs"]
mod released_examples;
mod replica;
mod schedules;
mod thing;
mod undelete;
mod undone;
mod watches;
mod wires;
