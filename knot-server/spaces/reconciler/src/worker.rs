//! The worker of one space on its home. It observes the space, decides what to do, does it, and
//! starts again.

mod agent;
mod decide;
mod end;
mod expiry;
mod files;
mod gate;
mod observe;
mod revive;
mod rival;
mod shared;
mod start;
mod workspace;

use std::{sync::Arc, time::Duration};

use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{Author, ChangeHash, Id},
    model::{
        DesiredState, Notice, NoticeKind, ObservedState, Placement, ScheduleCursor, Space,
        SpaceHealth, SpaceStatus,
    },
    replica::{Doc, EditError},
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

pub(super) use self::decide::has_files;
use self::{
    agent::AgentWatch,
    decide::{Action, Decision, Memory, Observation, decide},
    revive::Turn,
};
use super::{
    context::Context,
    drivers::{Instance, Platform},
    failure::Failure,
    plan::Step,
    policy::MAX_LEAD,
    resolved_template::variables_token,
};

/// Delay before repeating an action that failed or could not be recorded.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How often a waiting start checks its dependencies, in addition to each change that it learns of.
const DEPENDENCY_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The worker of one space.
pub(super) struct Worker {
    context: Arc<Context>,
    space: Id<Space>,
    wake: Arc<Notify>,
    memory: Memory,
    /// The change that the shared engine's job serves, once this server is known to hold it.
    held: Option<ChangeHash>,
    /// The requested move with the time of its target's last update, and when this worker first saw them.
    heard: Option<((Placement, Option<Timestamp>), Timestamp)>,
    /// Held while the space starts, if the home has restarted it by itself.
    turn: Option<Turn>,
    agent: AgentWatch,
    /// The number of reports about the workspace that this generation has recorded.
    workspace_reports: (Generation, u32),
    /// When to look for failed services next, and the number of checks so far.
    service_check: Option<(Instant, u64)>,
    measurement: Option<workspace::Measurement>,
    gate: Option<gate::GateWatch>,
    /// Since when this worker has known that the space's time has passed.
    overdue_since: Option<Instant>,
}

/// When a worker takes its next step.
enum Next {
    /// At once.
    Continue,
    /// When something changes.
    Wait,
    /// When something changes, or after this time.
    WaitAtMost(Duration),
    /// Never: this server has nothing left to do for the space.
    End,
}

impl Worker {
    pub(super) fn new(context: Arc<Context>, space: Id<Space>, wake: Arc<Notify>) -> Self {
        let memory = Memory {
            seen_running: None,
            waiting_since: None,
            watched_since: context.replica.now(),
            archived: None,
        };
        Self {
            context,
            space,
            wake,
            memory,
            held: None,
            heard: None,
            turn: None,
            agent: AgentWatch::default(),
            workspace_reports: (Generation::default(), 0),
            service_check: None,
            measurement: None,
            gate: None,
            overdue_since: None,
        }
    }

