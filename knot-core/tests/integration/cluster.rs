//! Complete servers in one process, with real QUIC on loopback and real SQLite: links, membership,
//! keys and secrets. Many of these tests are failure schedules, and have their names.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "allowed in tests, but clippy does not recognise helper functions as such"
)]

mod agents;
mod clone;
pub(crate) mod fixture;
mod joining;
mod keys;
mod links;
mod outdated;
mod removal;
mod secrets;
mod strangers;
