//! Repeats requests while a store throttles or cannot be reached.

use std::{sync::Arc, time::Duration};

use knot_core::backoff::Backoff;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::failure::{Cause, Failure};

/// How long any request waits for a store that throttles.
const BRIEF: Duration = Duration::from_secs(30);
/// How long a request of a restore waits. The stream to an agent may stall for ten minutes.
const LONG: Duration = Duration::from_secs(5 * 60);
/// The delays between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));
/// The shortest time between two warnings about one store.
const WARNING_INTERVAL: Duration = Duration::from_secs(20);

/// How long requests are repeated.
#[derive(Clone, Debug)]
pub(super) struct Patience {
    busy: Duration,
    unreachable: Duration,
    warned: Arc<Mutex<Option<Instant>>>,
    /// Has the cause while a request is repeated.
    pub(super) setback: Option<watch::Sender<Option<String>>>,
}

impl Patience {
    /// Repeats nothing.
    pub(super) fn none() -> Self {
        Self {
            busy: Duration::ZERO,
            unreachable: Duration::ZERO,
            warned: Arc::default(),
            setback: None,
        }
    }

    /// For work that is repeated anyway, or that another server can take over.
    pub(super) fn brief() -> Self {
        Self { busy: BRIEF, ..Self::none() }
    }

    /// For restores from a keeper, which may be restarting.
    pub(super) fn medium() -> Self {
        Self { unreachable: BRIEF, ..Self::brief() }
    }

    /// For restores, which one failed request would end.
    pub(super) fn long() -> Self {
        Self { busy: LONG, unreachable: LONG, ..Self::none() }
    }

    pub(super) async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (began, mut backoff) = (Instant::now(), BACKOFF);
        let mut has_waited = false;
        let result = loop {
            let failure = match request().await {
                Err(failure) => failure,
                done => break done,
            };
            let limit = match failure.cause {
                Cause::Busy => self.busy,
                Cause::Unreachable => self.unreachable,
                _ => Duration::ZERO,
            };
            if began.elapsed() >= limit {
                break Err(failure);
            }
            self.warn(&failure, limit);
            self.report(Some(&failure));
            has_waited = true;
            sleep(backoff.next_delay().mul_f64(rand::random_range(0.5..1.0))).await;
        };
        if has_waited {
            self.report(None);
        }
        result
    }

    fn report(&self, failure: Option<&Failure>) {
        if let Some(setback) = &self.setback {
            setback.send_replace(
                failure.map(|why| format!("retrying a request for the backup: {why}")),
            );
        }
    }

    fn warn(&self, failure: &Failure, limit: Duration) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(cause = %failure, ?limit, "waiting for the backup store");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_cause_of_a_retry_is_reported_until_the_request_succeeds() {
        let (setback, shown) = watch::channel(None::<String>);
        let patience = Patience { setback: Some(setback), ..Patience::long() };
        let down = || Failure::new(Cause::Unreachable, "no reply", "start it");
        let seen =
            patience.retry(|| std::future::ready(shown.borrow().clone().ok_or_else(down))).await;
        assert_eq!(seen.unwrap(), "retrying a request for the backup: no reply; start it");
        assert_eq!(*shown.borrow(), None);
    }
}
