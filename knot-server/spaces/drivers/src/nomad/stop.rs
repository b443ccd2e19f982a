//! Stops the job of a space.
//!
//! Nomad forgets a stopped job after some hours, even if it still runs on a silent node, and it
//! notices a silence only after about 20 s. So knot sends SIGTERM through the node first, and stops
//! the job only if that arrives. From then on, the agent ends by itself. If the token lacks
//! `alloc-lifecycle`, knot stops the job without this check.

use std::time::Duration;

use knot_engine::{Instance, Platform, State, StopError, Stopped, error::EngineErrorExt as _};
use tokio::time::Instant;

use super::{
    Nomad,
    api::{EngineResult, Failure, Indexed},
    found::{NomadJob, next_index},
    job,
    model::Allocation,
    node::silence,
    volume::attachments::PATIENCE,
};

/// How often to try again after another server has changed the job first.
const MAX_ATTEMPTS: u32 = 4;
/// How long a killed task may take to be reported as ended.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum time between two queries to which Nomad responds at once.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);

impl Nomad {
    /// Registers the job as stopped, for the newest change that this server holds. A server that
    /// does not hold this change does not start the job again.
    pub(super) async fn register_stopped(&self, found: &NomadJob) -> EngineResult<()> {
        let mut job = found.json.clone();
        // A helper is no space, and serves no change.
        let newest = match found.meta.desired_change {
            Some(_) => self.desired_changes.newest(found.meta.labels.space).await,
            None => None,
        };
        job::stop(&mut job, newest.or(found.meta.desired_change));
        self.api.register(&found.namespace, &job, found.index).await.map(drop)
    }

