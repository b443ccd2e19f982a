//! Records when the space was last used: by a connected client, through a port, or by high CPU
//! usage.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// How often to record a use that lasts.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// The time when the space was last used. Clones share it.
#[derive(Clone, Debug)]
pub struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    /// Creates the record. Starting the space counts as use.
    pub fn new(now: Instant) -> Self {
        Self(Arc::new(Mutex::new(now)))
    }

    /// Records use at this moment.
    pub fn touch(&self) {
        self.touch_at(Instant::now());
    }

    /// Records use at the given time, unless later use is already recorded.
    pub fn touch_at(&self, then: Instant) {
        let mut last = self.0.lock();
        *last = then.max(*last);
    }

    /// Records use whenever the condition holds, for as long as the future is polled.
    pub async fn touch_while(&self, is_used: impl Fn() -> bool) -> Infallible {
        loop {
            if is_used() {
                self.touch();
            }
            tokio::time::sleep(RECORD_INTERVAL).await;
        }
    }

    /// Returns when the space was last used.
    pub(crate) fn last(&self) -> Instant {
        *self.0.lock()
    }

    /// Returns how long the space has not been used.
    pub fn idle(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_use_counts() {
        let start = Instant::now();
        let activity = Activity::new(start);
        let later = start + Duration::from_secs(9);
        activity.clone().touch_at(later);
        activity.touch_at(start);
        assert_eq!(activity.idle(later + Duration::from_secs(5)), Duration::from_secs(5));
        assert_eq!(activity.idle(start), Duration::ZERO);
    }
}
