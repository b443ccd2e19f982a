//! What a home does while the agent of a space reaches no server: it waits out a pause of the network,
//! gives the agent the servers' current addresses, and records that the agent is missing.

use std::{sync::Arc, time::Duration};

use knot_core::{
    agent::NewAddresses,
    generation::Generation,
    model::{ObservedState, SpaceStatus},
    net::{liveness::PATIENCE, server_addresses},
};
use tokio::time::{Instant, timeout};

use super::{Worker, decide::Observation};

/// How often to look at an agent that is not connected.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long an agent may be without a link before it gets the current addresses.
const ADDRESSES_AFTER: Duration = Duration::from_secs(4);
/// How often it gets them again, and how long that may take.
const ADDRESSES_INTERVAL: Duration = Duration::from_secs(30);
/// How long an agent may be without a link before users and operators learn of it.
const MISSING_AFTER: Duration = Duration::from_secs(10);

/// What a worker remembers about its space's agent.
#[derive(Debug, Default)]
pub(super) struct AgentWatch {
    /// The last generation whose agent was connected.
    linked: Option<Generation>,
    absence: Option<Absence>,
}

#[derive(Clone, Copy, Debug)]
struct Absence {
    generation: Generation,
    since: Instant,
    addresses_due: Instant,
}

/// What follows from the absence of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Verdict {
    /// The agent was connected a moment ago. The plan must not take it for one that never came.
    is_paused: bool,
    is_missing: bool,
    needs_addresses: bool,
}

impl AgentWatch {
    /// Records whether the agent that should be connected is. Returns `None` unless it is absent.
    fn check(
        &mut self,
        expected: Option<Generation>,
        linked: Option<Generation>,
        now: Instant,
    ) -> Option<Verdict> {
        self.linked = linked.or(self.linked);
        let absent = expected.filter(|_| linked < expected);
        self.absence.take_if(|absence| Some(absence.generation) != absent);
        let new = Absence { generation: absent?, since: now, addresses_due: now + ADDRESSES_AFTER };
        let absence = self.absence.get_or_insert(new);
        let (lasted, needs_addresses) = (now - absence.since, now >= absence.addresses_due);
        if needs_addresses {
            absence.addresses_due = now + ADDRESSES_INTERVAL;
        }
        Some(Verdict {
            is_paused: self.linked == absent && lasted < PATIENCE,
            is_missing: lasted >= MISSING_AFTER,
            needs_addresses,
        })
    }
}

impl Worker {
    /// Acts on an absent agent, and corrects the observation. Returns when to look again.
    pub(super) async fn follow_agent(&mut self, seen: &mut Observation) -> Option<Duration> {
        let is_home = seen.space.as_ref().is_some_and(|space| space.placement.server == seen.me);
        if !is_home || seen.unreadable || !seen.freshness.may_act() {
            return None;
        }
        let status = &seen.status;
        let has_agent = status.is_usable() || status.state == ObservedState::Starting;
        let expected = has_agent.then_some(status.generation);
        let verdict = self.agent.check(expected, seen.linked, Instant::now());
        let agent_missing = match verdict {
            Some(verdict) => verdict.is_missing || status.agent_missing,
            None => status.agent_missing && !has_agent && status.state == ObservedState::Failed,
        };
        if agent_missing != status.agent_missing {
            // A failed commit is repeated at the next step.
            self.write(SpaceStatus { agent_missing, ..status.clone() }).await.ok();
            seen.status = self.status();
        }
        let verdict = verdict?;
        if verdict.is_paused {
            seen.linked = expected;
        }
        if verdict.needs_addresses {
            self.send_addresses(seen);
        }
        Some(CHECK_INTERVAL)
    }

    /// Writes the current addresses of the servers into the space, in the background.
    fn send_addresses(&self, seen: &Observation) {
        let mut instances = seen.instances.iter().flatten();
        let running = instances.find(|(_, one)| one.labels.generation == seen.status.generation);
        let Some((platform, instance)) = running.cloned() else { return };
        let Some(driver) = self.context.engines.driver(platform).cloned() else { return };
        let context = Arc::clone(&self.context);
        tokio::spawn(timeout(ADDRESSES_INTERVAL, async move {
            let servers = server_addresses(&context.replica).await;
            let addresses: NewAddresses = servers.iter().map(|one| (one.id, one.address)).collect();
            let Ok(json) = serde_json::to_vec(&addresses) else { return };
            if let Err(error) = driver.write_addresses(&instance, &json).await {
                let space = instance.labels.space;
                tracing::warn!(%space, %error, "giving an agent the servers' addresses failed");
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Option<Generation> = Some(Generation { term: 1, n: 1 });
    const SECOND: Option<Generation> = Some(Generation { term: 1, n: 2 });

    #[test]
    fn a_pause_does_not_count_as_an_agent_that_never_came() {
        let (mut watch, began) = (AgentWatch::default(), Instant::now());
        let mut is_paused = |expected, linked, seconds| {
            let verdict = watch.check(expected, linked, began + Duration::from_secs(seconds));
            verdict.map(|verdict| verdict.is_paused)
        };
        assert_eq!(is_paused(FIRST, None, 0), Some(false));
        assert_eq!(is_paused(FIRST, FIRST, 1), None);
        assert_eq!(is_paused(FIRST, None, 100), Some(true));
        assert_eq!(is_paused(FIRST, None, 130), Some(true));
        assert_eq!(is_paused(FIRST, None, 150), Some(false));
        assert_eq!(is_paused(SECOND, FIRST, 151), Some(false));
    }
}
