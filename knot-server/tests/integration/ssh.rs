//! Tests of SSH: OpenSSH's own client against real servers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

pub(crate) mod client;
mod commands;
mod failover;
mod files;
pub(crate) mod forwards;
mod host_key;
mod knot_ssh;
mod multiplexing;
mod security_key_agent;
mod security_keys;
mod sharing;
mod sign_in;
mod space_end;
mod terminal;
mod users;
mod ways;
