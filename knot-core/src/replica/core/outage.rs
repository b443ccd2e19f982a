//! Outages of the store: finds out when they begin and end, and logs them once a minute.

use std::time::Duration;

use super::{Core, Input};
use crate::{store::Error as StoreError, sync::Message, with_causes};

/// How often to check the store.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two log lines about failures of the store.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Outage {
    checked: Duration,
    /// Whether the store cannot even be read.
    is_away: bool,
    logged: Option<Duration>,
    /// Number of failures since the last log line.
    count: u64,
}

impl Outage {
    /// Counts a failure of the store, and logs it if that is due.
    pub(super) fn note(&mut self, error: &StoreError) {
        self.is_away |= matches!(error, StoreError::Away(_) | StoreError::Taken(_));
        self.count += 1;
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
        (self.outage.checked, self.outage.is_away) = (now, false);
        if let Err(error) = self.store.check() {
            self.outage.note(&error);
        }
    }
}
