//! Computes the record of a space after an event. This is a pure function.

use std::{collections::BTreeMap, mem::take};

use knot_core::{agent::workspace::MAX_PORT_OWNERS, clock::Timestamp, model::ObservedState};
use knot_engine::Platform;
use knot_facts::{expiry::MAX_LEAD, notices::derive_texts};
use knot_records::{
    CauseKind, NoticeLifetime, NoticeTopic, ServicePhase, ServiceStatus, SpaceHealth, SpaceNotice,
    SpaceStatus, WorkspaceStatus,
};

use super::{
    event::{Event, FilesEvent, Start},
    notices,
};
use crate::plan::Cause;

/// Maximum number of notices with one topic. One further notice then refers to the log.
pub(super) const MAX_PER_TOPIC: usize = 12;

/// The time of an event.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moment {
    /// The time on this server's clock.
    pub(crate) now: Timestamp,
    /// The index of the space's job, if it has one on a shared engine.
    pub(crate) engine_index: Option<u64>,
}

/// Returns the record after an event.
pub(crate) fn apply(mut status: SpaceStatus, event: Event, at: Moment) -> SpaceStatus {
    let (state, generation, last_run) = (status.state, status.generation, status.last_run());
    if let Some(index) = at.engine_index.filter(|_| event.confirms_state()) {
        status.engine_index = index;
    }
    status.notices = lasting_notices(&status, &event);
    change(&mut status, event, at.now);

    let is_new_generation = status.generation != generation;
    if is_new_generation || status.state != state || status.since > at.now.plus(MAX_LEAD) {
        status.since = at.now;
    }
    let reached = |state, known: Option<Timestamp>| {
        known.filter(|_| !is_new_generation).or((status.state == state).then_some(status.since))
    };
    status.provisioned = reached(ObservedState::Starting, status.provisioned);
    status.ready = reached(ObservedState::Running, status.ready);
    let has_run = status.ready.is_some() || last_run == status.generation;
    status.earlier_run = (!has_run).then_some(last_run);
    drop_unfinished_steps(&mut status);
    derive_texts(&mut status);
    status
}

/// Returns the notices that outlive an event. This is the only place where a notice ends without a replacement.
fn lasting_notices(status: &SpaceStatus, event: &Event) -> Vec<SpaceNotice> {
    let ends = |notice: &SpaceNotice| {
        let is_transient = notice.lifetime == NoticeLifetime::Transient;
        match event {
            Event::Entered(ObservedState::Gone) => true,
            // It says that the space keeps running.
            Event::Entered(_)
            | Event::StartBegun(_)
            | Event::Failed { .. }
            | Event::Interrupted { .. }
            | Event::StoppedWithServer
                if notice.topic == NoticeTopic::RestartRefused =>
            {
                true
            }
            // If the home has stopped the space by itself, users may not have seen the notice yet.
            Event::Entered(ObservedState::Stopped) => {
                !is_transient && notices::find(status, NoticeTopic::Automatic).is_none()
            }
            Event::StartBegun(_) => {
                is_transient
                    || (notice.lifetime == NoticeLifetime::UntilRestart && status.ready.is_some())
            }
            Event::Entered(ObservedState::Running)
            | Event::Failed { .. }
            | Event::Interrupted { .. }
            | Event::Adopted(..)
            | Event::Recovered(_) => is_transient,
            // These say what the files were that the new ones replace.
            Event::Files(FilesEvent::Installed(_)) => {
                matches!(notice.topic, NoticeTopic::VolumeEmptied | NoticeTopic::VolumeRestored)
            }
            Event::Checked(topic, _) => notice.topic == *topic,
            Event::JobSeen(_) => notice.topic == NoticeTopic::ManagedElsewhere,
            _ => false,
        }
    };
    status.notices.iter().filter(|notice| !ends(notice)).cloned().collect()
}

