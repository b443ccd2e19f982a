//! Decides which engines are due for a trial. These are pure functions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_core::backoff::Backoff;
use knot_engine::{Platform, trial::Surroundings};
use tokio::time::Instant;

/// The delays after trials that have found a flaw.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(10 * 60));
/// The delay after a routine trial that has found none.
const INTERVAL: Duration = Duration::from_secs(6 * 3_600);

pub(super) struct Schedule {
    is_routine: bool,
    /// The end of each engine's last trial, and its number of consecutive trials with a flaw.
    last: BTreeMap<Platform, (Instant, u64)>,
    surroundings: BTreeMap<Platform, Surroundings>,
    /// The engines whose surroundings have changed since their last trial.
    outdated: BTreeSet<Platform>,
}

impl Schedule {
    pub(super) fn new(is_routine: bool) -> Self {
        let (last, surroundings, outdated) = Default::default();
        Self { is_routine, last, surroundings, outdated }
    }

    /// Notes the present surroundings of an engine.
    pub(super) fn observe(&mut self, platform: Platform, now: Surroundings) {
        if self.surroundings.insert(platform, now).is_some_and(|before| now.outdates(before)) {
            self.outdated.insert(platform);
        }
    }

    /// Returns the usable engines to try now. An engine that returns after an outage counts as new.
    pub(super) fn due(
        &mut self,
        usable: &BTreeSet<Platform>,
        is_requested: bool,
        now: Instant,
    ) -> Vec<Platform> {
        self.last.retain(|platform, _| usable.contains(platform));
        let outdated = std::mem::take(&mut self.outdated);
        let is_due = |platform: &Platform| match self.last.get(platform).copied() {
            None => self.is_routine,
            Some((_, failures)) if outdated.contains(platform) => self.is_routine || failures > 0,
            Some((at, 0)) => self.is_routine && now >= at + INTERVAL,
            Some((at, failures)) => now >= at + RETRIES.delay(failures - 1),
        };
        usable.iter().copied().filter(|platform| is_requested || is_due(platform)).collect()
    }

    /// Notes the end of a trial.
    pub(super) fn note(&mut self, platform: Platform, has_flaws: bool, now: Instant) {
        let before = self.last.get(&platform).map_or(0, |(_, failures)| *failures);
        self.last.insert(platform, (now, if has_flaws { before.saturating_add(1) } else { 0 }));
    }

    /// Lets the shortest delay follow the last trial, which has found a flaw.
    pub(super) fn retry_soon(&mut self, platform: Platform) {
        self.last.entry(platform).and_modify(|(_, failures)| *failures = 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCKER: [Platform; 1] = [Platform::Docker];

    #[test]
    fn a_routine_trial_follows_a_start_an_outage_and_the_interval() {
        let (mut schedule, usable, now) =
            (Schedule::new(true), BTreeSet::from(DOCKER), Instant::now());
        assert_eq!(schedule.due(&usable, false, now), DOCKER);
        schedule.note(Platform::Docker, false, now);
        assert!(schedule.due(&usable, false, now + INTERVAL / 2).is_empty());
        assert_eq!(schedule.due(&usable, false, now + INTERVAL), DOCKER);
        assert!(schedule.due(&BTreeSet::new(), true, now).is_empty());
        assert_eq!(schedule.due(&usable, false, now), DOCKER);
    }

    #[test]
    fn a_change_of_forwarding_and_the_loss_of_the_rule_cause_a_trial() {
        let (mut schedule, usable, now) =
            (Schedule::new(true), BTreeSet::from(DOCKER), Instant::now());
        schedule.note(Platform::Docker, false, now);
        for (is_forwarding_off, has_rule, is_due) in [
            (false, false, false),
            (false, true, false),
            (true, true, true),
            (true, true, false),
            (false, true, true),
            (false, false, true),
        ] {
            schedule.observe(Platform::Docker, Surroundings { is_forwarding_off, has_rule });
            assert_eq!(schedule.due(&usable, false, now) == DOCKER, is_due);
        }
    }

    #[test]
    fn a_requested_trial_is_repeated_only_until_it_passes() {
        let (mut schedule, usable, now) =
            (Schedule::new(false), BTreeSet::from(DOCKER), Instant::now());
        assert!(schedule.due(&usable, false, now).is_empty());
        assert_eq!(schedule.due(&usable, true, now), DOCKER);
        for delay in [30, 60, 120].map(Duration::from_secs) {
            schedule.note(Platform::Docker, true, now);
            assert!(schedule.due(&usable, false, now + delay / 2).is_empty());
            assert_eq!(schedule.due(&usable, false, now + delay), DOCKER);
        }
        schedule.note(Platform::Docker, false, now);
        assert!(schedule.due(&usable, false, now + INTERVAL).is_empty());
    }
}
