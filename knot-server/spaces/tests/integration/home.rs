//! Tests of the reconciler: a home in this process runs spaces with the real agent on the local
//! platform.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

mod fixture;
mod host_policy;
mod lifecycle;
mod newer_version;
mod parameters;
mod retention;
mod schedule;
mod stale_database;
mod volumes;
