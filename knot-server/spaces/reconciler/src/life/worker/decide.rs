//! Decides what the worker of a space does next. This is a pure function.
//!
//! The space's deadline comes first, then automatic starts and stops, then corrections of the record. After that, the
//! worker follows the plan. If the plan has no step, a server other than the home may act as a stand-in.

mod absence;
mod chores;
mod deadline;
mod observation;
mod restarts;

use std::{ops::Deref, time::Duration};

use knot_core::{
    agent::workspace::WorkspaceReport,
    generation::Generation,
    id::ServerId,
    model::{DesiredState, ObservedState, ServiceRestart, Space, Template},
};
use knot_engine::Instance;
use knot_facts::expiry::MAX_LEAD;
use knot_records::{NoticeTopic, ScheduleCursor, SpaceStatus};

pub(super) use self::{
    chores::service_news,
    observation::{Home, Memory, Observation, ServiceCheck, ServiceStates, Verdict},
    restarts::Request,
};
use crate::{
    plan::{
        self, Interruption, Step, policy,
        stand_in::{self, Actor},
    },
    record::{Event, notices},
    setup::ServiceNews,
};

/// The next step of a worker, and what it has learned from its observation.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) chores: Vec<Chore>,
    pub(super) action: Action,
    /// When to observe again at the latest, whatever the action waits for.
    pub(super) recheck: Option<Duration>,
    pub(super) memory: Memory,
    /// Whether the space is held back because the database is stale.
    pub(super) stale: bool,
}

impl Decision {
    fn record(&mut self, event: Event) {
        self.chores.push(Chore::Record(event));
    }

    fn recheck_in(&mut self, limit: Duration) {
        self.recheck = Some(self.recheck.map_or(limit, |other| other.min(limit)));
    }
}

/// A small task before the action. The action follows even if the task fails, or is due again at once. So no
/// program in a space can prevent its stop by causing chores.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Chore {
    /// Record this event.
    Record(Event),
    /// Give the agent the current addresses of the servers.
    SendAddresses,
    /// Record these changes, with the last output of each service that has failed.
    ReportServices(Vec<ServiceNews>),
}

/// The next action of a worker.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Start or stop the space because of its schedule or a limit: set the desired state, and
    /// record the reason and up to when the schedule was processed.
    SetDesired(DesiredState, String, Option<ScheduleCursor>),
    /// Delete the space, because its deadline and the grace period have passed.
    Delete { is_for_disuse: bool },
    /// Record this event.
    Record(Event),
    /// Record this size of the space's files, in bytes.
    RecordDisk(u64),
    /// Record this report about the workspace.
    RecordWorkspace(Box<WorkspaceReport>),
    /// Save the instance as an image, because its creation commands have succeeded.
    SaveImage,
    /// Begin to check whether the space could start again.
    CheckRestart(Request),
    /// End this request for this cause, and leave the space running.
    RefuseRestart(Request, String),
    /// Restart the service with this name. Without a request, its restart was interrupted.
    RestartService(String, Option<ServiceRestart>),
    /// End the request to rebuild this generation.
    WithdrawRebuild(Generation),
    /// Remove the instance that something outside the space has ended, and start the space again.
    Revive(Interruption),
    /// Give the space the next term on this server.
    RaiseTerm,
    /// Carry out this step of the plan.
    Plan(Step),
    /// Wait for a peer before acting as a stand-in.
    WaitForPeer,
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
    let mut decision = Decision {
        chores: Vec::new(),
        action: Action::Plan(Step::Idle),
        recheck: None,
        memory: Memory { seen_running: seen.seen_running(), overdue_since: None, ..seen.memory },
        stale: true,
    };
    if seen.unreadable {
        decision.memory.waiting_since = None;
        return decision;
    }
    let instances: Vec<_> =
        seen.instances.iter().flatten().map(|(_, instance)| instance.clone()).collect();
    let mut inputs = seen.plan_inputs(&instances);
    decision.stale = plan::waits_for_data(&inputs);
    if seen.freshness.may_act() {
        seen.follow_volumes(&mut decision);
        seen.follow_gate(&mut decision);
        inputs.linked = seen.follow_agent(&mut decision);
        seen.follow_services(&mut decision);
    }
    let urgent = seen.deadline_action(&mut decision);
    decision.action = urgent.unwrap_or_else(|| next_action(seen, &inputs, &mut decision));
    decision
}

