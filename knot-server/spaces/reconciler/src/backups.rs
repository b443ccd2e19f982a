//! Backups of the files of spaces: when they change, by the template's schedule, on request, after
//! a stop, before they are removed, and when they are archived.
//!
//! `due` derives each space's next job from documents and records, so a restart loses none. The
//! `scheduler` runs a few jobs at a time, and adds checks for changed files at each space's `pace`.

mod archives;
mod commands;
mod coverage;
mod due;
mod job;
mod left_behind;
mod listing;
mod pace;
mod record;
mod retention;
mod scheduler;
mod source;
mod troubles;

pub(crate) use self::{
    archives::queue_archives,
    retention::maintain,
    scheduler::{delays_removal, schedule},
};
pub use self::{
    coverage::{Coverage, NotCovered},
    troubles::{Trouble, troubles},
};
