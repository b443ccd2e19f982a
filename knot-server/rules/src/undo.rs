//! Undoes mistakes: one change (`fields`), one deletion (`undelete`), or everything since a time
//! (`rewind`).
//!
//! Nothing is removed from a history. Each of these writes new changes, which reach other servers and
//! merge like any edit.

pub mod bin;
mod fields;
mod files;
mod kinds;
mod references;
mod report;
mod rewind;
pub(crate) mod table;
mod undelete;

pub use fields::{Extent, writes};
pub use references::Successors;
pub use report::{Outcome, Rewound};
pub use rewind::{RewindOptions, rewind};
