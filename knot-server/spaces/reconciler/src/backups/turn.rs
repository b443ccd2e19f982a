//! Limits how many jobs run at the same time, so that a job waits only for others of its kind and size.
//!
//! A job begins in the [`Lane`] of its kind, because nobody knows its size yet. Once it has found many changes, it moves
//! to the lane of that size. If that lane is full, the job ends, and begins again there. So a job that waits holds
//! nothing.
//!
//! A user gets another place in a lane only while more are free than the user has. So one user gets half of a lane, and
//! two users never get all of it.

use std::{num::NonZero, sync::Arc, thread};

use knot_core::{id::Id, model::User};
use parking_lot::Mutex;

/// The range for the number of active spaces of one user that are checked at the same time.
const MIN_SLOTS: usize = 3;
const MAX_SLOTS: usize = 6;
/// The number of cores for each of these checks.
const CORES_PER_SLOT: usize = 4;
/// The lanes of sizes from the largest down, each with its minimum in bytes.
const SIZES: [(Lane, u64); 3] =
    [(Lane::Huge, 32 << 20), (Lane::Large, 4 << 20), (Lane::Medium, 256 << 10)];

/// A kind or a size of jobs. A job only ever moves to a later lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Jobs that follow from documents and records.
    Planned,
    /// The same if they run a template's commands, which can take an hour.
    Commands,
    /// Checks of active spaces, and first checks.
    Active,
    /// Checks of idle spaces.
    Background,
    Medium,
    Large,
    /// Each of these jobs has several packs in memory.
    Huge,
}

/// The places of a server's jobs. Clones share them.
#[derive(Clone)]
pub(super) struct Places {
    /// How many active spaces of one user are checked at the same time.
    pub(super) slots: usize,
    taken: Arc<Mutex<Vec<Place>>>,
}

type Place = (Lane, Id<User>);

/// The place of one running job, until it is dropped.
pub(super) struct Turn {
    places: Places,
    owner: Id<User>,
    lane: Mutex<Lane>,
    refused: Mutex<Option<Lane>>,
}

impl Default for Places {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        Self { slots: (cores / CORES_PER_SLOT).clamp(MIN_SLOTS, MAX_SLOTS), taken: Arc::default() }
    }
}

impl Places {
    pub(super) fn has_room(&self, lane: Lane, owner: Id<User>) -> bool {
        self.fits(&self.taken.lock(), (lane, owner))
    }

    /// Returns `None` if the lane has no room for a job of this user.
    pub(super) fn take(&self, lane: Lane, owner: Id<User>) -> Option<Turn> {
        self.occupy((lane, owner)).then(|| Turn {
            places: self.clone(),
            owner,
            lane: Mutex::new(lane),
            refused: Mutex::new(None),
        })
    }

    fn fits(&self, taken: &[Place], (lane, owner): Place) -> bool {
        let capacity: usize = match lane {
            Lane::Active => 2 * self.slots,
            Lane::Medium => 6,
            Lane::Planned | Lane::Commands | Lane::Large | Lane::Huge => 4,
            Lane::Background => 2,
        };
        let all = taken.iter().filter(|(other, _)| *other == lane).count();
        let own = taken.iter().filter(|other| **other == (lane, owner)).count();
        own < capacity.saturating_sub(all)
    }

    fn occupy(&self, place: Place) -> bool {
        let mut taken = self.taken.lock();
        let fits = self.fits(&taken, place);
        taken.extend(fits.then_some(place));
        fits
    }

    fn vacate(&self, place: Place) {
        let mut taken = self.taken.lock();
        if let Some(index) = taken.iter().position(|other| *other == place) {
            taken.swap_remove(index);
        }
    }
}

impl Turn {
    /// Notes that the job is about to send at least `bytes` of changed files. Returns `false` if no place for a job of
    /// that size is free. The job must then end at once, without a snapshot and without a failure.
    pub(super) fn admit(&self, bytes: u64) -> bool {
        let mut lane = self.lane.lock();
        let size = SIZES.into_iter().find(|(_, min)| bytes >= *min).map(|(size, _)| size);
        let Some(size) = size.filter(|size| *size > *lane) else { return true };
        if !self.places.occupy((size, self.owner)) {
            *self.refused.lock() = Some(size);
            return false;
        }
        self.places.vacate((std::mem::replace(&mut *lane, size), self.owner));
        true
    }

    /// Returns the lane that had no room for the job.
    pub(super) fn refused(&self) -> Option<Lane> {
        *self.refused.lock()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.places.vacate((*self.lane.get_mut(), self.owner));
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn user(n: u128) -> Id<User> {
        Id::from_uuid(Uuid::from_u128(n))
    }

    #[test]
    fn two_users_never_get_a_whole_lane() {
        let places = Places::default();
        let take_all = |n| Vec::from_iter(std::iter::from_fn(|| places.take(Lane::Huge, user(n))));
        let [mut first, second, third, fourth] = [1, 2, 3, 4].map(take_all);
        assert_eq!([first.len(), second.len(), third.len(), fourth.len()], [2, 1, 1, 0]);
        first.pop();
        assert_eq!([1, 4].map(|n| places.has_room(Lane::Huge, user(n))), [false, true]);
    }

    #[test]
    fn large_jobs_leave_their_places_to_smaller_ones() {
        let places = Places::default();
        let begin = |bytes| {
            let turn = places.take(Lane::Planned, user(1)).unwrap();
            (turn.admit(bytes), turn)
        };
        let running = [1 << 30, 1 << 30, 30 << 20, 30 << 20, 1 << 20, 6].map(begin);
        assert!(running.iter().all(|(is_admitted, _)| *is_admitted));
        assert!(running[0].1.admit(30 << 20), "a job keeps the place for its largest amount");

        let (is_admitted, third) = begin(1 << 30);
        assert_eq!((is_admitted, third.refused()), (false, Some(Lane::Huge)));
        drop((running, third));
        assert!(places.taken.lock().is_empty());
    }
}
