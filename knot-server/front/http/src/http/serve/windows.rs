//! The receive windows of HTTP/2 connections. An upload carries at most one window per round trip.
//!
//! A window has room for 40 MB/s, and at most 4 MiB. A listener adds up to 256 MiB to the windows
//! of all its connections. Further connections, and those without TLS, keep 512 KiB. A connection
//! keeps its share while it is open, even if it uploads nothing.

use std::{sync::Arc, time::Duration};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The window of a stream on a short path, in bytes.
pub(super) const NARROW: u32 = 512 << 10;
/// The widest window of a stream, in bytes.
const WIDEST: u32 = 4 << 20;
/// The window of a connection on a short path, in bytes.
const NARROW_CONNECTION: u32 = 4 * NARROW;
/// The rate that a window has room for, in bytes per millisecond.
const RATE: u128 = 40_000;
/// How many bytes a listener adds to the windows of all its connections together.
const BUDGET: usize = 256 << 20;

/// The bytes that a listener may still add to windows.
pub(super) struct Budget(Arc<Semaphore>);

/// The windows of one connection. Dropping them returns their share of the budget.
pub(super) struct Windows {
    /// That of each stream, in bytes.
    pub(super) stream: u32,
    _share: Option<OwnedSemaphorePermit>,
}

impl Default for Budget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET)))
    }
}

impl Budget {
    /// Returns the windows for a path, or narrow ones if the budget is used up.
    pub(super) fn take(&self, round_trip: Duration) -> Windows {
        let stream = u32::try_from(round_trip.as_millis() * RATE).unwrap_or(WIDEST);
        let wanted = Windows { stream: stream.clamp(NARROW, WIDEST), _share: None };
        let share =
            Arc::clone(&self.0).try_acquire_many_owned(wanted.connection() - NARROW_CONNECTION);
        share.map_or_else(|_| Windows::default(), |share| Windows { _share: Some(share), ..wanted })
    }
}

impl Default for Windows {
    fn default() -> Self {
        Self { stream: NARROW, _share: None }
    }
}

impl Windows {
    /// Returns the window of the whole connection, in bytes. One body that nobody reads leaves room for the others.
    pub(super) fn connection(&self) -> u32 {
        (2 * self.stream).max(NARROW_CONNECTION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_follow_the_path() {
        let stream = |ms| Budget::default().take(Duration::from_millis(ms)).stream;
        assert_eq!([0, 12, 80, 10_000].map(stream), [NARROW, NARROW, 3_200_000, WIDEST]);
    }

    #[test]
    fn a_thousand_distant_clients_share_the_budget_and_return_it() {
        let budget = Budget::default();
        let take = || budget.take(Duration::from_millis(300));
        let all = Vec::from_iter((0..1_000).map(|_| take()));
        let added = all.iter().map(|one| (one.connection() - NARROW_CONNECTION) as usize);
        assert!(added.sum::<usize>() <= BUDGET);
        assert_eq!((all[0].stream, all[999].stream), (WIDEST, NARROW));
        drop(all);
        assert_eq!(take().stream, WIDEST);
    }
}