/// Returns the action for a space whose deadline requires none.
fn next_action(
    seen: &Observation<impl Deref<Target = Space>, impl Deref<Target = Template>>,
    inputs: &plan::Inputs<'_>,
    decision: &mut Decision,
) -> Action {
    if seen.has_future_times() {
        return Action::Record(Event::ClockSetBack);
    }
    let next_automatic = match seen.automatic_action() {
        policy::Action::Wait(until) => until,
        policy::Action::Mark(schedule) => return Action::Record(Event::ScheduleApplied(schedule)),
        policy::Action::Stop(reason, schedule) => {
            return Action::SetDesired(DesiredState::Stopped, reason, schedule);
        }
        policy::Action::Start(reason, schedule) => {
            return Action::SetDesired(DesiredState::Running, reason, schedule);
        }
    };
    let may_edit = seen.freshness.may_act() && !seen.managed_elsewhere && !decision.stale;
    if let Some(action) = seen.audience_action().filter(|_| may_edit) {
        return action;
    }
    let correction = seen.notice_action().or_else(|| seen.disk_action());
    if let Some(action) =
        correction.or_else(|| seen.command_action()).or_else(|| seen.stop_action())
    {
        return action;
    }
    if seen.has_rival && may_edit {
        return Action::RaiseTerm;
    }
    if let Some(action) = seen.rebuild_action().filter(|_| may_edit) {
        return action;
    }
    let step = plan::next_step(inputs);
    let step = match seen.restart_action(&step) {
        None => step,
        Some(Action::Plan(other)) => other,
        Some(action) => return action,
    };
    let seen_running = seen.memory.seen_running == Some(seen.status.generation);
    if let Some(interruption) = Interruption::behind(&step, inputs, seen_running) {
        decision.memory.waiting_since = None;
        return Action::Revive(interruption);
    }
    if let Some(action) = seen.workspace_action(&step) {
        return action;
    }
    if let Some(action) = seen.service_action(&step).filter(|_| may_edit) {
        return action;
    }
    let waits = matches!(step, Step::WaitFor(_))
        || (inputs.engine_unresponsive && matches!(step, Step::IdleFor(_)));
    decision.memory.waiting_since = waits.then_some(inputs.waiting_since);
    let until_automatic =
        next_automatic.map(|at| Duration::from_millis((at.0 - seen.now.0).try_into().unwrap_or(0)));
    match (step, until_automatic) {
        (Step::Idle, None) => seen.idle_action(),
        (Step::Idle, Some(limit)) => Action::Plan(Step::IdleFor(limit)),
        (Step::IdleFor(limit), Some(other)) => Action::Plan(Step::IdleFor(limit.min(other))),
        (step, _) => Action::Plan(step),
    }
}

impl<S: Deref<Target = Space>, T: Deref<Target = Template>> Observation<S, T> {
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
        let decide = |inputs| policy::decide(&inputs, self.is_past_uptime);
        self.policy_inputs().map_or(policy::Action::Wait(None), decide)
    }

    /// Returns how to correct the planned stop of a running space in the record.
    fn stop_action(&self) -> Option<Action> {
        let is_running = |inputs: &policy::Inputs<'_>| {
            inputs.space.desired == DesiredState::Running && self.status.is_usable()
        };
        let planned = policy::planned_stop(&self.policy_inputs().filter(is_running)?);
        (planned != self.status.planned_stop())
            .then_some(Action::Record(Event::StopPlanned(planned)))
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
            owner: self.owner,
            report: self.report.as_ref(),
            now: self.now,
        })
    }

    /// Returns whether the record has times in the future. Deadlines would wait for them.
    fn has_future_times(&self) -> bool {
        let SpaceStatus { since, started, retry, .. } = self.status;
        self.freshness.may_act()
            && since.max(started).max(retry.unwrap_or_default()) > self.now.plus(MAX_LEAD)
    }

    /// Returns how to correct the notice in this server's record, and what else the job on a shared
    /// engine requires there.
    fn notice_action(&self) -> Option<Action> {
        if !self.freshness.may_act() {
            None
        } else if self.has_obsolete_notice() {
            Some(Action::Record(Event::Checked(NoticeTopic::Waiting, Vec::new())))
        } else {
            self.own_space().and_then(|_| self.shared_job_action())
        }
    }

    /// Returns whether the notice still says that the space waits, although the space should not
    /// run. A deletion waits for the last backup.
    fn has_obsolete_notice(&self) -> bool {
        let space = self.space.as_deref();
        notices::find(&self.status, NoticeTopic::Waiting).is_some()
            && self.status.state != ObservedState::Deleting
            && space.is_none_or(|space| space.desired == DesiredState::Stopped)
    }

    /// Returns what the home must record about the job on a shared engine, if anything.
    ///
    /// The record says whether another partition manages the space. It also shows stand-ins that
    /// the home has seen as much as they have.
    fn shared_job_action(&self) -> Option<Action> {
        let Self { status, job, .. } = self;
        let job = job.as_ref();
        let message =
            job.filter(|_| self.managed_elsewhere).map(stand_in::managed_elsewhere_message);
        let notice = message.map(notices::managed_elsewhere);
        let is_behind = job.is_some_and(|job| job.index > status.engine_index)
            && self.stand_in_index > status.engine_index;
        // This server may have been a stand-in before it became the home.
        let is_due = status.stand_in.is_some()
            || notice.as_ref() != notices::find(status, NoticeTopic::ManagedElsewhere)
            || (is_behind && !self.managed_elsewhere);
        is_due.then_some(Action::Record(Event::JobSeen(notice)))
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
        is_due.then(|| Action::Record(Event::CommandFailed(why.clone())))
    }

    /// Returns what the agent's report about the workspace requires before the plan's next step.
    ///
    /// A hostile agent can change its report all the time, so recording it never delays a stop.
    fn workspace_action(&self, step: &Step) -> Option<Action> {
        let (recorded, reported) =
            (self.status.workspace.as_ref()?, self.report.as_ref()?.workspace.as_ref()?);
        self.own_space().filter(|_| {
            self.expects_agent() && self.freshness.may_act() && self.instances.is_some()
        })?;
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
            stand_in::Step::Publish(stand_in) => Some(Action::Record(Event::StoodIn(stand_in))),
            stand_in::Step::Stop(instance) => Some(Action::StopForHome(instance)),
        }
    }
}

#[cfg(test)]
mod tests;
