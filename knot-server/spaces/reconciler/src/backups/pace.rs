//! Decides how often a running space is checked for changed files.
//!
//! The more its checks and backups cost, the rarer they are. So all spaces of a server together keep
//! about one job busy at most.

use std::time::Duration;

use knot_core::clock::Timestamp;

use super::due::after;

/// The shortest time between two checks. A snapshot then waits up to 30 s for the backup of cluster
/// data that names it, and both must fit into a minute.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
const MAX_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// A space gets no more time than if its server had this number of spaces.
const MIN_SHARES: u32 = 5;
/// The growth of the repository that costs as much as a millisecond of work, in bytes.
const BYTES_PER_MILLISECOND: u64 = 4_000;

/// The last jobs of a space.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    began: Timestamp,
    /// Their median counts, so that a single large backup does not delay the next one.
    costs: [Duration; 3],
}

impl Pace {
    /// Notes a job, with the number of bytes that it has added to the repository.
    pub(super) fn note(&mut self, began: Timestamp, took: Duration, added: u64) {
        let [_, older, newer] = self.costs;
        let cost = took.max(Duration::from_millis(added / BYTES_PER_MILLISECOND));
        *self = Self { began, costs: [older, newer, cost] };
    }

    /// Returns the time of the next check, if the server checks this number of `spaces`.
    pub(super) fn next(mut self, started: Timestamp, spaces: usize, now: Timestamp) -> Timestamp {
        self.costs.sort_unstable();
        let [_, cost, _] = self.costs;
        let shares = u32::try_from(spaces).unwrap_or(u32::MAX).max(MIN_SHARES);
        let interval = cost.saturating_mul(shares).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let last = if self.began == Timestamp::default() { started } else { self.began };
        after(last, interval, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds until the next check, after jobs with these seconds and megabytes.
    fn interval(spaces: usize, jobs: &[(u64, u64)]) -> i64 {
        let (mut pace, now) = (Pace::default(), Timestamp(1 << 40));
        for (seconds, megabytes) in jobs {
            pace.note(now, Duration::from_secs(*seconds), megabytes * 1_000_000);
        }
        (pace.next(now, spaces, now).0 - now.0) / 1_000
    }

    #[test]
    fn only_lasting_costs_make_checks_rarer() {
        assert_eq!(interval(1, &[]), 20);
        assert_eq!(interval(1, &[(1, 0), (600, 9_000)]), 20);
        assert_eq!(interval(1, &[(30, 0), (1, 0), (30, 0)]), 150);
        assert_eq!(interval(1, &[(1, 400); 2]), 500);
        assert_eq!(interval(100, &[(1, 0); 2]), 100);
        assert_eq!(interval(100, &[(600, 0); 2]), 3_600);
    }
}
