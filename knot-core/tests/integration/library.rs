//! knot-core as a program that embeds it sees it.

mod backups;
mod batches;
mod completeness;
mod declarations;
mod edits;
mod erasure;
mod faults;
mod fields;
pub(crate) mod fixture;
mod health;
mod imports;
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
mod serde_items;
pub(crate) mod slow_link;
mod together;
mod undoing;
mod versions;
mod waits;
