//! Backups of the files of spaces: when they change, by the template's schedule, on request, after
//! a stop, before they are removed, and when they are archived.
//!
//! `due` derives each space's next job from documents and records, so a restart loses none. The
//! `scheduler` runs a few jobs at a time, and adds checks for changed files at each space's `pace`.
//!
//! Without a store, backups go to a keeper. `healing` records the `choice` of one, the `audit` finds what it has
//! lost, and `trimming` limits its `history`.

mod archives;
mod audit;
mod check;
mod choice;
mod commands;
mod coverage;
mod currency;
mod due;
mod healing;
mod history;
mod job;
mod left_behind;
mod listing;
mod members;
mod pace;
mod pruning;
mod pulse;
mod record;
mod retention;
#[cfg(test)]
mod samples;
mod scheduler;
mod second_copy;
mod source;
mod trimming;
mod troubles;
mod upkeep;

pub(crate) use self::{
    archives::queue_archives,
    scheduler::{delays_removal, schedule},
    upkeep::maintain,
};
pub use self::{
    coverage::{Coverage, NotCovered},
    members::{has_other_keeper, may_keep, set_draining},
    second_copy::{SecondCopy, Unkept, kept_on, second_copy},
    troubles::{Trouble, troubles},
    upkeep::request_audit,
};
