//! The wall clock. Only this module reads it.
//!
//! No clock decides state. Timestamps are for display, and for the expiry of tokens, with some
//! leeway.

use std::{
    cell::OnceCell,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

/// A point in time: milliseconds since 1970-01-01 UTC.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Returns the current time of this machine's clock.
    #[allow(clippy::disallowed_methods)]
    pub fn now() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        let skew = Skew::of_this_thread().map_or(0, |skew| skew.0.load(Ordering::Relaxed));
        Self(i64::try_from(since.as_millis()).unwrap_or(i64::MAX).saturating_add(skew))
    }

    /// Returns the time `duration` later.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
    }

    /// Returns the time `duration` earlier.
    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
    }
}

thread_local!(static SKEW: OnceCell<Skew> = const { OnceCell::new() });

/// Sets the clock of some threads wrong, so that nodes in one process can disagree about the time. Clones
/// share their value. The thread of a replica has the skew of the thread that started it.
#[derive(Clone, Debug, Default)]
pub struct Skew(Arc<AtomicI64>);

impl Skew {
    /// Returns the skew of the calling thread, if it has one.
    pub fn of_this_thread() -> Option<Self> {
        SKEW.try_with(|skew| skew.get().cloned()).ok().flatten()
    }

    /// Makes [`Timestamp::now`] use this skew on the calling thread. A thread keeps its first one.
    pub fn apply_to_this_thread(&self) {
        SKEW.with(|skew| skew.set(self.clone())).ok();
    }

    /// Sets the clock ahead by this many milliseconds, or back.
    pub fn set(&self, millis: i64) {
        self.0.store(millis, Ordering::Relaxed);
    }
}

/// Formats the time by RFC 3339, in UTC with milliseconds: `2026-11-22T14:25:04.123Z`. A time beyond
/// the years ±9999 is shown as the nearest one within them.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nearest = if self.0 < 0 { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
        write!(f, "{:.3}", jiff::Timestamp::from_millisecond(self.0).unwrap_or(nearest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_display_as_rfc_3339() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_795_357_504_123, "2026-11-22T14:25:04.123Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (i64::MAX, "9999-12-30T22:00:00.999Z"),
        ] {
            assert_eq!(Timestamp(millis).to_string(), text);
        }
    }
}
