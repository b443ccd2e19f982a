//! Repeats the attempts of a transfer. Moves, copies and all restores follow this one policy.

use std::time::Duration;

use knot_facts::failure::Failure;
use tokio::time::{Instant, sleep};

use super::progress::Transfer;
use crate::{context::attempt::AttemptError, plan::MOVE_DEADLINE};

/// How long a transfer continues after its first interruption.
const PATIENCE: Duration = MOVE_DEADLINE;
/// The number of attempts that a transfer gets in any case. One of them can outlast [`PATIENCE`].
const MIN_ATTEMPTS: u32 = 3;
/// The delay after the first interruption.
const FIRST_DELAY: Duration = Duration::from_millis(500);

/// What a transfer does if its helper is refused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusals {
    /// It repeats the attempt as after an interruption. For moves and copies, during which the original stays usable.
    Outlast,
    /// It fails after [`MIN_ATTEMPTS`]. For restores, because the space cannot start until they end.
    Report,
}

impl Transfer<'_> {
    /// Fills the new volumes. Each call of `source` is one attempt, and must cope with the files of earlier ones.
    pub(super) async fn fill<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        refusals: Refusals,
        source: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let (mut attempts, mut first_failure) = (0, None);
        loop {
            attempts += 1;
            let why = match source().await {
                Ok(filled) => {
                    self.end_setback();
                    return Ok(filled);
                }
                Err(AttemptError::Failed(why)) => return Err(Failure(why)),
                Err(AttemptError::Refused(why))
                    if refusals == Refusals::Report && attempts >= MIN_ATTEMPTS =>
                {
                    return Err(Failure(why));
                }
                Err(AttemptError::Interrupted(why) | AttemptError::Refused(why)) => why,
            };
            let failing = first_failure.get_or_insert_with(Instant::now).elapsed();
            let Some(delay) = delay(attempts, failing) else { return Err(Failure(why)) };
            tracing::info!(space = %self.space, why, "copying files was interrupted");
            self.retry_after(&why);
            sleep(delay).await;
        }
    }
}

/// Returns the delay before the next attempt; `None` if there is none. `failing` is the time since the first failure.
fn delay(attempts: u32, failing: Duration) -> Option<Duration> {
    (attempts < MIN_ATTEMPTS || failing <= PATIENCE)
        .then(|| FIRST_DELAY + failing.min(PATIENCE) / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_ends_once_it_has_used_both_its_time_and_its_attempts() {
        let (hour, longest) = (Duration::from_secs(3_600), Some(Duration::from_millis(30_500)));
        assert_eq!(delay(1, Duration::ZERO), Some(FIRST_DELAY));
        assert_eq!(delay(40, PATIENCE), longest);
        assert_eq!(delay(2, hour), longest);
        assert_eq!(delay(3, PATIENCE + FIRST_DELAY), None);
    }
}