fn change(status: &mut SpaceStatus, event: Event, now: Timestamp) {
    match event {
        Event::StartBegun(start) => *status = begin(take(status), start, now),
        Event::SetUp(workspace) => status.workspace = workspace,
        Event::Equipped { fits_guests } => status.fits_guests = fits_guests,
        Event::UserHomeFound(home) => status.user_home = Some(home),
        Event::OldFilesMounted => status.audience.has_old_files = true,
        Event::ReservedGiven => status.audience.has_reserved = true,
        Event::GuestsAdded(guests) => status.audience.guests.extend(guests),
        Event::Provisioned { platform, volumes, startup_timeout, basis } => {
            enter(status, ObservedState::Starting);
            status.startup_timeout = startup_timeout;
            status.basis = Some(basis);
            status.files.home_of = (platform == Platform::Local).then_some(volumes);
            if platform == Platform::Manual {
                note(status, notices::waiting_for_agent());
            }
        }
        Event::StartFailed { kind, why, retry } => {
            fail(status, kind, why);
            status.retry = retry;
        }
        Event::Entered(state) => enter(status, state),
        Event::Failed { cause, why, retry, restart_reason } => {
            fail(status, kind_of(&cause), why);
            status.retry = retry;
            status.restart_reason = restart_reason.or(status.restart_reason.take());
            status.left_running = cause.leaves_running();
            status.agent_missing = cause == Cause::NoAgent;
            if let Cause::WaitedFor(generation, _) = cause {
                status.generation = generation;
            }
        }
        Event::Interrupted { reason, failure, retry } => {
            match failure {
                Some(why) => fail(status, CauseKind::Interruption, why),
                // The plan removes the instance, and starts the next generation only after that.
                None => enter(status, ObservedState::Stopping),
            }
            (status.retry, status.restart_reason, status.health) = (retry, Some(reason), None);
        }
        Event::RestartRefused(notice) => {
            status.refused_restarts = Some(status.refused_restarts.unwrap_or(0).saturating_add(1));
            refuse_emptyings(status, &notice.message);
            note(status, notice);
        }
        Event::StepFailed(kind, why) => (status.cause_kind, status.cause) = (Some(kind), Some(why)),
        Event::StoppedWithServer => enter(status, ObservedState::Stopped),

        Event::DesiredSet { reason, schedule } => {
            status.schedule = schedule;
            note(status, notices::automatic(reason));
        }
        Event::StoppedForDisk => note(status, notices::stopped_for_disk()),
        Event::ScheduleApplied(schedule) => status.schedule = schedule,
        Event::StopPlanned(stop) => status.stop = stop,
        Event::Counted(countdowns) => status.countdowns = countdowns,
        Event::ClockSetBack => {
            (status.started, status.retry) = (status.started.min(now), status.retry.min(Some(now)));
        }

        Event::HealthChanged(result) => {
            status.health =
                result.map(|(healthy, message)| SpaceHealth { healthy, since: now, message });
        }
        Event::Stabilised => status.restarts = 0,
        Event::CommandFailed(why) => status.command_failure = Some(why),
        Event::WorkspaceReported(reported) => {
            if let Some(workspace) = &mut status.workspace {
                // A clone that is complete stays so: until then, pull requests get credentials.
                workspace.head = reported.head.clone().or(workspace.head.take());
                workspace.reported = *reported;
            }
        }
        Event::AgentMissing(is_missing) => status.agent_missing = is_missing,
        Event::Refused(refused) => status.refused = refused,
        Event::DiskMeasured(bytes) => status.disk = bytes,
        Event::Files(event) => change_files(status, event, now),

        Event::Noted(notice) => note(status, notice),
        Event::Checked(_, all) => all.into_iter().for_each(|notice| note(status, notice)),

        Event::JobSeen(notice) => {
            status.stand_in = None;
            notice.into_iter().for_each(|notice| note(status, notice));
        }
        Event::StoodIn(stand_in) => status.stand_in = stand_in,

        Event::Adopted(platform, generation) => {
            (status.state, status.generation) = (ObservedState::Provisioning, generation);
            (status.agent, status.driver) = (None, platform.to_string());
            note(status, notices::adopted());
        }
        Event::Recovered(notice) => {
            status.state = ObservedState::Stopped;
            status.files.incoming.clear();
            note(status, notice);
        }
        Event::GenerationsSkipped(count) => {
            status.skipped_to = status.generation.n.max(status.skipped_to).saturating_add(count);
        }
    }
}

