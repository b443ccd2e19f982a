//! knot-core as a program that embeds it sees it.

mod backups;
mod batches;
mod completeness;
mod declarations;
mod edits;
mod erasure;
mod faults;
pub(crate) mod fixture;
mod health;
mod interchange;
mod joins;
mod keys;
mod live;
mod machines;
mod nodes;
mod programs;
mod queue;
pub(crate) mod relay;
mod seeds;
pub(crate) mod slow_link;
mod together;
mod undoing;
mod versions;
mod waits;
