//! Judges what users are told about the age of their copies, and how long a space waits for others.

use std::time::Duration;

use knot_facts::backups::{backlog::Delay, standing};

use super::Lives;
use crate::world::World;

/// How long a space may wait behind others, once the faults have ended.
const MAX_QUEUING: Duration = Duration::from_secs(3 * 60);
/// How long a write may lack its copy before admins must learn of that.
const MAX_SILENCE: Duration = Duration::from_secs(5 * 60);

impl Lives<'_> {
    /// Checks that the time of the files is not after a write that the copy lacks. Only the home knows all starts.
    pub(super) async fn check_age(&self, via: usize) {
        let world = &*self.world;
        let Some((keeper, snapshot, time)) = world.claim().filter(|_| world.home() == via) else {
            return;
        };
        let space = world.space.uuid();
        let written = world.oracle.lock().last_write(space);
        // Reading takes time, so it needs a suspicion.
        if snapshot.time < written
            && written < time
            && self.reaches(via, keeper)
            && let Ok(found) = world.read(&snapshot).await
        {
            let had_them = world.oracle.lock().may_have_saved(space, &found, time);
            assert!(had_them, "the copy with {found:?} counts as current after a later write");
        }
    }
}

impl World {
    /// Checks a space whose last write has waited this long for its copy, without any fault.
    pub(super) fn check_wait(&self, waited: Duration) {
        if waited <= MAX_QUEUING {
            return;
        }
        let found = standing(self.replica(), &self.doc());
        let is_queued = found.backlog.is_some_and(|one| one.delay == Delay::Queued);
        assert!(!is_queued, "the space still waits for others: {found:?}");
        let written = self.oracle.lock().last_write(self.space.uuid());
        let is_saved = found.files_time.is_some_and(|time| time >= written);
        let is_reported = found.shortfall.as_ref().is_some_and(|one| one.is_problem);
        assert!(
            waited <= MAX_SILENCE || is_saved || is_reported,
            "no alarm reports the wait: {found:?}"
        );
    }

    pub(super) fn is_late(&self) -> bool {
        let backlog = standing(self.replica(), &self.doc()).backlog;
        backlog.is_some_and(|one| one.is_late(self.replica().now()))
    }
}
