use knot_core::agent::workspace::MAX_PROBLEMS;
use knot_engine::{Ended, FailedService};
use knot_records::{
    ServicePhase, ServiceStatus, SetupProblem,
    SetupProblemKind::{self, ServiceFailed, ServiceRestarting},
};

use super::*;

#[test]
fn missing_volumes_are_recorded_once_and_only_by_a_server_that_may_act() {
    let lacking = || Seen { missing_volumes: vec!["data".to_owned()], ..running() };
    assert_eq!(decide(&Seen { freshness: Freshness::Restored, ..lacking() }).chores, []);
    assert_eq!(decide(&Seen { unreadable: true, ..lacking() }).chores, []);
    let mut seen = lacking();
    step(&mut seen, 0);
    assert_eq!(seen.status.files.missing, ["data"]);
    assert_eq!(decide(&seen).chores, []);
}

#[test]
fn only_the_notice_about_a_deleted_volume_ends() {
    let hidden = |name: &str| notices::volume_hidden("dev", name);
    let mut seen = Seen { deleted_volumes: vec!["old".to_owned()], ..running() };
    seen.status.notices = vec![hidden("old"), hidden("older")];
    step(&mut seen, 0);
    assert_eq!(seen.status.notices, [hidden("older")]);
    assert_eq!(decide(&seen).chores, []);
}

#[test]
fn refusals_leave_out_what_the_template_now_allows_and_delay_no_stop() {
    let refused = Some(vec!["a.example:443".to_owned(), "b.example:443".to_owned()]);
    let mut seen = Seen { refused, space: space(ME, DesiredState::Stopped), ..running() };
    seen.template.as_mut().unwrap().outgoing.extend(["a.example:443".to_owned()]);
    assert_eq!(step(&mut seen, 0).action, Action::Plan(Step::SetState(ObservedState::Stopping)));
    assert_eq!(seen.status.refused, ["b.example:443"]);
    assert_eq!(decide(&seen).chores, []);
}

#[test]
fn an_absent_agent_gets_addresses_and_then_counts_as_missing() {
    let mut seen = Seen { linked: None, ..running() };
    assert_eq!(step(&mut seen, 0).recheck, Some(Duration::from_secs(2)));
    assert_eq!(step(&mut seen, 4).chores, [Chore::SendAddresses]);
    assert_eq!(step(&mut seen, 6).chores, [Chore::Record(Event::AgentMissing(true))]);
    assert_eq!(step(&mut seen, 2).chores, []);
    seen.linked = Some(GENERATION);
    assert_eq!(step(&mut seen, 2).chores, [Chore::Record(Event::AgentMissing(false))]);
}

#[test]
fn the_absence_of_a_paused_agent_counts_from_the_end_of_the_pause() {
    let mut seen = running();
    step(&mut seen, 0);
    (seen.linked, seen.is_paused) = (None, true);
    for _ in 0..30 {
        assert_eq!(step(&mut seen, 2).chores, []);
    }
    assert_eq!(seen.status.state, ObservedState::Running);
    seen.is_paused = false;
    assert_eq!(step(&mut seen, 4).chores, [Chore::SendAddresses]);
    assert_eq!(step(&mut seen, 6).chores, [Chore::Record(Event::AgentMissing(true))]);
}

#[test]
fn a_pause_of_the_network_does_not_fail_a_long_start() {
    let mut seen = Seen { now: Timestamp(61_000), report: None, ..running() };
    seen.status.state = ObservedState::Starting;
    step(&mut seen, 0);
    seen.linked = None;
    assert!(matches!(step(&mut seen, 1).action, Action::Plan(Step::IdleFor(_))));
    assert_eq!(step(&mut seen, 600).action, Action::Plan(Step::Fail(plan::Cause::NoAgent)));
}

fn db() -> FailedService {
    FailedService { name: "db".to_owned(), id: String::new(), ended: Ended::default() }
}

