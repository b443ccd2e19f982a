//! Tells which spaces are backed up, where their copies are, and which backups are due.

mod archives;
pub mod backlog;
pub mod coverage;
pub mod currency;
pub mod due;
pub mod incomplete;
pub mod inheritance;
mod last;
pub mod members;
mod retries;
#[cfg(test)]
mod samples;
mod second_copy;
mod shortage;
mod standing;
mod troubles;

pub(crate) use self::last::{has_broken_move, of_broken_move};
pub use self::{
    archives::{archives_kept_on, awaited_homes, only_holders, sets_kept_on},
    coverage::{Coverage, NotCovered},
    last::last_backup,
    members::{has_other_keeper, is_single, may_keep, set_draining, set_retiring},
    retries::Retries,
    second_copy::{SecondCopy, Unkept, kept_on, own_copy, second_copy},
    shortage::shortage,
    standing::{Shortfall, Standing, standing},
    troubles::{Trouble, troubles},
};
