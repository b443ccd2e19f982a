//! Delays between attempts, which double up to a limit. Callers sleep, and add jitter if they need it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long a loop waits after a failure.
const PAUSE: Duration = Duration::from_millis(100);
/// Minimum time between two reports about the failures of one loop.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A sequence of delays, each twice as long as the one before, up to a limit.
///
/// ```
/// # use std::time::Duration;
/// # use knot_protocol::backoff::Backoff;
/// let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// assert_eq!([(); 5].map(|()| backoff.next_delay().as_secs()), [1, 2, 4, 5, 5]);
/// backoff.reset();
/// assert_eq!(backoff.next_delay().as_secs(), 1);
/// assert_eq!(backoff.delay(u64::MAX).as_secs(), 5);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// The longest delay.
    pub longest: Duration,
    /// The number of delays since the sequence began.
    taken: u64,
}

impl Backoff {
    /// Returns a sequence that begins with `first`, and does not exceed `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, taken: 0 }
    }

    /// Returns the delay that follows `earlier` others, for callers that count the attempts themselves.
    pub fn delay(&self, earlier: u64) -> Duration {
        let factor = 2_u32.saturating_pow(u32::try_from(earlier).unwrap_or(u32::MAX));
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.taken);
        self.taken = self.taken.saturating_add(1);
        delay
    }

    /// Starts over with the first delay.
    pub fn reset(&mut self) {
        self.taken = 0;
    }
}

/// The failures of a loop that must continue, such as one that accepts connections while no file descriptor is free.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Failures {
    reported: Option<Instant>,
}

impl Failures {
    /// Calls `report`, but at most once a minute.
    pub fn report(&mut self, report: impl FnOnce()) {
        if self.reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
            self.reported = Some(Instant::now());
            report();
        }
    }

    /// Like [`Self::report`], and then waits briefly, so that the loop does not spin.
    pub async fn pause(&mut self, report: impl FnOnce()) {
        self.report(report);
        sleep(PAUSE).await;
    }
}