fn news(
    recorded: &[(SetupProblemKind, &str)],
    failed: &[FailedService],
    restarting: &[FailedService],
) -> Vec<ServiceNews> {
    let states = Some(ServiceStates { ended: failed.to_vec(), restarting: restarting.to_vec() });
    let mut seen =
        Seen { services: Some(ServiceCheck { states, ..Default::default() }), ..running() };
    let problems =
        recorded.iter().map(|(kind, name)| SetupProblem::new(*kind, name, String::new()));
    seen.status.workspace.get_or_insert_default().home_problems.extend(problems);
    match decide(&seen).chores.pop() {
        Some(Chore::ReportServices(news)) => news,
        _ => Vec::new(),
    }
}

#[test]
fn the_failure_of_a_service_is_reported_once() {
    assert_eq!(news(&[(ServiceFailed, "web")], &[db()], &[db()]), [ServiceNews::Failed(db())]);
    assert_eq!(news(&[(ServiceFailed, "db")], &[db()], &[]), []);
    assert_eq!(news(&[(ServiceFailed, "web"); MAX_PROBLEMS], &[db()], &[]), []);
}

#[test]
fn a_service_that_keeps_ending_recovers_or_fails() {
    let (recorded, settled) = ([(ServiceRestarting, "db")], || ServiceNews::Settled(db().name));
    assert_eq!(news(&[], &[], &[db()]), [ServiceNews::Restarting(db())]);
    assert_eq!(news(&recorded, &[], &[db()]), []);
    assert_eq!(news(&recorded, &[], &[]), [settled()]);
    assert_eq!(news(&recorded, &[db()], &[]), [settled(), ServiceNews::Failed(db())]);
}

/// A space with the service `db`.
fn with_db(change: impl FnOnce(&mut ServiceStatus)) -> Seen {
    let (mut seen, mut service) = (running(), ServiceStatus::default());
    change(&mut service);
    seen.status.workspace.get_or_insert_default().service_states.insert(db().name, service);
    seen
}

#[test]
fn a_request_restarts_a_service_once_and_delays_no_stop() {
    let request = ServiceRestart::new(GENERATION, 0, Timestamp(0), false);
    let action = |mut seen: Seen, desired| {
        let space = seen.space.as_mut().unwrap();
        space.desired = desired;
        space.service_restarts.insert(db().name, request);
        decide(&seen).action
    };
    let restart = |request| Action::RestartService(db().name, request);
    let (runs, stops) = (DesiredState::Running, DesiredState::Stopped);
    assert_eq!(action(with_db(|_| {}), runs), restart(Some(request)));
    assert_eq!(
        action(with_db(|_| {}), stops),
        Action::Plan(Step::SetState(ObservedState::Stopping))
    );
    assert!(matches!(action(with_db(|one| one.restarts = 1), runs), Action::Plan(_)));
    let interrupted = with_db(|one| (one.restarts, one.phase) = (1, ServicePhase::Restarting));
    assert_eq!(action(interrupted, runs), restart(None));
}

#[test]
fn a_service_waits_for_the_restart_of_its_space() {
    let restarting = with_db(|one| one.phase = ServicePhase::Restarting);
    let mut seen = Seen { verdict: Some(Verdict::Pending), ..restarting };
    seen.space.as_mut().unwrap().restart = GENERATION;
    assert_eq!(decide(&seen).action, Action::Plan(Step::Idle));
}

#[test]
fn a_service_finishes_once_and_has_no_news_while_it_restarts() {
    let chores = |phase, status| {
        let mut one = db();
        one.ended.status = Some(status);
        let states = Some(ServiceStates { ended: vec![one], restarting: Vec::new() });
        let services = Some(ServiceCheck { states, ..Default::default() });
        decide(&Seen { services, ..with_db(|one| one.phase = phase) }).chores
    };
    let finished = Chore::ReportServices(vec![ServiceNews::Finished(db().name)]);
    assert_eq!(chores(ServicePhase::Settled, 0), [finished]);
    assert_eq!(chores(ServicePhase::Finished, 0), []);
    assert_eq!(chores(ServicePhase::Starting, 1), []);
}
