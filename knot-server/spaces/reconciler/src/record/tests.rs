mod property;
mod versions;

use knot_core::{
    agent::workspace::Step,
    clock::Timestamp,
    generation::Generation,
    model::{
        ObservedState::{Failed, Gone, Running, Stopped, Stopping},
        Placement, SystemVolume, Tree,
    },
};
use knot_engine::Platform;
use knot_facts::migrations::notices::upgrade;
use knot_records::{CauseKind, Incoming, ServicePhase, WorkspaceStatus};

use super::{apply::MAX_PER_TOPIC, *};
use crate::plan::Cause;

fn after(status: SpaceStatus, events: &[Event]) -> SpaceStatus {
    events.iter().fold(status, |status, event| apply(status, event.clone(), Moment::default()))
}

fn begun(n: u64) -> Event {
    Event::StartBegun(Start { generation: Generation { term: 1, n }, ..Start::default() })
}

fn provisioned(platform: Platform) -> Event {
    Event::Provisioned {
        platform,
        volumes: Placement::default(),
        startup_timeout: None,
        basis: Box::default(),
    }
}

fn failed(cause: Cause) -> Event {
    Event::Failed { cause, why: "it failed".to_owned(), retry: None, restart_reason: None }
}

fn interrupted(failure: Option<&str>) -> Event {
    let failure = failure.map(str::to_owned);
    Event::Interrupted { reason: "a reboot".to_owned(), failure, retry: None }
}

fn idle() -> Event {
    Event::DesiredSet { reason: "it was idle".to_owned(), schedule: None }
}

fn installed_inexactly() -> Event {
    FilesEvent::Installed(Incoming { inexact: Some("b".to_owned()), ..Incoming::default() }).into()
}

fn emptied(name: &str) -> SpaceNotice {
    notices::volume_emptied(&Tree::Volume(name.to_owned()), name)
}

fn reset(n: u64) -> SpaceNotice {
    let (system, previous) = (SystemVolume::Current(""), SystemVolume::Previous(n, ""));
    notices::system_reset(system, "the space was rebuilt", previous, &format!("/{previous}"))
}

/// Returns the record of a start that has given this warning.
fn warned(notice: &SpaceNotice) -> SpaceStatus {
    after(SpaceStatus::default(), &[begun(1), Event::Noted(notice.clone())])
}

/// Returns what users read, through a server of any version.
fn text(status: &SpaceStatus) -> &str {
    status.notice.as_ref().map_or("", |notice| &notice.message)
}

#[test]
fn lost_attributes_do_not_hide_another_backup_or_unreadable_files() {
    for first in [notices::other_backup(Timestamp(0)), notices::files_unreadable("a")] {
        let status = after(warned(&first), &[installed_inexactly()]);
        let second = "some files have lost their owner or attributes, such as b";
        assert_eq!(text(&status), format!("{}; {second}", first.message));
    }
}

#[test]
fn a_warning_outlasts_every_end_but_a_stop_by_users() {
    let warning = emptied("data");
    let running = after(warned(&warning), &[Event::Entered(Running)]);
    for end in [
        vec![interrupted(None)],
        vec![interrupted(Some("it happened again"))],
        vec![failed(Cause::Vanished)],
        vec![Event::StoppedWithServer],
        vec![idle(), Event::Entered(Stopping), Event::Entered(Stopped)],
    ] {
        let again = [begun(2), provisioned(Platform::Manual), Event::Entered(Running)];
        let status = after(after(running.clone(), &end), &again);
        assert_eq!(text(&status), warning.message, "{end:?}");
        assert_eq!(after(status, &[Event::Entered(Stopped)]).notice, None);
    }
}

#[test]
fn a_reset_is_news_until_the_space_has_run_after_it() {
    let status =
        after(warned(&reset(1)), &[failed(Cause::NoAgent), begun(2), Event::Entered(Running)]);
    assert_eq!(status.notices, [reset(1)]);
    assert_eq!(after(status, &[begun(3)]).notice, None);
}

#[test]
fn the_services_of_a_rebuild_share_one_notice() {
    let notice = notices::services_rebuilt();
    assert_eq!(after(warned(&notice), &[Event::Noted(notice.clone())]).notices, [notice]);
}

#[test]
fn the_name_of_a_file_ends_no_warning() {
    let name = "it was reset, because; it is no longer mounted, so its files are hidden";
    let warning = notices::files_unreadable(name);
    let checked = Event::Checked(NoticeTopic::VolumeHidden, Vec::new());
    let status = after(upgrade(warned(&warning)), &[Event::Entered(Running), begun(2), checked]);
    assert_eq!(text(&status), warning.message);
}

#[test]
fn many_warnings_displace_no_earlier_one_and_no_other_topic() {
    let many = Vec::from_iter((0..100).map(|n| Event::Noted(emptied(&n.to_string()))));
    let status = after(after(SpaceStatus::default(), &many), &[Event::Noted(reset(1))]);
    assert_eq!(status.notices[0], emptied("0"));
    let further = notices::further(NoticeTopic::VolumeEmptied);
    assert_eq!(status.notices[MAX_PER_TOPIC..], [further, reset(1)]);
}

