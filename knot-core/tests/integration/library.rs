//! knot-core as a program that embeds it sees it.

mod batches;
mod declarations;
mod edits;
mod faults;
pub(crate) mod fixture;
mod joins;
mod keys;
mod nodes;
mod programs;
pub(crate) mod relay;