fn change_files(status: &mut SpaceStatus, event: FilesEvent, now: Timestamp) {
    let files = &mut status.files;
    match event {
        FilesEvent::Progressed(incoming) => {
            files.incoming.retain(|other| other.placement != incoming.placement);
            files.incoming.push(incoming);
        }
        FilesEvent::Installed(incoming) => {
            files.installed = incoming.placement.term;
            status.driver = incoming.platform;
            if let Some(first) = incoming.inexact {
                note(status, notices::files_inexact(&first));
            }
        }
        FilesEvent::Inherited { term, driver, basis } => {
            files.installed = term;
            (status.driver, status.basis) = (driver, basis);
        }
        FilesEvent::HomeInstalled(placement) => files.home_of = Some(placement),
        FilesEvent::Discarded(placement) => files.incoming.retain(|one| one.placement != placement),
        FilesEvent::StoppedForMove(placement) => files.stopped_for = Some((placement, now)),
        FilesEvent::Missing(names) => files.missing = names,
        FilesEvent::Systems(systems) => files.systems = systems,
        FilesEvent::ChangesMeasured(bytes) => files.systems.changes = bytes,
        FilesEvent::ServicesMeasured(bytes) => files.systems.service_changes = bytes,
        FilesEvent::WorkLeft(generation, work, version) => {
            (status.work, status.work_files) = (Some((generation, work)), Some(version));
        }
    }
}

/// Returns the record of a new generation. It keeps only the fields that are named here.
fn begin(mut before: SpaceStatus, start: Start, now: Timestamp) -> SpaceStatus {
    if start.may_start_empty {
        before.files.empty_for = Some(start.generation);
    }
    let earlier_config_hash = super::ran_with(&before);
    let service_states = open_emptyings(&before, start.generation.term);
    // Users keep links to ports, in any term.
    let owners = before
        .workspace
        .iter()
        .flat_map(|one| one.port_owners.iter().chain(&one.reported.port_owners));
    let mut port_owners = BTreeMap::from_iter(owners.map(|(port, name)| (*port, name.clone())));
    while port_owners.len() > MAX_PORT_OWNERS {
        port_owners.pop_last();
    }
    // Another term may have other files.
    let workspace = before.workspace.filter(|_| before.generation.term == start.generation.term);
    let workspace = workspace.or_else(|| (!port_owners.is_empty()).then(Box::default));
    let workspace = workspace.map(|workspace| {
        let WorkspaceStatus { without_config, applied, head, image_size, volumes, .. } = *workspace;
        WorkspaceStatus {
            without_config,
            applied,
            head,
            image_size,
            volumes,
            port_owners,
            service_states,
            ..Default::default()
        }
        .into()
    });
    SpaceStatus {
        state: ObservedState::Provisioning,
        since: now,
        started: now,
        generation: start.generation,
        agent: start.agent,
        driver: start.driver,
        config_hash: start.config_hash,
        earlier_config_hash,
        startup_timeout: start.startup_timeout,
        has_shutdown: start.has_shutdown,
        fits_guests: start.is_apart,
        audience: start.audience,
        restarts: if start.is_retry { before.restarts.saturating_add(1) } else { 0 },
        restart_reason: before.restart_reason.filter(|_| start.is_retry),
        workspace,
        notices: before.notices,
        schedule: before.schedule,
        countdowns: before.countdowns,
        engine_index: before.engine_index,
        disk: before.disk,
        files: before.files,
        work: before.work,
        work_files: before.work_files,
        user_home: before.user_home,
        ..SpaceStatus::default()
    }
}

