//! Checks that no fault and no request costs a space its history.
//!
//! A backup that a user has seen stays listed, unless newer ones or a lost disk explain its absence.

use knot_core::clock::Timestamp;
use knot_records::{BackupReason, Snapshot};

use super::Lives;
use crate::world::{SERVERS, World};

/// How many of the most recent backups stay.
const RECENT: usize = 6;
/// How many requested backups stay.
const REQUESTED: usize = 3;

impl Lives<'_> {
    /// Notes the backups that the user sees now.
    pub(super) fn note_history(&mut self, life: usize) {
        let seen = &mut self.spaces[life].backups;
        for one in self.world.states() {
            if seen.iter().all(|other| other.reference != one.reference) {
                seen.push(one);
            }
        }
    }

    /// Compares the backups of all spaces with those that users have seen. To save time, it reads only one of them.
    pub(super) async fn check_history(&mut self) {
        let mut to_read = None;
        for life in 0..self.spaces.len() {
            if self.spaces[life].deleted.is_some() {
                continue;
            }
            self.world.space = self.spaces[life].id;
            self.note_history(life);
            let (world, seen) = (&*self.world, &self.spaces[life].backups);
            let listed = world.states();
            let requests = seen.iter().filter(|one| one.reason == BackupReason::Requested).count();
            for one in seen.iter().filter(|one| !world.may_have_lost(one)) {
                let is_listed = listed.iter().any(|other| other.reference == one.reference);
                let is_requested = one.reason == BackupReason::Requested;
                let must_stay = (is_requested && requests <= REQUESTED)
                    || !world.may_have_displaced(one, &listed);
                assert!(is_listed || !must_stay, "this backup is no longer listed: {one:?}");
                if is_listed && is_requested && one.is_complete() {
                    to_read.get_or_insert_with(|| one.clone());
                }
            }
        }
        if let Some(one) = to_read {
            self.world.space = one.space;
            self.world.read(&one).await.unwrap();
        }
    }
}

impl World {
    /// Returns the backups of the space, without those of archives.
    fn states(&self) -> Vec<Snapshot> {
        self.backups().into_iter().filter(|one| one.reason != BackupReason::Archived).collect()
    }

    pub(super) fn may_have_lost(&self, snapshot: &Snapshot) -> bool {
        let keeper = self.place_of(snapshot);
        self.oracle.lock().has_lost_since(keeper, snapshot.time)
    }

    /// Returns whether enough newer backups are `listed`, or may have been on a lost disk.
    fn may_have_displaced(&self, snapshot: &Snapshot, listed: &[Snapshot]) -> bool {
        let order = |one: &Snapshot| (one.files_of, one.generation);
        let oracle = self.oracle.lock();
        listed.iter().filter(|one| order(one) >= order(snapshot)).count() >= RECENT
            || SERVERS.into_iter().any(|server| oracle.has_lost_since(server, Timestamp(0)))
    }
}
