//! End-to-end tests: real server processes with QUIC and SQLite, the real `knot` client, a real
//! browser, and real containers if an engine responds.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "allowed in tests, but clippy does not recognise helper functions as such"
)]

mod bad_input;
pub(crate) mod browser;
mod config_check;
mod description;
mod dev;
mod files;
mod hardening;
mod https;
mod life;
mod nodes;
mod ports;
mod relayed;
mod set_up;
mod stopped;
mod terminal;
mod values;