/// Returns the services whose volumes the next start in a term must empty. A stop or a lasting failure ends such a
/// request: it would surprise the user of a later start.
fn open_emptyings(before: &SpaceStatus, term: u64) -> BTreeMap<String, ServiceStatus> {
    let has_ended = before.generation.term != term
        || before.state == ObservedState::Stopped
        || (before.state == ObservedState::Failed && before.retry.is_none());
    let mut open = BTreeMap::<String, ServiceStatus>::new();
    let Some(workspace) = before.workspace.as_ref().filter(|_| !has_ended) else { return open };
    for (name, service) in &workspace.service_states {
        let to_empty = match service.phase {
            ServicePhase::Restarting => &service.to_empty,
            // An unfinished start has emptied these. The next one finds that, and reports it again.
            _ if before.provisioned.is_none() => &service.emptied,
            _ => continue,
        };
        if !to_empty.is_empty() {
            let next = open.entry(name.clone()).or_default();
            (next.phase, next.to_empty) = (ServicePhase::Restarting, to_empty.clone());
        }
    }
    open
}

/// Ends the requests to empty volumes that wait for a restart of the space.
fn refuse_emptyings(status: &mut SpaceStatus, why: &str) {
    for service in status.workspace.iter_mut().flat_map(|all| all.service_states.values_mut()) {
        if service.phase == ServicePhase::Restarting && !service.to_empty.is_empty() {
            (service.phase, service.refusal) = (ServicePhase::Settled, Some(why.to_owned()));
            service.to_empty.clear();
        }
    }
}

fn enter(status: &mut SpaceStatus, state: ObservedState) {
    (status.state, status.left_running) = (state, false);
    (status.cause_kind, status.cause) = (None, None);
    if matches!(state, ObservedState::Running | ObservedState::Stopped) {
        status.retry = None;
    }
    if state == ObservedState::Stopped {
        (status.health, status.command_failure) = (None, None);
        (status.restarts, status.restart_reason) = (0, None);
    }
}

fn fail(status: &mut SpaceStatus, kind: CauseKind, why: String) {
    enter(status, ObservedState::Failed);
    (status.cause_kind, status.cause) = (Some(kind), Some(why));
}

fn kind_of(cause: &Cause) -> CauseKind {
    match cause {
        Cause::Ended(_) | Cause::Vanished | Cause::NoAgent | Cause::Unhealthy(_) => {
            CauseKind::Crash
        }
        Cause::Startup(_) | Cause::SlowStartup => CauseKind::Startup,
        Cause::EngineUnresponsive => CauseKind::Engine,
        Cause::CannotStop => CauseKind::Stop,
        Cause::WaitedFor(..) => CauseKind::Dependencies,
    }
}

/// Adds a notice, or replaces the one that it brings up to date. A transient notice comes first.
fn note(status: &mut SpaceStatus, notice: SpaceNotice) {
    let all = &mut status.notices;
    let is_same =
        |one: &&mut SpaceNotice| one.topic == notice.topic && one.subject == notice.subject;
    if notice.lifetime == NoticeLifetime::Transient {
        all.retain(|one| one.lifetime != NoticeLifetime::Transient);
        all.insert(0, notice);
    } else if let Some(earlier) = all.iter_mut().find(is_same) {
        *earlier = notice;
    } else {
        match all.iter().filter(|one| one.topic == notice.topic).count() {
            ..MAX_PER_TOPIC => all.push(notice),
            MAX_PER_TOPIC => all.push(notices::further(notice.topic)),
            _ => {}
        }
    }
}

/// Removes the steps of the set-up that the end of the instance has cut short.
fn drop_unfinished_steps(status: &mut SpaceStatus) {
    let is_live = status.is_usable()
        || matches!(status.state, ObservedState::Provisioning | ObservedState::Starting);
    if let Some(workspace) = status.workspace.as_mut().filter(|_| !is_live) {
        workspace.steps.retain(|step| step.millis.is_some());
        workspace.reported.steps.retain(|step| step.millis.is_some());
    }
}
