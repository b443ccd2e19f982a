//! Finds blocking calls that do not return, and keeps them from taking one thread after another.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// How long an ordinary call may take. A slow disk needs one or two seconds for a commit.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// How long before its stall a wait counts as [long](Wait::is_long).
const NOTICE: Duration = Duration::from_secs(2);
/// The most that one sample adds to a wait. After a longer gap, the whole process has stood still.
const MAX_GAP: Duration = Duration::from_secs(1);

/// A call that has not returned yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    number: u64,
    patience: Duration,
}

/// A series of blocking calls, one at a time, that other threads can watch. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Calls(Arc<Mutex<(u64, Option<Call>)>>);

impl Calls {
    /// Makes a call, which counts as stalled after `patience`.
    pub fn run<T>(&self, patience: Duration, call: impl FnOnce() -> T) -> T {
        let mut state = self.0.lock();
        let number = state.0 + 1;
        *state = (number, Some(Call { number, patience }));
        drop(state);
        let result = call();
        self.0.lock().1 = None;
        result
    }

    /// Returns the call that is running.
    pub fn current(&self) -> Option<Call> {
        self.0.lock().1
    }
}

/// Measures how long one call has been running. This is a pure state machine.
#[derive(Debug, Default)]
pub struct Wait {
    call: Option<Call>,
    waited: Duration,
    sampled: Duration,
}

impl Wait {
    /// Takes a sample. Returns how long the call has been running, if it has stalled.
    pub fn sample(&mut self, call: Option<Call>, now: Duration) -> Option<Duration> {
        let waited = match call.is_some() && call == self.call {
            true => self.waited + now.saturating_sub(self.sampled).min(MAX_GAP),
            false => Duration::ZERO,
        };
        *self = Self { call, waited, sampled: now };
        call.is_some_and(|call| waited >= call.patience).then_some(waited)
    }

    /// Returns whether the call has stalled, or is about to.
    pub fn is_long(&self) -> bool {
        self.call.is_some_and(|call| self.waited + NOTICE >= call.patience)
    }
}

/// Runs blocking work on one thread at a time. Further callers wait without a thread. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Turns(Arc<tokio::sync::Mutex<()>>);

impl Turns {
    /// Runs `work` once earlier work has returned, even if its caller has given up. Returns `None` if it has
    /// panicked, or the runtime is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let turn = Arc::clone(&self.0).lock_owned().await;
        let work = move || {
            let _turn = turn;
            work()
        };
        spawn_blocking(work).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples once a second. Each digit is the number of a call.
    fn verdicts(calls: &str, patience: Duration) -> String {
        let mut wait = Wait::default();
        let verdict = |(second, call): (u64, char)| {
            let call = call.to_digit(10).map(|number| Call { number: number.into(), patience });
            match wait.sample(call, Duration::from_secs(second)) {
                Some(_) => 'x',
                None if wait.is_long() => '?',
                None => '.',
            }
        };
        (0..).zip(calls.chars()).map(verdict).collect()
    }

    #[test]
    fn only_one_call_that_outlasts_its_patience_is_a_stall() {
        assert_eq!(verdicts("-1111111-2", PATIENCE), "....??xx..");
        assert_eq!(verdicts("1112223334", PATIENCE), "..........");
        assert_eq!(verdicts("1111111111", 12 * PATIENCE), "..........");
    }

    #[test]
    fn a_pause_of_the_process_is_not_a_stall() {
        let (mut wait, call) = (Wait::default(), Some(Call { number: 1, patience: PATIENCE }));
        assert_eq!([0, 600].map(|now| wait.sample(call, Duration::from_secs(now))), [None; 2]);
    }
}
