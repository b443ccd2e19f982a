//! Failure schedules: named sequences of events that break systems like this one.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

mod apart;
mod changes;
mod counters;
mod deletion;
mod fixture;
mod layers;
mod lists;
mod text;
mod traffic;