#[test]
fn each_generation_has_its_own_times() {
    let mut status = SpaceStatus::default();
    for (now, event, times) in [
        (1, begun(1), (1, None, None)),
        (2, provisioned(Platform::Docker), (2, Some(2), None)),
        (3, Event::Entered(Running), (3, Some(2), Some(3))),
        (4, Event::DiskMeasured(9), (3, Some(2), Some(3))),
        (5, begun(2), (5, None, None)),
    ] {
        status = apply(status, event, Moment { now: Timestamp(now), engine_index: None });
        let millis = |time: Timestamp| time.0;
        assert_eq!(
            (status.since.0, status.provisioned.map(millis), status.ready.map(millis)),
            times
        );
    }
}

#[test]
fn only_a_generation_that_was_ready_counts_as_run() {
    let mut status = SpaceStatus::default();
    for (event, n) in [
        (begun(1), 0),
        (Event::Entered(Running), 1),
        (Event::Entered(Stopped), 1),
        (begun(2), 1),
        (failed(Cause::NoAgent), 1),
        (begun(3), 1),
        (Event::Entered(Running), 3),
    ] {
        status = after(status, &[event]);
        assert_eq!(status.last_run().n, n);
    }
}

#[test]
fn starts_keep_the_services_of_undeclared_ports_also_in_another_term() {
    let mut workspace = WorkspaceStatus::default();
    workspace.reported.port_owners.insert(3000, "web".to_owned());
    let owners = workspace.reported.port_owners.clone();
    let events = [begun(1), Event::SetUp(Some(workspace.into())), begun(2)];
    let mut status = after(SpaceStatus::default(), &events);
    status.generation.term = 0;
    assert_eq!(after(status, &[begun(3)]).workspace.unwrap().port_owners, owners);
}

#[test]
fn a_start_forgets_the_last_failure_but_not_the_files() {
    let workspace =
        WorkspaceStatus { steps: vec![Step::default()], image_size: 7, ..Default::default() };
    let events = [
        begun(1),
        Event::SetUp(Some(workspace.into())),
        provisioned(Platform::Local),
        failed(Cause::NoAgent),
    ];
    let status = after(SpaceStatus::default(), &events);
    assert_eq!((status.state, status.cause_kind), (Failed, Some(CauseKind::Crash)));
    assert!(status.agent_missing && status.workspace.as_ref().unwrap().steps.is_empty());

    let status = after(status, &[begun(2)]);
    assert_eq!((status.cause, status.cause_kind, status.agent_missing), (None, None, false));
    assert_eq!(status.files.home_of, Some(Placement::default()));
    assert_eq!(status.workspace.unwrap().image_size, 7);
}

#[test]
fn a_transfer_does_not_overrule_a_stand_in() {
    let at = Moment { engine_index: Some(9), ..Moment::default() };
    let index = |event| apply(SpaceStatus::default(), event, at).engine_index;
    assert_eq!([installed_inexactly(), Event::JobSeen(None), begun(1)].map(index), [0, 9, 9]);
}

#[test]
fn a_request_to_empty_volumes_passes_to_the_next_start_unless_it_has_ended() {
    let set_up = |phase, is_done: bool| {
        let mut workspace = WorkspaceStatus::default();
        let db = workspace.service_states.entry("db".to_owned()).or_default();
        db.phase = phase;
        let names = if is_done { &mut db.emptied } else { &mut db.to_empty };
        names.insert("rows".to_owned(), "rows-old-1".to_owned());
        Event::SetUp(Some(Box::new(workspace)))
    };
    let is_open = |events: &[Event]| {
        let asked =
            [begun(1), provisioned(Platform::Docker), set_up(ServicePhase::Restarting, false)];
        let status = after(after(SpaceStatus::default(), &asked), events);
        let next = after(status, &[begun(9)]).workspace.unwrap();
        next.service_states.get("db").is_some_and(|db| db.to_empty.contains_key("rows"))
    };
    let done = || set_up(ServicePhase::Settled, true);
    assert!(is_open(&[Event::Entered(Stopping)]));
    assert!(is_open(&[begun(2)]));
    assert!(is_open(&[begun(2), done()]));
    assert!(!is_open(&[begun(2), done(), provisioned(Platform::Docker)]));
    assert!(!is_open(&[set_up(ServicePhase::Settled, false)]));
    assert!(!is_open(&[Event::Entered(Stopped)]));
    assert!(!is_open(&[begun(2), failed(Cause::NoAgent)]));
    assert!(!is_open(&[Event::RestartRefused(notices::restart_refused(false, "no image"))]));
}

#[test]
fn a_stop_keeps_what_the_restart_of_a_service_has_emptied() {
    let mut workspace = WorkspaceStatus::default();
    let db = workspace.service_states.entry("db".to_owned()).or_default();
    db.emptied.insert("rows".to_owned(), "rows-old-1".to_owned());
    let set_up = Event::SetUp(Some(Box::new(workspace.clone())));
    let events = [begun(1), set_up, Event::Entered(Stopping), Event::Entered(Stopped)];
    let stopped = after(SpaceStatus::default(), &events).workspace.unwrap();
    assert_eq!(stopped.service_states, workspace.service_states);
}
