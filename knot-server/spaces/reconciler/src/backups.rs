//! Backups of the files of spaces: when they change, by the template's schedule, on request, after
//! a stop and after later `edits`, before they are removed, and when they are archived.
//!
//! [`due`](knot_facts::backups::due) derives each space's next job from documents and records, so a restart loses none.
//! The `scheduler` gives each job its `turn`, and adds checks for changed files at each space's `pace`.
//!
//! Without a store, backups go to a keeper. `healing` records the `choice` of one, the `audit` finds what it has
//! lost, and `trimming` limits its history. Spaces share its `room`.
//!
//! The files of a deleted space go only after `read_back` has read their last backup.

mod archives;
mod audit;
mod check;
mod choice;
mod commands;
mod edits;
mod healing;
mod job;
mod left_behind;
mod listing;
mod pace;
mod pruning;
mod pulse;
mod read_back;
mod reading;
mod record;
mod retention;
mod room;
#[cfg(test)]
#[path = "../../facts/src/backups/samples.rs"]
mod samples;
mod scheduler;
mod source;
mod trimming;
mod turn;
mod upkeep;

pub(crate) use self::{
    archives::{close_earlier_sets, close_sets},
    edits::note_edit,
    read_back::read_back_now,
    record::inherit_failures,
    scheduler::{delays_removal, schedule},
    upkeep::maintain,
};
