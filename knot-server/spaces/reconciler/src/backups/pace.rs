//! Decides how often a running space is checked for changed files.
//!
//! The spaces of each [`Class`] share a budget of time, so idle spaces do not slow active ones. The more the checks and
//! backups of a space cost, the rarer they are. Time on the way to the repository does not count, because it depends on the
//! link and on other spaces.

use std::time::Duration;

use knot_core::{agent::files::Pulse, clock::Timestamp};
use knot_facts::backups::due::after;

/// The shortest time between two checks. A snapshot then waits up to 30 s for the backup of cluster
/// data that names it, and both must fit into a minute.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
/// The same with keepers, after a check that has found a change.
const BUSY_INTERVAL: Duration = Duration::from_secs(10);
/// The same while the changes wait for a place. Such a check finds out whether they have shrunk.
const WAITING_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const MAX_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The longest interval to which the budget of idle spaces stretches the checks of an unattended one.
const MAX_UNATTENDED_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How long a space stays active after a use or a change.
const ACTIVE_TIME: Duration = Duration::from_secs(10 * 60);
/// The jobs of one space take at most one part in this number of the time.
const MIN_SHARES: usize = 5;
/// The same for all still spaces together, and for all unattended ones.
const IDLE_SHARES: usize = 200;
/// The growth of the repository that costs as much as a millisecond of work, in bytes.
const BYTES_PER_MILLISECOND: u64 = 4_000;

/// How likely the files of a space are to change, in the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// The space was used or has changed lately, or its agent does not tell.
    Active,
    /// Programs or services run, but have not changed a file for a while.
    Unattended,
    /// Nothing has run since a check found no change. Only a program outside the space can have written.
    Still,
}

/// The finding of a job. The numbers are the growth of the repository, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The last backup has the files.
    Unchanged,
    Changed(u64),
    /// The job has not compared the files.
    Unknown(u64),
    /// The job has ended early, because no place for changes of this size was free.
    TooMuch,
}

impl Default for Found {
    fn default() -> Self {
        Self::Unknown(0)
    }
}

/// The circumstances on the server.
#[derive(Clone, Copy)]
pub(super) struct Load {
    /// The number of spaces in the same class.
    pub(super) spaces: usize,
    /// How many active spaces are checked at the same time.
    pub(super) slots: usize,
    pub(super) uses_keepers: bool,
}

/// The last jobs and the last pulse of a space.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    began: Timestamp,
    /// The finding of the last job that has ended.
    found: Found,
    /// Their median counts, so that a single large backup does not delay the next one.
    costs: [Duration; 3],
    /// The duration of the last job, if it has found no change.
    comparison: Option<Duration>,
    /// When a check last found a change.
    changed: Timestamp,
    /// When the files were last known to be those of the last backup.
    confirmed: Timestamp,
    pulse: Option<Pulse>,
    /// The mark from before the last job, if every later pulse had it too.
    mark: Option<u64>,
}

impl Pace {
    /// Notes the agent's answer, or its lack.
    pub(super) fn note_pulse(&mut self, pulse: Option<Pulse>, now: Timestamp) {
        self.pulse = pulse;
        if self.mark != pulse.and_then(|pulse| pulse.mark) {
            self.mark = None;
        }
        if self.is_still() {
            self.confirmed = now;
        }
    }

    /// Notes the beginning of a job.
    pub(super) fn begin(&mut self, now: Timestamp) {
        self.began = now;
        self.comparison = None;
        self.mark = self.pulse.and_then(|pulse| pulse.mark);
    }

    /// Notes the end of a job.
    pub(super) fn end(&mut self, took: Duration, found: Found) {
        let added = match found {
            Found::Unchanged => {
                (self.comparison, self.confirmed) = (Some(took), self.began);
                0
            }
            Found::Changed(added) => {
                self.changed = self.began.plus(took);
                added
            }
            Found::Unknown(added) => added,
            Found::TooMuch => 0,
        };
        self.found = found;
        let [_, older, newer] = self.costs;
        self.costs = [older, newer, took.max(Duration::from_millis(added / BYTES_PER_MILLISECOND))];
    }

    fn is_still(&self) -> bool {
        self.comparison.is_some() && self.mark.is_some()
    }

    /// Returns until when the last check without a change has held; `None` if it still does.
    pub(super) fn confirmed_until(&self) -> Option<Timestamp> {
        (!self.is_still()).then_some(self.confirmed)
    }

    pub(super) fn class(&self, now: Timestamp) -> Class {
        let is_used = self.pulse.is_none_or(|pulse| pulse.idle < ACTIVE_TIME.as_secs());
        if self.is_still() {
            Class::Still
        } else if is_used || now < self.changed.plus(ACTIVE_TIME) {
            Class::Active
        } else {
            Class::Unattended
        }
    }

    /// Returns from when changes may wait unduly for the `next` check; `None` if nothing has run.
    pub(super) fn needed(&self, next: Timestamp, now: Timestamp) -> Option<Timestamp> {
        match self.found {
            _ if self.is_still() => None,
            // A space that keeps changing becomes late, however much its backups cost.
            Found::Changed(_) => Some(next.min(after(self.began, MIN_INTERVAL, now))),
            _ => Some(next),
        }
    }

