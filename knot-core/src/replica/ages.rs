//! Tells the time, and judges ages, by the [steady clock](super::steady).

use std::time::Duration;

use super::{Replica, steady::Reading};
use crate::{clock::Timestamp, id::ServerId};

impl Replica {
    /// Returns the time. If the machine's clock jumps, this one follows only after ten minutes.
    ///
    /// Store this time wherever [`Replica::has_passed`] judges it later.
    pub fn now(&self) -> Timestamp {
        self.shown.clock.lock().now(self.reading(Timestamp::now()))
    }

    /// Returns whether at least `age` has certainly passed since a time. Ask this before each step that
    /// depends on an age, and cannot be undone.
    ///
    /// Either the monotonic clock has measured the whole time, or the clocks of this server and all its
    /// peers confirm it. A clock confirms nothing for a day after a jump. Nor does it for an hour after
    /// the start, unless the clock of a peer agrees with it.
    pub fn has_passed(&self, since: Timestamp, age: Duration) -> bool {
        self.certainly_before(age).is_some_and(|before| since <= before)
    }

    /// Returns the latest time for which [`Replica::has_passed`] holds, if there is one.
    pub fn certainly_before(&self, age: Duration) -> Option<Timestamp> {
        self.shown.clock.lock().certainly_before(self.reading(Timestamp::now()), age)
    }

    /// Records the time that a peer's clock has just shown. [`crate::net`] does that for its links.
    pub fn compare_clock(&self, peer: ServerId, time: Timestamp) {
        self.shown.clock.lock().compare(peer, self.reading(time));
    }

    pub(super) fn reading(&self, wall: Timestamp) -> Reading {
        Reading { wall, elapsed: self.began.elapsed() }
    }
}
