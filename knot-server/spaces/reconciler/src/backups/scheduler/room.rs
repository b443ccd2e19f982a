//! Limits how many jobs run at the same time.
//!
//! Each lane has its own limit, so long backups and idle spaces never hold up active ones. A user can make jobs slow,
//! and therefore never gets all of a lane.
//!
//! In addition to its checks, a server runs four backups at a time, and at most two for one user.

use std::{num::NonZero, thread};

/// The range for the number of active spaces of one user that are checked at the same time.
const MIN_SLOTS: usize = 2;
const MAX_SLOTS: usize = 6;
/// The number of cores for each of these checks.
const CORES_PER_SLOT: usize = 4;

/// A kind of job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Jobs that follow from documents and records.
    Planned,
    /// Checks of active spaces.
    Active,
    /// Checks of idle spaces, and first checks, which may copy all files.
    Background,
}

/// Returns how many checks of active spaces this machine should run at the same time.
pub(super) fn slots() -> usize {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    (cores / CORES_PER_SLOT).clamp(MIN_SLOTS, MAX_SLOTS)
}

impl Lane {
    /// Returns whether a job may start next to `all` jobs of the lane. `own` of them belong to its user.
    pub(super) fn has_room(self, slots: usize, all: usize, own: usize) -> bool {
        let (max_all, max_own) = match self {
            Self::Planned => (4, 2),
            Self::Active => (slots + 1, slots),
            Self::Background => (2, 1),
        };
        all < max_all && own < max_own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_gets_all_slots_but_never_a_whole_lane() {
        for (lane, most) in [(Lane::Planned, 2), (Lane::Active, 3), (Lane::Background, 1)] {
            assert!(lane.has_room(3, most - 1, most - 1));
            assert!(!lane.has_room(3, most, most));
            assert!(lane.has_room(3, most, 0));
            assert!(!lane.has_room(3, 4, 0));
        }
    }
}