    /// Runs until this server has nothing left to do for the space, or stops.
    pub(super) async fn run(mut self) {
        let stop = self.context.stop.clone();
        let work = async {
            loop {
                // A step needs far more memory than a worker that waits, and most workers wait.
                match Box::pin(self.step()).await {
                    Next::Continue => {}
                    Next::Wait => self.wake.notified().await,
                    Next::WaitAtMost(limit) => drop(timeout(limit, self.wake.notified()).await),
                    Next::End => return,
                }
                if stop.is_cancelled() {
                    return;
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Takes one step. Returns when the next one is due.
    async fn step(&mut self) -> Next {
        self.record_missing_volumes().await;
        let mut seen = self.observe().await;
        let deadline = match self.follow_deadline(&seen).await {
            Next::Continue => return Next::Continue,
            Next::WaitAtMost(left) => Some(left),
            Next::Wait | Next::End => None,
        };
        self.follow_gate(&mut seen).await;
        let checks =
            [deadline, self.follow_agent(&mut seen).await, self.follow_services(&mut seen).await];
        let next_check = checks.into_iter().flatten().min();
        self.remember_instance(&seen);
        self.turn.take_if(|_| seen.status.state != ObservedState::Starting);
        let Decision { action, waiting_since, stale } = decide(&seen);
        self.context.engines.set_stale(self.space.uuid(), stale);
        self.memory.waiting_since = waiting_since;
        match (self.perform(action, seen).await, next_check) {
            (Next::Wait, Some(check)) => Next::WaitAtMost(check),
            (Next::WaitAtMost(limit), Some(check)) => Next::WaitAtMost(limit.min(check)),
            (next, _) => next,
        }
    }

    /// Carries out an action. If the result cannot be recorded, the worker tries again after a
    /// delay.
    async fn perform(&mut self, action: Action, seen: Observation) -> Next {
        let failure = match action {
            Action::SetDesired(..) | Action::MarkSchedule(_) | Action::PlanStop(_) => {
                "recording an automatic start or stop failed"
            }
            Action::RaiseTerm => "taking over from another copy failed",
            Action::CorrectTimes => "correcting the times of a wrong clock failed",
            Action::ClearNotice => "clearing a notice failed",
            Action::RecordSharedJob(_) => "recording a shared job failed",
            Action::RecordDisk(_) => "recording the disk usage failed",
            Action::RecordWorkspace(_) | Action::SaveImage => "recording the workspace failed",
            Action::WaitForPeer | Action::PublishStandIn(_) | Action::StopForHome(_) => {
                "recording an action as stand-in failed"
            }
            Action::RecordCommandFailure(_) | Action::Revive(_) | Action::Plan(_) | Action::End => {
                "recording a step failed"
            }
        };
        self.carry_out(action, seen).await.unwrap_or_else(|error| {
            // The replica logs a failing store once for all spaces.
            if !matches!(error, EditError::Commit(_)) {
                tracing::error!(space = %self.space, %error, "{failure}");
            }
            Next::WaitAtMost(RETRY_DELAY)
        })
    }

    async fn carry_out(&mut self, action: Action, seen: Observation) -> Result<Next, EditError> {
        let Observation { space, status, instances, home, now, report, .. } = seen;
        match action {
            Action::SetDesired(desired, reason, schedule) => {
                self.set_desired(desired, reason, schedule, status).await?;
            }
            Action::MarkSchedule(schedule) => {
                self.write(SpaceStatus { schedule, ..status }).await?;
            }
            Action::PlanStop(stop) => self.write(SpaceStatus { stop, ..status }).await?,
            Action::CorrectTimes => {
                let SpaceStatus { started, retry, .. } = status;
                let (started, retry) = (started.min(now), retry.min(Some(now)));
                self.write(SpaceStatus { started, retry, ..status }).await?;
            }
            Action::ClearNotice => self.write(SpaceStatus { notice: None, ..status }).await?,
            Action::RecordSharedJob(notice) => {
                self.write(SpaceStatus { notice, stand_in: None, ..status }).await?;
            }
            Action::RaiseTerm => {
                if let Some(space) = space {
                    self.raise_term(&space).await?;
                }
            }
            Action::RecordDisk(disk) => {
                self.write(SpaceStatus { disk, ..status }).await?;
                self.record_changes(report.and_then(|report| report.usage.changes)).await?;
            }
            Action::RecordCommandFailure(why) => {
                self.write(SpaceStatus { command_failure: Some(why), ..status }).await?;
            }
            Action::RecordWorkspace(report) => self.record_workspace(*report, status).await?,
            Action::SaveImage => return Ok(self.save_image(&status).await),
            Action::Revive(interruption) => {
                self.revive(interruption, status, &instances.unwrap_or_default()).await?;
            }
            Action::Plan(step) => {
                return self.follow_plan(step, space, status, &instances.unwrap_or_default()).await;
            }
            Action::WaitForPeer => {
                self.context.freshness.wait_for_peer(&self.context.replica).await;
            }
            Action::PublishStandIn(stand_in) => {
                self.write(SpaceStatus { stand_in, ..status }).await?;
            }
            Action::StopForHome(instance) => {
                if let Some(home) = home {
                    return Ok(self.stop_for_home(&instance, &home).await);
                }
            }
            Action::End => return Ok(Next::End),
        }
        Ok(Next::Continue)
    }

    /// Carries out a step of the plan.
    async fn follow_plan(
        &mut self,
        step: Step,
        space: Option<Doc<Space>>,
        status: SpaceStatus,
        found: &[(Platform, Instance)],
    ) -> Result<Next, EditError> {
        if let (Step::Start(_) | Step::Stop(_), Some(space)) = (&step, &space) {
            // The server that accepted the request has logged the same change with the request's id.
            let change = space.heads().first().map(ToString::to_string);
            tracing::info!(space = %self.space, change, desired = %space.desired, "acting on a change");
        }
        match step {
            Step::Idle => return Ok(Next::Wait),
            Step::IdleFor(limit) => return Ok(Next::WaitAtMost(limit)),
            Step::WaitFor(limit) => {
                self.wait_for_dependencies(limit.min(DEPENDENCY_POLL_INTERVAL), status).await;
            }
            Step::SetState(state) => self.become_state(state, status).await?,
            Step::Health(result) => {
                let since = self.context.replica.now();
                let health =
                    result.map(|(healthy, message)| SpaceHealth { healthy, since, message });
                self.write(SpaceStatus { health, ..status }).await?;
            }
            Step::ResetRestarts => self.write(SpaceStatus { restarts: 0, ..status }).await?,
            Step::Start(generation) => {
                if let Some(space) = space {
                    self.start(&space, generation).await?;
                }
            }
            Step::Stop(instance) => {
                if let Err(Failure(cause)) =
                    self.stop_instance(&instance, &status, found).await.result
                {
                    let cause = format!("stopping the container failed: {cause}");
                    self.write(SpaceStatus { cause: Some(cause), ..status }).await?;
                    return Ok(Next::WaitAtMost(RETRY_DELAY));
                }
            }
            Step::Fail(cause) => self.fail(cause, status, found).await?,
            Step::RemoveLeftovers => return self.remove_leftovers(status).await,
            Step::HandOver(planned) => self.hand_over(planned).await?,
            Step::Files(placement, step) => return self.step_files(placement, step).await,
            Step::Archive => {
                if let Some(space) = space {
                    return self.archive(&space, &status).await;
                }
            }
        }
        Ok(Next::Continue)
    }

    /// Starts or stops the space because of its schedule or a limit.
    ///
    /// The desired state is written first. If the server stops before it has written the rest, it
    /// repeats the action, which then changes nothing.
    async fn set_desired(
        &self,
        desired: DesiredState,
        reason: String,
        schedule: Option<ScheduleCursor>,
        status: SpaceStatus,
    ) -> Result<(), EditError> {
        tracing::info!(space = %self.space, reason, "automatic start or stop");
        let template = self.context.replica.get(self.space).map(|space| space.template);
        let template = template.and_then(|template| self.context.replica.get(template));
        let template_state = template.map(|template| {
            let heads: Vec<_> = template.heads().iter().map(ChangeHash::to_string).collect();
            (heads, variables_token(&self.context.replica, &template))
        });
        let failed_generation =
            (status.state == ObservedState::Failed).then_some(status.generation);
        let by = Author::Server(self.context.me);
        let edit = self.context.replica.edit(self.space, by, move |space| {
            space.set(Space::desired, desired);
            if desired == DesiredState::Running {
                if let Some((heads, variables)) = template_state {
                    space.set(Space::template_heads, heads);
                    space.set(Space::variables_seen, variables);
                }
                if let Some(generation) = failed_generation {
                    space.set(Space::restart, generation.max(space.restart));
                }
            }
            Ok(())
        });
        edit.await?;
        let notice = Some(Notice::new(NoticeKind::Automatic, reason));
        self.write(SpaceStatus { schedule, notice, ..status }).await
    }

    async fn wait_for_dependencies(&self, limit: Duration, status: SpaceStatus) {
        let awaited = self.context.replica.get(self.space).map(|space| space.depends_on.clone());
        let awaited = awaited.unwrap_or_default();
        let mut changes = self
            .context
            .replica
            .watch_where(move |changed| awaited.contains(&Id::from_uuid(changed.subject().uuid)));
        let names = self.context.replica.get(self.space).map(|space| self.waits_for(&space));
        let Some(names) = names.filter(|names| !names.is_empty()) else { return };
        let message = format!("waiting for {}", names.join(", "));
        let notice = Some(Notice::new(NoticeKind::Waiting, message));
        if notice != status.notice
            && let Err(error) = self.write(SpaceStatus { notice, ..status }).await
        {
            tracing::error!(space = %self.space, %error, "recording a wait failed");
        }
        let changed = async {
            tokio::select! {
                () = self.wake.notified() => {}
                _ = changes.next() => {}
            }
        };
        drop(timeout(limit, changed).await);
    }

    pub(super) async fn become_state(
        &self,
        state: ObservedState,
        status: SpaceStatus,
    ) -> Result<(), EditError> {
        let status = SpaceStatus { state, cause: None, left_running: false, ..status };
        let status = match state {
            ObservedState::Stopped => {
                let notice = status.notice.clone().filter(|notice| !is_outcome(notice));
                SpaceStatus {
                    health: None,
                    retry: None,
                    restarts: 0,
                    command_failure: None,
                    restart_reason: None,
                    notice,
                    ..status
                }
            }
            ObservedState::Running => SpaceStatus {
                retry: None,
                notice: status.notice.clone().filter(is_outcome),
                ..status
            },
            _ => status,
        };
        self.write(status).await
    }

    pub(super) fn status(&self) -> SpaceStatus {
        self.context.replica.record(self.space, self.context.me).unwrap_or_default()
    }

    /// Publishes this server's record. It keeps the part about files, which transfers update.
    async fn write(&self, status: SpaceStatus) -> Result<(), EditError> {
        tracing::info!(space = %self.space, state = %status.state, generation = %status.generation);
        let before = self.status();
        let same = (before.state, before.generation) == (status.state, status.generation);
        let now = self.context.replica.now();
        let since = if same && before.since <= now.plus(MAX_LEAD) { before.since } else { now };
        let index = self
            .context
            .engines
            .job(self.space.uuid())
            .map_or(before.engine_index, |job| job.index);
        let reached = |state, known: Option<Timestamp>| {
            let known = known.filter(|_| before.generation == status.generation);
            known.or((status.state == state).then_some(since))
        };
        let status = SpaceStatus {
            since,
            provisioned: reached(ObservedState::Starting, before.provisioned),
            ready: reached(ObservedState::Running, before.ready),
            engine_index: index,
            files: before.files.clone(),
            work: before.work,
            workspace: workspace::settled(&status),
            ..status
        };
        if status == before {
            return Ok(());
        }
        self.context.replica.publish_record(self.space, &status).await
    }
}

fn is_outcome(notice: &Notice) -> bool {
    notice.kind == NoticeKind::Outcome
}

fn platform(name: &str) -> Option<Platform> {
    name.parse().ok()
}
