//! Backups of cluster data, written by real replicas to a store that fails in many ways.

#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test fails by panicking")]

mod attacks;
mod faulty_store;
mod fixture;
mod schedules;