    /// Tells the job's agent to end, or fails if its node is silent. This must succeed before the job
    /// is stopped: Nomad forgets a stopped job after some hours, even if it still runs on such a node.
    pub(super) async fn begin_stop(&self, found: &NomadJob) -> Result<(), StopError> {
        for allocation in found.live() {
            // Nomad may replace an allocation that is lost already. Only a stop ends the replacement.
            let must_stop = allocation.client_status == "lost" && !found.stopped;
            if !must_stop && self.is_on_silent_node(allocation).await {
                return Err(may_still_run(allocation));
            }
            // Nomad notices a silence only after about 20 s.
            let task = &found.meta.task;
            let runs = !allocation.is_in_doubt() && allocation.state(task) == State::Running;
            if runs && !found.stopped && !self.terminate(allocation, task).await {
                return Err(may_still_run(allocation));
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to a task. Returns false if its node does not respond.
    async fn terminate(&self, allocation: &Allocation, task: &str) -> bool {
        match self.api.signal(&allocation.namespace, &allocation.id, task, "SIGTERM").await {
            Err(Failure::NoResponse(_)) => false,
            // The task may just have ended, or have a driver without signals.
            Err(Failure::Rejected(_)) => !matches!(
                self.api.ask_client(allocation).await,
                Err(Failure::NoResponse(_) | Failure::Rejected(_))
            ),
            Ok(()) | Err(Failure::NotFound | Failure::Conflict | Failure::Forbidden(_)) => true,
        }
    }

    pub(super) async fn bring_down(
        &self,
        instance: &Instance,
        grace: Duration,
    ) -> Result<Stopped, StopError> {
        let labels = &instance.labels;
        let _guard = self.locks.lock(labels.space).await;
        let failed = |failure: Failure| StopError::from(failure.into_error("stop the job"));
        for _ in 0..MAX_ATTEMPTS {
            let Some(found) = self.find(labels.space).await.map_err(failed)? else {
                return Ok(Stopped::Gone);
            };
            instance.expect(Some(&found.meta.labels))?;
            if found.instance().is_none() {
                return Ok(Stopped::Gone);
            }
            self.may_change(&found).await.map_err(|by| StopError::ManagedElsewhere { by })?;
            self.begin_stop(&found).await?;
            if !found.is_stopped_by_knot() {
                match self.register_stopped(&found).await {
                    Ok(()) => {}
                    Err(Failure::Conflict) => continue,
                    Err(failure) => return Err(failed(failure)),
                }
            }
            return self.wait_for_end(&found, grace).await;
        }
        Err(StopError::ManagedElsewhere { by: "other servers keep changing its job".to_owned() })
    }

    /// Frees the volumes of a job whose node was given up. Nomad has placed a replacement, which waits
    /// for them and does not end before it has them.
    async fn release_volumes(&self, found: &NomadJob, until: Instant) {
        for volume in &found.meta.volumes {
            for stored in self.volumes(Some(*volume)).await.unwrap_or_default() {
                let left = until.saturating_duration_since(Instant::now());
                if stored.node.is_none()
                    && let Err(error) = self.wait_for_release(&stored, left).await
                {
                    tracing::warn!(%volume, %error, "releasing a dead node's volume failed");
                }
            }
        }
    }

    /// Waits until no allocation can run any longer. Kills what is left after the grace period.
    pub(super) async fn wait_for_end(
        &self,
        found: &NomadJob,
        grace: Duration,
    ) -> Result<Stopped, StopError> {
        let failed = |failure: Failure| StopError::from(failure.into_error("stop the job"));
        let attached_by = Instant::now() + PATIENCE;
        if found.allocations.iter().any(|allocation| allocation.is_abandoned) {
            self.release_volumes(found, attached_by).await;
        }
        let (id, task) = (found.id().0, found.meta.task.clone());
        let (begin, mut killed, mut last_index) = (Instant::now(), false, None);
        loop {
            let queried_at = Instant::now();
            let left = (grace + KILL_TIMEOUT).saturating_sub(begin.elapsed());
            let wait = if killed { left } else { left.min(grace.saturating_sub(begin.elapsed())) };
            let query = self.api.allocations(&found.namespace, &id, last_index);
            let Indexed { value, index } = match tokio::time::timeout(wait, query).await {
                Ok(response) => response.map_err(failed)?,
                // The grace period or the complete deadline has passed.
                Err(_) => {
                    self.api.allocations(&found.namespace, &id, None).await.map_err(failed)?
                }
            };
            last_index = next_index(last_index, index);
            // Other groups of a template's own job get the grace period to end too.
            let has_others = value
                .iter()
                .any(|one| !one.task_group.starts_with("knot-") && one.client_status == "running");
            let allocations = self.of_generation(&found.meta, value).await.map_err(failed)?;
            let running: Vec<_> =
                allocations.iter().filter(|allocation| !allocation.has_ended()).collect();
            if running.is_empty() && (!has_others || begin.elapsed() >= grace) {
                return Ok(match allocations.first().map(|first| first.state(&task)) {
                    Some(State::Ended(ended)) => Stopped::Ended(ended),
                    _ => Stopped::NeverStarted,
                });
            }
            if let Some(allocation) = running.iter().find(|allocation| allocation.is_in_doubt()) {
                return Err(may_still_run(allocation));
            }
            if Instant::now() >= attached_by
                && let Some(allocation) = running.first()
                && let Some(cause) = self.why_unattached(allocation, &found.meta.volumes).await
            {
                return Err(Platform::Nomad.unknown("stop the space", cause).into());
            }
            if begin.elapsed() >= grace + KILL_TIMEOUT {
                let left =
                    running.iter().map(|allocation| allocation.id.as_str()).collect::<Vec<_>>();
                return Err(StopError::Survived {
                    left: format!("allocation {}", left.join(", ")),
                });
            }
            if begin.elapsed() >= grace && !killed {
                killed = true;
                for allocation in running {
                    let sent =
                        self.api.signal(&found.namespace, &allocation.id, &task, "SIGKILL").await;
                    if let Err(failure) = sent {
                        tracing::debug!(
                            allocation = allocation.id,
                            ?failure,
                            "sending SIGKILL failed"
                        );
                    }
                }
            }
            tokio::time::sleep_until(queried_at + QUERY_INTERVAL).await;
        }
    }
}

fn may_still_run(allocation: &Allocation) -> StopError {
    Platform::Nomad.unknown("stop the space", silence(&allocation.node_name)).into()
}
