//! Decides what the worker of a space does next. This is a pure function.
//!
//! Automatic starts and stops come first, then corrections of notices. After that, the worker
//! follows the plan. If the plan has no step, a server other than the home may act as a stand-in.

use std::{ops::Deref, time::Duration};

use knot_core::{
    agent::PlannedStop,
    agent::{Report, workspace::WorkspaceReport},
    clock::Timestamp,
    generation::Generation,
    id::ServerId,
    model::{
        DesiredState, Notice, NoticeKind, ObservedState, Placement, ScheduleCursor, Space,
        SpaceStatus, StandInStatus, Template,
    },
    replica::Doc,
};

use crate::{
    drivers::{Instance, Job, Platform},
    freshness::Freshness,
    plan::{self, Interruption, Step},
    policy,
    stand_in::{self, Actor},
};

/// Everything that the next action depends on.
///
/// Tests have plain values in place of the documents.
#[derive(Debug)]
pub(super) struct Observation<S = Doc<Space>, T = Doc<Template>> {
    /// This server.
    pub(super) me: ServerId,
    /// The time on this server's clock.
    pub(super) now: Timestamp,
    /// Whether the space has certainly run for its template's maximum uptime.
    pub(super) is_past_uptime: bool,
    /// How up to date this server's database is.
    pub(super) freshness: Freshness,
    /// Whether this server must wait for a peer before it acts as a stand-in.
    pub(super) awaits_peer: bool,
    /// What the worker remembers.
    pub(super) memory: Memory,
    /// The space; `None` if it is deleted or unknown here.
    pub(super) space: Option<S>,
    /// Whether the space has a tombstone.
    pub(super) deleted: bool,
    /// This server's record about the space.
    pub(super) status: SpaceStatus,
    /// Whether `status` or the desired state is only a default, because the real one is damaged or from
    /// a newer version.
    pub(super) unreadable: bool,
    /// The space's instances on this server's engines; `None` while they are unknown, because an
    /// engine that may run the space does not respond.
    pub(super) instances: Option<Vec<(Platform, Instance)>>,
    /// The space's job on a shared engine.
    pub(super) job: Option<Job>,
    /// Whether another partition manages the space.
    pub(super) managed_elsewhere: bool,
    /// Whether this server is the home, and must replace another copy of the same term on its engine.
    pub(super) has_rival: bool,
    /// The newest generation whose agent is connected to a reachable server.
    pub(super) linked: Option<Generation>,
    /// The last report from the agent of the generation in `status`.
    pub(super) report: Option<Report>,
    /// The space's template, if this server is the home.
    pub(super) template: Option<T>,
    /// The time zone of the space's owner, if this server is the home.
    pub(super) zone: String,
    /// Whether this server is the home, and the space's owner was deleted.
    pub(super) ownerless: bool,
    /// Names of the dependencies that do not run, if this server is the home.
    pub(super) waits_for: Vec<String>,
    /// The engine index up to which stand-ins have seen the generation in `status` or a later one.
    pub(super) stand_in_index: u64,
    /// The home, if the space is deleted or placed on another server.
    pub(super) home: Option<Home>,
    /// The target of the requested move, if this server is the home.
    pub(super) target: plan::Target,
}

/// What a worker remembers from one step to the next.
#[derive(Clone, Copy, Debug)]
pub(super) struct Memory {
    /// The generation that this process has seen run, if its engine has responded ever since.
    pub(super) seen_running: Option<Generation>,
    /// When the space began to wait for an engine or for its dependencies.
    pub(super) waiting_since: Option<Timestamp>,
    /// When this worker began to watch the space.
    pub(super) watched_since: Timestamp,
    /// The volume reset for which the older data here has been archived.
    pub(super) archived: Option<Placement>,
}

/// The home of a space that this server may have to act for.
#[derive(Debug)]
pub(super) struct Home {
    pub(super) server: ServerId,
    /// The home's record about the space.
    pub(super) status: SpaceStatus,
    /// The server that acts on the space.
    pub(super) actor: Actor,
}

/// The next action, and what the worker has learned from its observation.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) action: Action,
    /// The new value of [`Memory::waiting_since`].
    pub(super) waiting_since: Option<Timestamp>,
    /// Whether the space is held back because the database is stale.
    pub(super) stale: bool,
}

