//! Stops a space whose [time has passed](crate::expiry), and deletes it after the grace period.

use std::time::Duration;

use knot_core::{
    id::Author,
    model::{DesiredState, SpaceStatus},
    replica::EditError,
};
use tokio::time::Instant;

use super::{
    Next, RETRY_DELAY, Worker,
    decide::{Observation, decide},
};
use crate::expiry::{self, Deadline};

/// How often to ask whether the age of a space, and the database, have become certain.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait. A stopped space does not notice that its template has lost `delete_after`.
const MAX_WAIT: Duration = Duration::from_secs(10 * 60);

impl Worker {
    /// Acts on the deadline of the space. After a write, returns that the worker must observe again.
    pub(super) async fn follow_deadline(&mut self, seen: &Observation) -> Next {
        self.try_follow_deadline(seen).await.unwrap_or_else(|error| {
            if !matches!(error, EditError::Commit(_)) {
                tracing::error!(space = %self.space, %error, "acting on the end of a space failed");
            }
            Next::WaitAtMost(RETRY_DELAY)
        })
    }

    async fn try_follow_deadline(&mut self, seen: &Observation) -> Result<Next, EditError> {
        let Observation { status, now, .. } = seen;
        let overdue_since = self.overdue_since.take();
        let may_act = !seen.unreadable && seen.freshness.may_act();
        let own = seen.space.as_ref().filter(|space| may_act && space.placement.server == seen.me);
        let Some(space) = own else { return Ok(Next::Wait) };
        let (replica, template) = (&self.context.replica, seen.template.as_deref());
        let countdowns = expiry::count(space, template, status.countdowns, *now);
        if countdowns != status.countdowns {
            self.write(SpaceStatus { countdowns, ..status.clone() }).await?;
            return Ok(Next::Continue);
        }
        let Some(deadline) = Deadline::of(space, template, countdowns) else {
            return Ok(Next::Wait);
        };
        // While this server was down, a user may have extended the time.
        if seen.awaits_peer || !replica.has_passed(deadline.since, deadline.after) {
            let left = deadline.at().0.saturating_sub(now.0).max(0).unsigned_abs();
            return Ok(Next::WaitAtMost(
                Duration::from_millis(left).clamp(RECHECK_INTERVAL, MAX_WAIT),
            ));
        }
        let overdue_since = *self.overdue_since.insert(overdue_since.unwrap_or_else(Instant::now));
        if space.desired == DesiredState::Running {
            let reason = "stopped, because its time to live had passed".to_owned();
            self.set_desired(
                DesiredState::Stopped,
                reason,
                status.schedule.clone(),
                status.clone(),
            )
            .await?;
            return Ok(Next::Continue);
        }
        let left = deadline.grace().saturating_sub(overdue_since.elapsed());
        if !left.is_zero() || !self.context.freshness.is_certain(replica) || decide(seen).stale {
            return Ok(Next::WaitAtMost(left.max(RECHECK_INTERVAL)));
        }
        expiry::delete(replica, space, Author::Server(seen.me)).await?;
        tracing::info!(space = %self.space, unused = deadline.is_for_disuse, "space deleted at its deadline");
        Ok(Next::Continue)
    }
}
