//! Undoes mistakes: one change (`fields`), one deletion (`undelete`), or everything since a time
//! (`rewind`).
//!
//! Each of these writes new changes, which reach other servers and merge like any edit. Only `erase` removes a
//! history, and so ends the chance to undo a deletion.

pub mod bin;
mod erase;
mod fields;
mod files;
mod grants;
mod kinds;
mod references;
mod report;
mod rewind;
pub(crate) mod table;
mod undelete;

pub use erase::erase_user;
pub use fields::{Extent, writes};
pub use references::Successors;
pub use report::{Outcome, Rewound};
pub use rewind::{RewindOptions, rewind};