/// The next action of a worker.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Start or stop the space because of its schedule or a limit: set the desired state, and
    /// record the reason and up to when the schedule was processed.
    SetDesired(DesiredState, String, Option<ScheduleCursor>),
    /// Record up to when the schedule was processed.
    MarkSchedule(Option<ScheduleCursor>),
    /// Record when the space will stop.
    PlanStop(Option<PlannedStop>),
    /// Replace the times in this server's record that lie in the future.
    CorrectTimes,
    /// Remove the notice from this server's record.
    ClearNotice,
    /// Record as the home what the space's job on a shared engine requires: its index, this notice,
    /// and no status as a stand-in.
    RecordSharedJob(Option<Notice>),
    /// Record this size of the space's files, in bytes.
    RecordDisk(u64),
    /// Record why the main command could not start, or how it failed.
    RecordCommandFailure(String),
    /// Record this report about the workspace.
    RecordWorkspace(Box<WorkspaceReport>),
    /// Save the instance as an image, because its creation commands have succeeded.
    SaveImage,
    /// Remove the instance that something outside the space has ended, and start the space again.
    Revive(Interruption),
    /// Give the space the next term on this server.
    RaiseTerm,
    /// Carry out this step of the plan.
    Plan(Step),
    /// Wait for a peer before acting as a stand-in.
    WaitForPeer,
    /// Publish this status as a stand-in; `None` withdraws it.
    PublishStandIn(Option<StandInStatus>),
    /// Stop this instance as a stand-in.
    StopForHome(Instance),
    /// End the worker: this server has nothing left to do for the space.
    End,
}

/// The home records the size of a space's files again once it has changed by this number of bytes.
const MIN_DISK_CHANGE: u64 = 1 << 20;
/// For large spaces, the change must be at least a tenth of the recorded size. Every server
/// receives the record, so it must not follow each file.
const DISK_CHANGE_DIVISOR: u64 = 10;

/// Returns whether the size of a space's files has changed enough for a new record.
pub(super) fn is_worth_recording(recorded: u64, measured: u64) -> bool {
    recorded.abs_diff(measured) >= MIN_DISK_CHANGE.max(recorded / DISK_CHANGE_DIVISOR)
}

/// Returns the size of a space's files. Its agent has `measured` all but the saved image and the services' systems.
pub(super) fn disk_of(status: &SpaceStatus, measured: u64) -> u64 {
    let image = status.workspace.as_ref().map_or(0, |workspace| workspace.image_size);
    measured.saturating_add(image).saturating_add(status.files.systems.service_changes)
}

/// Returns whether a server has files of a space that it may have to archive, or is about to get some.
pub(crate) fn has_files(me: ServerId, space: &Space, status: &SpaceStatus) -> bool {
    let is_target = space.moving_to().is_some_and(|planned| planned.placement.server == me);
    is_target || status.files_term().is_some() || !status.files.incoming.is_empty()
}

/// Decides what to do next.
pub(super) fn decide(
    seen: &Observation<impl Deref<Target = Space>, impl Deref<Target = Template>>,
) -> Decision {
    if seen.unreadable {
        return Decision { action: Action::Plan(Step::Idle), waiting_since: None, stale: true };
    }
    let instances: Vec<_> =
        seen.instances.iter().flatten().map(|(_, instance)| instance.clone()).collect();
    let inputs = seen.plan_inputs(&instances);
    let stale = plan::waits_for_data(&inputs);
    let record = |action| Decision { action, waiting_since: seen.memory.waiting_since, stale };
    if seen.has_future_times() {
        return record(Action::CorrectTimes);
    }
    let next_automatic = match seen.automatic_action() {
        policy::Action::Wait(until) => until,
        policy::Action::Mark(schedule) => return record(Action::MarkSchedule(schedule)),
        policy::Action::Stop(reason, schedule) => {
            return record(Action::SetDesired(DesiredState::Stopped, reason, schedule));
        }
        policy::Action::Start(reason, schedule) => {
            return record(Action::SetDesired(DesiredState::Running, reason, schedule));
        }
    };
    let correction = seen.notice_action().or_else(|| seen.disk_action());
    if let Some(action) =
        correction.or_else(|| seen.command_action()).or_else(|| seen.stop_action())
    {
        return record(action);
    }
    if seen.has_rival && seen.freshness.may_act() && !seen.managed_elsewhere && !stale {
        return record(Action::RaiseTerm);
    }
    let step = plan::next_step(&inputs);
    let seen_running = seen.memory.seen_running == Some(seen.status.generation);
    if let Some(interruption) = Interruption::behind(&step, &inputs, seen_running) {
        return Decision { action: Action::Revive(interruption), waiting_since: None, stale };
    }
    if let Some(action) = seen.workspace_action(&step) {
        return record(action);
    }
    let waits = matches!(step, Step::WaitFor(_))
        || (inputs.engine_unresponsive && matches!(step, Step::IdleFor(_)));
    let until_automatic =
        next_automatic.map(|at| Duration::from_millis((at.0 - seen.now.0).try_into().unwrap_or(0)));
    let action = match (step, until_automatic) {
        (Step::Idle, None) => seen.idle_action(),
        (Step::Idle, Some(limit)) => Action::Plan(Step::IdleFor(limit)),
        (Step::IdleFor(limit), Some(other)) => Action::Plan(Step::IdleFor(limit.min(other))),
        (step, _) => Action::Plan(step),
    };
    Decision { action, waiting_since: waits.then_some(inputs.waiting_since), stale }
}

