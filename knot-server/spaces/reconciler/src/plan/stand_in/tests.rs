use knot_core::{generation::Generation, id::ChangeHash};
use knot_engine::{InstanceId, Labels, Owner, Platform};
use uuid::Uuid;

use super::*;

struct Case {
    actor: Actor,
    desired: Option<DesiredState>,
    job: Option<Job>,
    managed_elsewhere: bool,
    home: SpaceStatus,
    published: Option<StandInStatus>,
    now: i64,
}

impl Default for Case {
    /// The home became unreachable while the space ran.
    fn default() -> Self {
        let generation = Generation { term: 1, n: 3 };
        let home = SpaceStatus {
            state: ObservedState::Running,
            generation,
            engine_index: 10,
            ..SpaceStatus::default()
        };
        let job = Some(job(Some(State::Running), 10));
        let desired = Some(DesiredState::Running);
        Self {
            actor: Actor::Me,
            desired,
            job,
            managed_elsewhere: false,
            home,
            published: None,
            now: 0,
        }
    }
}

fn job(state: Option<State>, index: u64) -> Job {
    let owner = Owner { cluster: Uuid::nil(), home: Uuid::from_u128(2) };
    let generation = Generation { term: 1, n: 3 };
    let labels = Labels { owner, space: Uuid::nil(), generation, config_hash: String::new() };
    let (id, serves) = (InstanceId("job".to_owned()), Some(ChangeHash([7; 32])));
    Job { platform: Platform::Nomad, id, labels, desired_change: serves, state, index }
}

fn status(state: ObservedState, index: u64, message: Option<&str>) -> StandInStatus {
    let generation = Generation { term: 1, n: 3 };
    let message = message.map(str::to_owned);
    StandInStatus { state, since: Timestamp(0), generation, engine_index: index, message }
}

#[track_caller]
fn check(case: Case, expected: Step) {
    let inputs = Inputs {
        actor: case.actor,
        desired: case.desired,
        job: case.job.as_ref(),
        managed_elsewhere: case.managed_elsewhere,
        home: &case.home,
        published: case.published.as_ref(),
        now: Timestamp(case.now),
    };
    assert_eq!(next_step(&inputs), expected, "{inputs:?}");
}

#[test]
fn a_space_that_runs_as_its_home_reported_is_left_alone() {
    check(Case::default(), Step::Idle);
    check(Case { job: Some(job(Some(State::Running), 12)), ..Case::default() }, Step::Idle);
    check(Case { job: None, ..Case::default() }, Step::Idle);
}

#[test]
fn an_unwanted_space_is_stopped_and_reported() {
    for desired in [Some(DesiredState::Stopped), None] {
        let case = || Case { desired, ..Case::default() };
        let stopping = status(ObservedState::Stopping, 10, Some(STOPPING_MESSAGE));
        check(case(), Step::Publish(Some(stopping.clone())));
        let instance = job(Some(State::Running), 10).instance().unwrap();
        let begun = || Case { published: Some(stopping.clone()), ..case() };
        check(begun(), Step::Stop(instance));
        let failed = begun();
        let late = i64::try_from(STOP_DEADLINE.as_millis()).unwrap() + 1;
        let Step::Publish(Some(published)) = next_of(&Case { now: late, ..failed }) else {
            panic!("the failure is published")
        };
        assert_eq!(published.state, ObservedState::Failed);
        check(Case { published: Some(published), now: late, ..case() }, Step::Idle);
        let gone = Case { job: Some(job(None, 20)), ..begun() };
        let stopped = status(ObservedState::Stopped, 20, Some(STOPPED_MESSAGE));
        check(gone, Step::Publish(Some(stopped.clone())));
        check(Case { job: Some(job(None, 20)), published: Some(stopped), ..case() }, Step::Idle);
    }
}

fn next_of(case: &Case) -> Step {
    next_step(&Inputs {
        actor: case.actor,
        desired: case.desired,
        job: case.job.as_ref(),
        managed_elsewhere: case.managed_elsewhere,
        home: &case.home,
        published: case.published.as_ref(),
        now: Timestamp(case.now),
    })
}

#[test]
fn only_the_home_starts_a_space() {
    let stopped = || Case { job: Some(job(None, 20)), ..Case::default() };
    let waits = status(ObservedState::Stopped, 20, Some(WAITING_MESSAGE));
    check(stopped(), Step::Publish(Some(waits.clone())));
    check(Case { published: Some(waits), ..stopped() }, Step::Idle);
}

#[test]
fn a_job_that_serves_an_unknown_change_is_left_alone_and_reported() {
    for desired in [Some(DesiredState::Running), Some(DesiredState::Stopped), None] {
        let job = job(Some(State::Running), 20);
        let published = status(ObservedState::Running, 20, Some(&managed_elsewhere_message(&job)));
        let case =
            || Case { desired, managed_elsewhere: true, job: Some(job.clone()), ..Case::default() };
        check(case(), Step::Publish(Some(published.clone())));
        check(Case { published: Some(published), ..case() }, Step::Idle);
    }
}

#[test]
fn a_server_that_does_not_act_touches_nothing() {
    for actor in [Actor::Home, Actor::Another] {
        for managed_elsewhere in [false, true] {
            let desired = Some(DesiredState::Stopped);
            check(Case { actor, desired, managed_elsewhere, ..Case::default() }, Step::Idle);
        }
    }
}

#[test]
fn a_stand_in_status_is_withdrawn_once_the_home_has_seen_as_much() {
    let published = || Some(status(ObservedState::Stopped, 20, Some(STOPPED_MESSAGE)));
    let back = |index, now| {
        let home = SpaceStatus { engine_index: index, ..Case::default().home };
        let job = Some(job(None, now));
        Case { actor: Actor::Home, job, home, published: published(), ..Case::default() }
    };
    check(back(10, 20), Step::Idle);
    check(back(20, 20), Step::Publish(None));
    // Nomad was reinstalled, and its index started from scratch.
    check(back(3, 3), Step::Publish(None));
    check(Case { job: None, ..back(10, 20) }, Step::Publish(None));
}
