//! Outages of the store: finds out when they begin and end, and logs them once a minute.

use std::time::Duration;

use tokio::sync::watch;

use super::{Core, Input, shown::Failure};
use crate::{store::Error as StoreError, sync::Message, with_causes};

/// How often to check the store.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two log lines about failures of the store.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long an error counts. A nearly full disk passes the check, while the commits of peers' changes keep failing.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Outage {
    checked: Duration,
    /// Whether the store cannot even be read.
    is_away: bool,
    logged: Option<Duration>,
    /// Number of failures since the last log line.
    count: u64,
    /// The time of the check before the last failure.
    failed: Duration,
    shown: watch::Sender<Option<Failure>>,
}

impl Outage {
    pub(super) fn new(shown: watch::Sender<Option<Failure>>) -> Self {
        Self { shown, ..Self::default() }
    }

    /// Shows the state of the store to readers. Damage is final.
    fn show(&self, new: Option<Failure>) {
        self.shown.send_if_modified(|shown| {
            let changes = shown.as_ref().map_or(new.is_some(), |old| !old.is_damage);
            if changes {
                *shown = new;
            }
            changes
        });
    }

    /// Records the outcome of a check.
    fn note_check(&mut self, now: Duration, outcome: Result<(), StoreError>) {
        (self.checked, self.is_away) = (now, false);
        match outcome {
            Err(error) => self.note(&error),
            Ok(()) if now > self.failed + RECOVERY_TIME => self.show(None),
            Ok(()) => {}
        }
    }

    /// Counts a failure of the store, and logs it if that is due.
    pub(super) fn note(&mut self, error: &StoreError) {
        self.is_away |= matches!(error, StoreError::Away(_) | StoreError::Taken(_));
        self.count += 1;
        self.failed = self.checked;
        let is_damage = matches!(error, StoreError::Damaged(_));
        self.show(Some(Failure { message: with_causes(error), is_damage }));
        if self.logged.is_none_or(|at| self.checked >= at + LOG_INTERVAL) {
            tracing::error!(error = with_causes(error), count = self.count, "the store fails");
            (self.logged, self.count) = (Some(self.checked), 0);
        }
    }

    /// Returns whether an input must be dropped. While the store is away, synchronisation pauses,
    /// but links and presence stay. Anti-entropy catches up afterwards.
    pub(super) fn drops(&self, input: &Input) -> bool {
        let Input::Message(_, message) = input else { return false };
        self.is_away && !matches!(message, Message::Presence(_) | Message::Ack(_))
    }
}

impl Core {
    /// Checks the store if that is due.
    pub(super) fn check_store(&mut self, now: Duration) {
        if now < self.outage.checked + CHECK_INTERVAL {
            return;
        }
        self.outage.note_check(now, self.store.check());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_outlasts_one_good_check_and_damage_outlasts_all() {
        let full = StoreError::Failed { what: "committing", source: "disk full".into() };
        for (error, is_final) in [(full, false), (StoreError::Damaged("bad page".into()), true)] {
            let mut outage = Outage::default();
            outage.note(&error);
            outage.note_check(CHECK_INTERVAL, Ok(()));
            assert!(outage.shown.borrow().is_some());
            outage.note_check(RECOVERY_TIME + CHECK_INTERVAL, Ok(()));
            assert_eq!(outage.shown.borrow().is_some(), is_final);
        }
    }
}