impl<S: Deref<Target = Space>, T: Deref<Target = Template>> Observation<S, T> {
    /// Returns the space if this server is its home.
    fn own_space(&self) -> Option<&Space> {
        self.space.as_deref().filter(|space| space.placement.server == self.me)
    }

    fn plan_inputs<'a>(&'a self, instances: &'a [Instance]) -> plan::Inputs<'a> {
        let Self { status, memory, now, .. } = self;
        let space = self.space.as_deref();
        let template = self.template.as_deref();
        plan::Inputs {
            me: self.me,
            space,
            deleted: self.deleted && !status.is_stand_in_only(),
            managed_elsewhere: self.managed_elsewhere,
            status,
            instances,
            linked: self.linked,
            report: self.report.as_ref(),
            restarts: template.and_then(|template| template.health_restarts).unwrap_or(0),
            waits_for: &self.waits_for,
            watched_since: memory.watched_since,
            waiting_since: memory.waiting_since.unwrap_or(*now),
            engine_unresponsive: self.instances.is_none(),
            // A worker decides only after its start has ended.
            begun_here: false,
            freshness: self.freshness,
            archived: memory.archived == space.map(|space| space.volumes_reset_at),
            target: &self.target,
            now: *now,
        }
    }

    /// Returns what the schedule or a limit requires.
    ///
    /// The home starts or stops nothing by itself if its database was restored, the space is about
    /// to move, or another partition manages it.
    fn automatic_action(&self) -> policy::Action {
        let decide = |inputs| policy::decide_with(&inputs, self.is_past_uptime);
        self.policy_inputs().map_or(policy::Action::Wait(None), decide)
    }

