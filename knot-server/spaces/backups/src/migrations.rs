//! Reads the snapshots that earlier releases have recorded. Backups never change, so these readers stay.

pub(crate) mod gaps;
pub mod owners;
