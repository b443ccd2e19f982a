//! A wall clock that is checked against the monotonic clock and against peers. Every step that depends
//! on an age and cannot be undone asks this clock.
//!
//! The state machine is pure: each call brings a reading of both clocks.

use std::{collections::BTreeMap, time::Duration};

use crate::{clock::Timestamp, id::ServerId};

/// Clocks that differ by no more than this agree.
const TOLERANCE: Duration = Duration::from_secs(60);
/// How long the wall clock must stay with a jump, until the jump counts as a correction.
const CORRECTION: Duration = Duration::from_secs(10 * 60);
/// How long a clock is distrusted after a start, unless that of a peer agrees.
const PROBATION_AFTER_START: Duration = Duration::from_secs(60 * 60);
/// How long a clock is distrusted after a correction, and how long the reading of a peer counts.
const PROBATION: Duration = Duration::from_secs(24 * 60 * 60);

/// A reading of a wall clock, and the time of this run at which it was taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) wall: Timestamp,
    pub(crate) elapsed: Duration,
}

impl Reading {
    /// Returns the time that the same clock shows at another moment, unless it jumps.
    fn at(self, elapsed: Duration) -> Timestamp {
        self.wall.minus(self.elapsed).plus(elapsed)
    }

    fn agrees_with(self, other: Self) -> bool {
        between(self.at(other.elapsed), other.wall).max(between(other.wall, self.at(other.elapsed)))
            <= TOLERANCE
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct SteadyClock {
    /// The last reading that was believed.
    believed: Option<Reading>,
    /// The first reading after a jump that is not believed yet.
    jump: Option<Reading>,
    /// When the last jump was taken for a correction.
    corrected: Option<Duration>,
    peers: BTreeMap<ServerId, Reading>,
}

impl SteadyClock {
    /// Returns the time. It ignores a jump of the wall clock until that has lasted for a while.
    pub(crate) fn now(&mut self, reading: Reading) -> Timestamp {
        if let Some(believed) = self.believed.filter(|believed| !believed.agrees_with(reading)) {
            let jump = self.jump.filter(|jump| jump.agrees_with(reading)).unwrap_or(reading);
            if reading.elapsed < jump.elapsed + CORRECTION {
                self.jump = Some(jump);
                return believed.at(reading.elapsed);
            }
            self.corrected = Some(reading.elapsed);
        }
        (self.believed, self.jump) = (Some(reading), None);
        reading.wall
    }

    /// Records the time that a peer's clock has just shown.
    pub(crate) fn compare(&mut self, peer: ServerId, reading: Reading) {
        self.peers.retain(|_, earlier| reading.elapsed < earlier.elapsed + PROBATION);
        self.peers.insert(peer, reading);
    }

    /// Returns the latest time of which it is certain that at least `age` has passed since.
    pub(crate) fn certainly_before(
        &mut self,
        reading: Reading,
        age: Duration,
    ) -> Option<Timestamp> {
        let now = self.now(reading).min(reading.wall);
        let steady_for = reading.elapsed.saturating_sub(self.corrected.unwrap_or_default());
        if steady_for >= age {
            // The monotonic clock has measured all of it.
            return Some(now.minus(age));
        }
        let is_trusted = match self.corrected {
            Some(_) => steady_for >= PROBATION,
            None => {
                steady_for >= PROBATION_AFTER_START
                    || self.of_peers(reading).any(|peer| peer.agrees_with(reading))
            }
        };
        let earliest = now.min(self.earliest_of_peers(reading).unwrap_or(now));
        is_trusted.then(|| earliest.minus(age))
    }

    /// Converts a time that any server may have read, to the latest one that it can mean on this
    /// clock. Returns `None` if no peer's clock is known.
    pub(crate) fn at_latest(&mut self, reading: Reading, time: Timestamp) -> Option<Timestamp> {
        let lag = between(self.earliest_of_peers(reading)?, self.now(reading));
        Some(time.plus(lag + TOLERANCE))
    }

    fn earliest_of_peers(&self, reading: Reading) -> Option<Timestamp> {
        self.of_peers(reading).map(|peer| peer.at(reading.elapsed)).min()
    }

    fn of_peers(&self, reading: Reading) -> impl Iterator<Item = Reading> {
        self.peers.values().copied().filter(move |peer| reading.elapsed < peer.elapsed + PROBATION)
    }
}

/// Returns the time from `earlier` to `later`; none if they are in the other order.
fn between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::from_millis(u64::try_from(later.0.saturating_sub(earlier.0)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(60 * 60);
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    const START: Timestamp = Timestamp(1_800_000_000_000);
    const PEER: ServerId = ServerId(Uuid::nil());

    fn right(elapsed: Duration) -> Reading {
        Reading { wall: START.plus(elapsed), elapsed }
    }

    fn ahead(elapsed: Duration) -> Reading {
        Reading { wall: START.plus(40 * DAY + elapsed), elapsed }
    }

    fn has_passed(clock: &mut SteadyClock, now: Reading, since: Timestamp, age: Duration) -> bool {
        clock.certainly_before(now, age).is_some_and(|before| since <= before)
    }

    #[test]
    fn a_jump_ages_nothing() {
        let mut clock = SteadyClock::default();
        let since = clock.now(right(2 * DAY));
        for elapsed in [MINUTE, 9 * MINUTE, 12 * MINUTE, 23 * HOUR] {
            assert!(!has_passed(&mut clock, ahead(2 * DAY + elapsed), since, DAY), "{elapsed:?}");
        }
        assert!(has_passed(&mut clock, ahead(3 * DAY + HOUR), since, DAY));
    }

    #[test]
    fn a_short_jump_leaves_no_trace() {
        for wall in [START.plus(40 * DAY), START.minus(40 * DAY)] {
            let mut clock = SteadyClock::default();
            clock.now(right(Duration::ZERO));
            let since = clock.now(Reading { wall, elapsed: MINUTE });
            assert_eq!(since, START.plus(MINUTE));
            assert!(!has_passed(&mut clock, right(DAY), since, DAY));
            assert!(has_passed(&mut clock, right(DAY + MINUTE), since, DAY));
        }
    }

    #[test]
    fn a_correction_is_believed() {
        let mut clock = SteadyClock::default();
        clock.now(ahead(Duration::ZERO));
        assert_eq!(clock.now(right(MINUTE)), ahead(MINUTE).wall);
        assert_eq!(clock.now(right(11 * MINUTE)), right(11 * MINUTE).wall);
    }

    #[test]
    fn the_clock_of_a_start_needs_time_or_a_peer() {
        let (long_ago, mut clock) = (START.minus(2 * DAY), SteadyClock::default());
        assert!(!has_passed(&mut clock, right(MINUTE), long_ago, DAY));
        assert!(has_passed(&mut clock, right(HOUR), long_ago, DAY));
        let mut clock = SteadyClock::default();
        clock.compare(PEER, right(Duration::ZERO));
        assert!(has_passed(&mut clock, right(MINUTE), long_ago, DAY));
    }

    #[test]
    fn the_earliest_clock_of_the_cluster_decides() {
        let mut clock = SteadyClock::default();
        clock.compare(PEER, right(2 * HOUR));
        assert!(!has_passed(&mut clock, ahead(2 * HOUR), START, DAY));
    }

    #[test]
    fn the_monotonic_clock_needs_no_peer_to_agree() {
        let mut clock = SteadyClock::default();
        let since = clock.now(ahead(Duration::ZERO));
        clock.compare(PEER, right(MINUTE));
        assert!(!has_passed(&mut clock, ahead(MINUTE), since, 2 * MINUTE));
        assert!(has_passed(&mut clock, ahead(2 * MINUTE), since, 2 * MINUTE));
    }

    #[test]
    fn a_time_of_another_server_may_be_as_far_behind_as_any_peer() {
        let mut clock = SteadyClock::default();
        assert_eq!(clock.at_latest(ahead(MINUTE), START), None);
        clock.compare(PEER, right(MINUTE));
        assert_eq!(clock.at_latest(ahead(MINUTE), START), Some(START.plus(40 * DAY + TOLERANCE)));
    }
}
