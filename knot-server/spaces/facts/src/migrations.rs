//! Reads the records that earlier releases have written. Only its own server can replace a record, so these readers stay.

pub mod archives;
pub mod guests;
pub mod makers;
pub mod notices;
pub mod owners;
pub(crate) mod queues;
pub mod restores;
