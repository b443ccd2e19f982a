//! Limits how many jobs run at the same time, so that a job waits only for others of its kind and size.
//!
//! A job begins in the [`Lane`] of its kind, because nobody knows its size yet. It moves on before it reads many bytes,
//! and before it sends many. So a small change to a large file waits for no large copy. If the next lane is full, the job
//! ends, and begins again there. So a job that waits holds nothing.
//!
//! Users share the [`places`] of each lane.

use std::{
    num::NonZero,
    sync::{Arc, Weak},
    thread,
};

use knot_backups::bucket::SizeClass;
use knot_core::{id::Id, model::User};
use parking_lot::Mutex;

use crate::{context::places, files::moment::BULK};

/// The range for the number of active spaces of one user that are checked at the same time.
const MIN_SLOTS: usize = 3;
const MAX_SLOTS: usize = 6;
/// The number of cores for each of these checks.
const CORES_PER_SLOT: usize = 4;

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
    /// Jobs that send [`SizeClass::Medium`].
    Medium,
    /// Jobs that send [`SizeClass::Large`].
    Large,
    /// Jobs that read at least [`BULK`], but send less than [`SizeClass::Huge`].
    Reading,
    /// Jobs that send more. Each has several packs in memory.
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
    this: Weak<Self>,
    places: Places,
    owner: Id<User>,
    lane: Mutex<Lane>,
    refused: Mutex<Option<Lane>>,
    /// The sum of the bytes that [`Turn::admit_further`] has got.
    read: Mutex<u64>,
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
    pub(super) fn take(&self, lane: Lane, owner: Id<User>) -> Option<Arc<Turn>> {
        self.occupy((lane, owner)).then(|| {
            Arc::new_cyclic(|this| Turn {
                this: Weak::clone(this),
                places: self.clone(),
                owner,
                lane: Mutex::new(lane),
                refused: Mutex::new(None),
                read: Mutex::new(0),
            })
        })
    }

    fn fits(&self, taken: &[Place], (lane, owner): Place) -> bool {
        let capacity: usize = match lane {
            Lane::Active => 2 * self.slots,
            Lane::Medium => 6,
            Lane::Planned | Lane::Commands | Lane::Large | Lane::Reading | Lane::Huge => 4,
            Lane::Background => 2,
        };
        let holders = taken.iter().filter(|(other, _)| *other == lane).map(|(_, user)| *user);
        places::claim(owner, holders, capacity).is_some()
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
    /// Notes that the job is about to read at least `bytes` of changed files. Returns `false` if no place for a job of
    /// that size is free. The job must then end at once, without a snapshot and without a failure.
    pub(super) fn admit(&self, bytes: u64) -> bool {
        bytes < BULK || self.advance(Lane::Reading)
    }

    /// Like [`Self::admit`], for a job that learns its size file by file. A refusal is final.
    pub(super) fn admit_further(&self, bytes: u64) -> bool {
        let mut read = self.read.lock();
        *read = read.saturating_add(bytes);
        self.refused().is_none() && self.admit(*read)
    }

    /// Returns a function like [`Self::admit`] for the bytes that the job sends. It does not hold the place.
    pub(super) fn admission(&self) -> impl Fn(SizeClass) -> bool + Send + Sync + use<> {
        let this = Weak::clone(&self.this);
        move |size| {
            let lane = match size {
                SizeClass::Small => return true,
                SizeClass::Medium => Lane::Medium,
                SizeClass::Large => Lane::Large,
                _ => Lane::Huge,
            };
            this.upgrade().is_some_and(|turn| turn.advance(lane))
        }
    }

    /// Moves to a lane, unless the job is in a later one. Returns `false` if the lane is full.
    fn advance(&self, next: Lane) -> bool {
        let mut lane = self.lane.lock();
        if next <= *lane {
            return true;
        }
        if !self.places.occupy((next, self.owner)) {
            *self.refused.lock() = Some(next);
            return false;
        }
        self.places.vacate((std::mem::replace(&mut *lane, next), self.owner));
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
    fn a_job_ends_at_the_file_that_makes_it_too_large_for_its_lane() {
        let places = Places::default();
        let others = [(); 2].map(|()| places.take(Lane::Reading, user(1)).unwrap());
        let turn = places.take(Lane::Planned, user(1)).unwrap();
        assert_eq!([BULK - 2, 1, 1].map(|bytes| turn.admit_further(bytes)), [true, true, false]);
        drop(others);
        assert_eq!((turn.admit_further(0), turn.refused()), (false, Some(Lane::Reading)));
    }

    #[test]
    fn a_job_waits_only_for_those_that_send_as_much() {
        use SizeClass::{Huge, Large, Medium, Small};

        let places = Places::default();
        let begin = |(read, sent): (u64, SizeClass)| {
            let turn = places.take(Lane::Planned, user(1)).unwrap();
            (turn.admit(read) && turn.admission()(sent), turn)
        };
        let copies = [(1 << 30, Huge), (1 << 30, Huge), (30 << 20, Large), (30 << 20, Large)];
        let copies = copies.map(begin);
        let edits = [(1 << 30, Small), (30 << 20, Medium), (6, Small)].map(begin);
        assert!(copies.iter().chain(&edits).all(|(is_admitted, _)| *is_admitted));
        assert!(copies[0].1.admission()(Large), "a job keeps the place for its largest amount");

        let (is_admitted, third) = begin((1 << 30, Huge));
        assert_eq!((is_admitted, third.refused()), (false, Some(Lane::Huge)));
        let _outliving = third.admission();
        drop((copies, edits, third));
        assert!(places.taken.lock().is_empty());
    }
}