    /// Returns the time of the next check.
    pub(super) fn next(mut self, started: Timestamp, load: Load, now: Timestamp) -> Timestamp {
        let Load { spaces, slots, uses_keepers } = load;
        let times = |cost: Duration, shares: usize| {
            cost.saturating_mul(u32::try_from(shares).unwrap_or(u32::MAX))
        };
        self.costs.sort_unstable();
        let [_, cost, _] = self.costs;
        let idle = times(self.comparison.unwrap_or_default(), spaces.saturating_mul(IDLE_SHARES));
        let share = match self.class(now) {
            Class::Active => times(cost, spaces.div_ceil(slots.max(1))),
            Class::Unattended => idle.min(MAX_UNATTENDED_INTERVAL),
            Class::Still => idle,
        };
        let shortest = match self.found {
            Found::Changed(_) if uses_keepers => BUSY_INTERVAL,
            Found::TooMuch => WAITING_INTERVAL,
            _ => MIN_INTERVAL,
        };
        let interval = share.max(times(cost, MIN_SHARES)).clamp(shortest, MAX_INTERVAL);
        let last = if self.began == Timestamp::default() { started } else { self.began };
        after(last, interval, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1 << 40);
    const SECOND: Duration = Duration::from_secs(1);

    fn seconds_to_next(pace: Pace, spaces: usize) -> i64 {
        (pace.next(NOW, Load { spaces, slots: 2, uses_keepers: false }, NOW).0 - NOW.0) / 1_000
    }

    /// Returns the seconds until the next check, after jobs with these seconds and megabytes.
    fn interval(spaces: usize, jobs: &[(u64, u64)]) -> i64 {
        let mut pace = Pace::default();
        for (seconds, megabytes) in jobs {
            pace.begin(NOW);
            pace.end(Duration::from_secs(*seconds), Found::Changed(megabytes * 1_000_000));
        }
        seconds_to_next(pace, spaces)
    }

    fn pulse(mark: Option<u64>, idle: u64) -> Option<Pulse> {
        let mut pulse = Pulse::default();
        pulse.mark = mark;
        pulse.idle = idle;
        Some(pulse)
    }

    /// Returns the pace after a job of one second, with the pulses before it and during it.
    fn after_job(before: Option<Pulse>, during: Option<Pulse>, found: Found) -> Pace {
        let mut pace = Pace::default();
        pace.note_pulse(before, NOW);
        pace.begin(NOW);
        pace.note_pulse(during, NOW);
        pace.end(SECOND, found);
        pace
    }

    #[test]
    fn only_lasting_costs_make_checks_rarer() {
        assert_eq!(interval(1, &[]), 20);
        assert_eq!(interval(1, &[(1, 0), (600, 9_000)]), 20);
        assert_eq!(interval(1, &[(30, 0), (1, 0), (30, 0)]), 150);
        assert_eq!(interval(1, &[(1, 400); 2]), 500);
        assert_eq!(interval(20, &[(2, 0); 2]), 20);
        assert_eq!(interval(100, &[(1, 0); 2]), 50);
        assert_eq!(interval(100, &[(600, 0); 2]), 3_600);
    }

    #[test]
    fn with_keepers_only_a_change_brings_the_next_check_forward() {
        let load = Load { spaces: 20, slots: 3, uses_keepers: true };
        let all = [Found::Changed(0), Found::Unchanged, Found::Unknown(0), Found::TooMuch];
        let times = all.map(|found| after_job(None, None, found).next(NOW, load, NOW));
        assert_eq!(times, [10, 20, 20, 60].map(|seconds| NOW.plus(SECOND * seconds)));
    }

    #[test]
    fn a_space_is_still_only_if_nothing_has_run_since_before_a_check_without_changes() {
        let (first, second) = (pulse(Some(1), 0), pulse(Some(2), 0));
        assert_eq!(after_job(first, first, Found::Unchanged).class(NOW), Class::Still);
        for (before, during, found) in [
            (first, second, Found::Unchanged),
            (first, None, Found::Unchanged),
            (None, None, Found::Unchanged),
            (pulse(None, 0), pulse(None, 0), Found::Unchanged),
            (first, first, Found::Changed(0)),
            (first, first, Found::Unknown(0)),
        ] {
            assert_eq!(after_job(before, during, found).class(NOW), Class::Active);
        }
    }

    #[test]
    fn a_still_space_is_current_and_rarely_checked_until_it_wakes() {
        let (asleep, later) = (pulse(Some(1), 9_000), NOW.plus(SECOND));
        let mut pace = after_job(asleep, asleep, Found::Unchanged);
        pace.note_pulse(asleep, later);
        assert_eq!((seconds_to_next(pace, 200), pace.confirmed_until()), (3_600, None));
        pace.note_pulse(pulse(Some(2), 9_000), later.plus(SECOND));
        assert_eq!((seconds_to_next(pace, 200), pace.confirmed_until()), (300, Some(later)));
        pace.note_pulse(pulse(Some(3), 0), later.plus(SECOND));
        assert_eq!(seconds_to_next(pace, 20), 20);
    }

    #[test]
    fn a_change_makes_an_unused_space_active_for_a_while() {
        let pace = after_job(None, pulse(None, 9_000), Found::Changed(0));
        assert_eq!(pace.class(NOW.plus(ACTIVE_TIME)), Class::Active);
        assert_eq!(pace.class(NOW.plus(2 * ACTIVE_TIME)), Class::Unattended);
    }
}
