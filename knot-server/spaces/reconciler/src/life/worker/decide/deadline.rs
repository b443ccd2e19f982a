//! Decides to stop a space whose [time has passed](knot_facts::expiry), and to delete it after the grace period.

use std::{ops::Deref, time::Duration};

use knot_core::model::{DesiredState, Space, Template};
use knot_facts::expiry::{self, Deadline};

use super::{Action, Decision, observation::Observation};
use crate::record::Event;

/// How often to ask whether the age of a space, and the database, have become certain.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait. A stopped space does not notice that its template has lost `delete_after`.
const MAX_WAIT: Duration = Duration::from_secs(10 * 60);

impl<S: Deref<Target = Space>, T: Deref<Target = Template>> Observation<S, T> {
    /// Counts towards the deadline, and returns the action that it requires now.
    pub(super) fn deadline_action(&self, decision: &mut Decision) -> Option<Action> {
        let space = self.own_space().filter(|_| self.freshness.may_act())?;
        let template = self.template.as_deref();
        let countdowns = expiry::count(space, template, self.status.countdowns, self.now);
        let is_recorded = countdowns == self.status.countdowns;
        if !is_recorded {
            decision.record(Event::Counted(countdowns));
        }
        let deadline = Deadline::of(space, template, countdowns)?;
        // While this server was down, a user may have extended the time.
        if self.awaits_peer || !self.is_past_deadline {
            let left = deadline.at().0.saturating_sub(self.now.0).max(0).unsigned_abs();
            decision.recheck_in(Duration::from_millis(left).clamp(RECHECK_INTERVAL, MAX_WAIT));
            return None;
        }
        let since = self.memory.overdue_since.filter(|_| is_recorded).unwrap_or(self.instant);
        decision.memory.overdue_since = Some(since);
        if space.desired == DesiredState::Running {
            let reason = "stopped, because its time to live had passed".to_owned();
            let schedule = self.status.schedule.clone();
            return Some(Action::SetDesired(DesiredState::Stopped, reason, schedule));
        }
        let left = deadline.grace().saturating_sub(self.instant - since);
        // An extension may arrive during a chore.
        let is_current = self.is_certain && !decision.stale && decision.chores.is_empty();
        if !left.is_zero() || !is_current {
            decision.recheck_in(left.max(RECHECK_INTERVAL));
            return None;
        }
        Some(Action::Delete { is_for_disuse: deadline.is_for_disuse })
    }
}