    /// Returns how to correct the planned stop of a running space in the record.
    fn stop_action(&self) -> Option<Action> {
        let is_running = |inputs: &policy::Inputs<'_>| {
            inputs.space.desired == DesiredState::Running && self.status.is_usable()
        };
        let planned = policy::planned_stop(&self.policy_inputs().filter(is_running)?);
        (planned != self.status.planned_stop()).then_some(Action::PlanStop(planned))
    }

    fn policy_inputs(&self) -> Option<policy::Inputs<'_>> {
        let may_act = |space: &&Space| {
            self.freshness.may_act() && space.moving_to().is_none() && !self.managed_elsewhere
        };
        Some(policy::Inputs {
            space: self.own_space().filter(may_act)?,
            status: &self.status,
            template: self.template.as_deref(),
            zone: &self.zone,
            ownerless: self.ownerless,
            report: self.report.as_ref(),
            now: self.now,
        })
    }

    /// Returns whether the record has times in the future. Deadlines would wait for them.
    fn has_future_times(&self) -> bool {
        let SpaceStatus { since, started, retry, .. } = self.status;
        self.freshness.may_act()
            && since.max(started).max(retry.unwrap_or_default()) > self.now.plus(policy::MAX_LEAD)
    }

    /// Returns how to correct the notice in this server's record, and what else the job on a shared
    /// engine requires there.
    fn notice_action(&self) -> Option<Action> {
        if !self.freshness.may_act() {
            None
        } else if self.has_obsolete_notice() {
            Some(Action::ClearNotice)
        } else {
            self.own_space().and_then(|_| self.shared_job_action())
        }
    }

    /// Returns whether the notice still says that the space waits, although the space should not
    /// run. A deletion waits for the last backup.
    fn has_obsolete_notice(&self) -> bool {
        let space = self.space.as_deref();
        self.has_notice(NoticeKind::Waiting)
            && self.status.state != ObservedState::Deleting
            && space.is_none_or(|space| space.desired == DesiredState::Stopped)
    }

    fn has_notice(&self, kind: NoticeKind) -> bool {
        self.status.notice.as_ref().is_some_and(|notice| notice.kind == kind)
    }

    /// Returns what the home must record about the job on a shared engine, if anything.
    ///
    /// The record says whether another partition manages the space. It also shows stand-ins that
    /// the home has seen as much as they have.
    fn shared_job_action(&self) -> Option<Action> {
        let Self { status, job, .. } = self;
        let job = job.as_ref();
        if status.stand_in.is_some() {
            // This server was a stand-in before it became the home.
            return Some(Action::RecordSharedJob(status.notice.clone()));
        }
        let notice = job.filter(|_| self.managed_elsewhere).map(|job| {
            Notice::new(NoticeKind::ManagedElsewhere, stand_in::managed_elsewhere_message(job))
        });
        let concerns_job = notice.is_some() || self.has_notice(NoticeKind::ManagedElsewhere);
        if concerns_job && notice != status.notice {
            return Some(Action::RecordSharedJob(notice));
        }
        let is_behind = job.is_some_and(|job| job.index > status.engine_index)
            && self.stand_in_index > status.engine_index;
        (is_behind && !self.managed_elsewhere)
            .then(|| Action::RecordSharedJob(status.notice.clone()))
    }

    /// Records the size of the space's files if it has changed much. Other servers check it before
    /// they let the owner start a space.
    fn disk_action(&self) -> Option<Action> {
        let measured = disk_of(&self.status, self.report.as_ref()?.usage.disk?);
        // The measurement at the stop is newer than the last report.
        let has_stopped =
            matches!(self.status.state, ObservedState::Stopping | ObservedState::Stopped);
        let is_due = self.freshness.may_act()
            && self.own_space().is_some()
            && !has_stopped
            && is_worth_recording(self.status.disk, measured);
        is_due.then_some(Action::RecordDisk(measured))
    }

    /// Records a failure of the main command, once the agent reports one.
    fn command_action(&self) -> Option<Action> {
        let why = self.report.as_ref()?.command_failure.as_ref()?;
        let is_due = self.freshness.may_act()
            && self.own_space().is_some()
            && matches!(self.status.state, ObservedState::Starting | ObservedState::Running)
            && self.status.command_failure.is_none();
        is_due.then(|| Action::RecordCommandFailure(why.clone()))
    }

    /// Returns what the agent's report about the workspace requires before the plan's next step.
    ///
    /// A hostile agent can change its report all the time, so recording it never delays a stop.
    fn workspace_action(&self, step: &Step) -> Option<Action> {
        let (recorded, reported) =
            (self.status.workspace.as_ref()?, self.report.as_ref()?.workspace.as_ref()?);
        let has_agent = self.status.is_usable() || self.status.state == ObservedState::Starting;
        self.own_space()
            .filter(|_| has_agent && self.freshness.may_act() && self.instances.is_some())?;
        let is_running = *step == Step::SetState(ObservedState::Running);
        let is_idle = matches!(step, Step::Idle | Step::IdleFor(_));
        if (is_running || is_idle) && recorded.reported != **reported {
            return Some(Action::RecordWorkspace(reported.clone()));
        }
        // Saving can take minutes, in which the worker could not record that the space runs.
        let is_starting = is_running || (is_idle && self.status.state == ObservedState::Starting);
        let can_wait = !is_starting && !matches!(step, Step::Fail(_));
        (recorded.unsaved && reported.created && can_wait).then_some(Action::SaveImage)
    }

    /// Returns what to do if the plan has no step.
    fn idle_action(&self) -> Action {
        if self.own_space().is_some() || !self.freshness.may_act() {
            return Action::Plan(Step::Idle);
        }
        if let Some(action) = self.stand_in_action() {
            return action;
        }
        let has_data =
            self.space.as_deref().is_some_and(|space| has_files(self.me, space, &self.status));
        let has_instances = self.instances.as_ref().is_none_or(|found| !found.is_empty());
        let may_stand_in = self.job.is_some() || self.status.stand_in.is_some();
        if has_data || has_instances || may_stand_in {
            Action::Plan(Step::Idle)
        } else {
            Action::End
        }
    }

    /// Returns what to do as a stand-in for the home, if anything.
    fn stand_in_action(&self) -> Option<Action> {
        let home = self.home.as_ref()?;
        if home.actor == Actor::Me && self.awaits_peer {
            // A server that has just started may not be connected to the home yet.
            return Some(Action::WaitForPeer);
        }
        let step = stand_in::next_step(&stand_in::Inputs {
            actor: home.actor,
            desired: self.space.as_deref().map(|space| space.desired),
            job: self.job.as_ref(),
            managed_elsewhere: self.managed_elsewhere,
            home: &home.status,
            published: self.status.stand_in.as_ref(),
            now: self.now,
        });
        match step {
            stand_in::Step::Idle => None,
            stand_in::Step::Publish(stand_in) => Some(Action::PublishStandIn(stand_in)),
            stand_in::Step::Stop(instance) => Some(Action::StopForHome(instance)),
        }
    }
}

#[cfg(test)]
mod tests;
