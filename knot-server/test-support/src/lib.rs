//! Code shared by the tests of several crates: clusters of real servers, waiting with a limit, reserved ports,
//! terminals, container engines, and stand-ins for what cannot run here.

#![allow(
    missing_docs,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

pub mod balancer;
pub mod budget;
pub mod cluster;
pub mod commands;
pub mod daemon;
pub mod debian;
pub mod dev;
pub mod engine;
pub mod files;
pub mod forge;
mod http;
pub mod images;
pub mod internet;
pub mod leftovers;
pub mod logs;
pub mod namespaces;
pub mod nomad;
pub mod object_stores;
pub mod office;
pub mod passkey;
pub mod podman;
pub mod ports;
pub mod programs;
pub mod registry;
pub mod screen;
pub mod terminal_user;
pub mod tools;
pub mod user;
pub mod wait;
