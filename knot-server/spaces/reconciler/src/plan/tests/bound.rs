//! However an engine and an agent behave, a space settles in time, with a cause if it failed, and a
//! restart never shows a space as stopped.

use proptest::prelude::*;

use super::*;
use crate::plan::restart;

/// Every space must settle within this time. It covers the longest wait for dependencies, a start
/// of up to 15 minutes, the startup script and the stop of the old generation, each after an engine
/// has stopped responding.
const SETTLE_DEADLINE: Duration = Duration::from_secs(60 * 60);
/// How long a failed start takes in the model.
const START_DURATION: Duration = Duration::from_secs(15 * 60);
/// More steps than any space needs to settle.
const MAX_STEPS: usize = 400;

/// How the engine, the agent and the dependencies behave from now on.
#[derive(Clone, Copy, Debug)]
struct Behaviour {
    engine_answers: bool,
    starts_work: bool,
    stops_work: bool,
    agent_links: bool,
    /// 0: the script never finishes, 1: it fails, 2: it succeeds.
    startup: u8,
    stays_up: bool,
    dependencies_run: bool,
    restarts: u64,
}

fn behaviour() -> impl Strategy<Value = Behaviour> {
    let flag = any::<bool>;
    (flag(), flag(), flag(), flag(), 0_u8..3, flag(), flag(), 0_u64..3).prop_map(
        |(
            engine_answers,
            starts_work,
            stops_work,
            agent_links,
            startup,
            stays_up,
            dependencies_run,
            restarts,
        )| {
            Behaviour {
                engine_answers,
                starts_work,
                stops_work,
                agent_links,
                startup,
                stays_up,
                dependencies_run,
                restarts,
            }
        },
    )
}

/// A home and its engine, with the behaviour of the worker and a driver.
struct Model {
    space: Option<Space>,
    status: SpaceStatus,
    instances: Vec<Instance>,
    waiting_since: Option<Timestamp>,
    now: Timestamp,
    states: Vec<ObservedState>,
}

impl Model {
    fn become_state(&mut self, state: ObservedState) {
        if state != self.status.state {
            self.status.since = self.now;
        }
        self.status.state = state;
        self.states.push(state);
    }

    fn fail(&mut self, cause: &Cause, behaviour: Behaviour) {
        if cause.stops_instance() && behaviour.stops_work {
            self.instances.clear();
        }
        if let Cause::WaitedFor(generation, _) = cause {
            self.status.generation = *generation;
        }
        self.status.retry =
            restart::next_retry(cause, &self.status, behaviour.restarts, self.now).0;
        self.status.left_running = cause.leaves_running();
        self.status.cause = Some(format!("{cause:?}"));
        self.become_state(ObservedState::Failed);
    }

    /// Takes one step; returns `true` if the space is idle.
    fn step(&mut self, behaviour: Behaviour) -> bool {
        let report = Report {
            startup: match behaviour.startup {
                0 => Startup::Running,
                1 => Startup::Failed("no".to_owned()),
                _ => Startup::Done,
            },
            ..Report::default()
        };
        let dependencies = vec!["db".to_owned()];
        let step = next_step(&Inputs {
            me: ME,
            space: self.space.as_ref(),
            managed_elsewhere: false,
            deleted: self.space.is_none(),
            status: &self.status,
            instances: if behaviour.engine_answers { &self.instances } else { &[] },
            linked: behaviour.agent_links.then_some(self.status.generation),
            report: behaviour.agent_links.then_some(&report),
            restarts: behaviour.restarts,
            waits_for: if behaviour.dependencies_run { &[] } else { &dependencies },
            watched_since: Timestamp(0),
            waiting_since: self.waiting_since.unwrap_or(self.now),
            engine_unresponsive: !behaviour.engine_answers,
            begun_here: false,
            freshness: Freshness::Current,
            archived: true,
            target: &Target::default(),
            now: self.now,
        });
        let waits = matches!(step, Step::WaitFor(_) | Step::IdleFor(_))
            && !behaviour.engine_answers
            || matches!(step, Step::WaitFor(_));
        self.waiting_since = if waits { self.waiting_since.or(Some(self.now)) } else { None };
        match step {
            // Nothing is left to do. Moves and archived data do not occur in this model.
            Step::Idle | Step::HandOver(_) | Step::Archive | Step::Files(..) => return true,
            Step::IdleFor(limit) | Step::WaitFor(limit) => self.now = self.now.plus(limit),
            Step::SetState(state) => {
                self.become_state(state);
                if state == ObservedState::Stopped {
                    self.status.retry = None;
                }
            }
            Step::Start(generation) => {
                self.status.restarts += u64::from(self.status.retry.is_some());
                self.status.generation = generation;
                self.status.retry = None;
                self.become_state(ObservedState::Provisioning);
                if behaviour.starts_work {
                    let state = if behaviour.stays_up {
                        State::Running
                    } else {
                        State::Ended(Ended::default())
                    };
                    self.instances.push(instance_of(generation, state));
                    self.become_state(ObservedState::Starting);
                } else {
                    self.now = self.now.plus(START_DURATION);
                    self.status.cause = Some("the engine failed".to_owned());
                    self.become_state(ObservedState::Failed);
                }
            }
            Step::Stop(instance) if behaviour.stops_work => {
                self.instances.retain(|candidate| candidate.id != instance.id);
            }
            Step::Stop(_) => self.now = self.now.plus(Duration::from_secs(42)),
            Step::Fail(cause) => self.fail(&cause, behaviour),
            Step::RemoveLeftovers => self.become_state(ObservedState::Gone),
            Step::Health(_) | Step::ResetRestarts => self.status.restarts = 0,
        }
        false
    }
}

fn instance_of(generation: Generation, state: State) -> Instance {
    let owner = Owner { cluster: Uuid::nil(), home: ME.0 };
    let labels = Labels { owner, space: Uuid::nil(), generation, config_hash: String::new() };
    Instance { id: InstanceId(generation.to_string()), labels, state }
}

fn state() -> impl Strategy<Value = ObservedState> {
    prop::sample::select(vec![
        ObservedState::Created,
        ObservedState::Provisioning,
        ObservedState::Starting,
        ObservedState::Running,
        ObservedState::Stopping,
        ObservedState::Stopped,
        ObservedState::Failed,
        ObservedState::Deleting,
    ])
}

/// What the user requests.
#[derive(Clone, Copy, Debug)]
enum Request {
    Run,
    Restart,
    Stop,
    Delete,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_096))]

    #[test]
    fn every_space_settles_in_time(
        state in state(),
        request in prop::sample::select(vec![
            Request::Run, Request::Restart, Request::Stop, Request::Delete,
        ]),
        has_instance in any::<bool>(),
        behaviour in behaviour(),
    ) {
        // A space that is being deleted has a tombstone, which is permanent.
        prop_assume!(state != ObservedState::Deleting || matches!(request, Request::Delete));
        let n = u64::from(state != ObservedState::Created);
        let restart =
            if matches!(request, Request::Restart) { generation(n) } else { Generation::default() };
        let desired = match request {
            Request::Stop => DesiredState::Stopped,
            _ => DesiredState::Running,
        };
        let space = Space { restart, ..space(desired) };
        let mut model = Model {
            space: (!matches!(request, Request::Delete)).then_some(space),
            status: status(state, n),
            instances: if has_instance && n > 0 { vec![instance(1, State::Running)] } else { Vec::new() },
            waiting_since: None,
            now: Timestamp(0),
            states: vec![state],
        };
        // A space has settled if it is idle or has failed with a cause. A later retry is a new
        // attempt.
        let mut settled = false;
        for _ in 0..MAX_STEPS {
            settled = model.step(behaviour);
            let failed = model.status.state == ObservedState::Failed && model.status.cause.is_some();
            settled |= failed && model.states.len() > 1;
            if settled {
                break;
            }
        }
        prop_assert!(settled, "the space never settles: {:?} {:?}", model.states, model.status);
        let deadline = Timestamp(0).plus(SETTLE_DEADLINE);
        prop_assert!(model.now <= deadline, "{:?} at {}", model.states, model.now);
        let busy = matches!(
            model.status.state,
            ObservedState::Provisioning
                | ObservedState::Starting
                | ObservedState::Stopping
                | ObservedState::Deleting
        );
        prop_assert!(!busy, "the space is idle in {} after {:?}", model.status.state, model.states);
    }

    /// An earlier knot showed a restarting space as stopped.
    #[test]
    fn a_restarting_space_is_never_shown_as_stopped(behaviour in behaviour(), linked in any::<bool>()) {
        let state = if linked { ObservedState::Running } else { ObservedState::Starting };
        let mut model = Model {
            space: Some(Space { restart: generation(1), ..space(DesiredState::Running) }),
            status: status(state, 1),
            instances: vec![instance(1, State::Running)],
            waiting_since: None,
            now: Timestamp(0),
            states: vec![state],
        };
        for _ in 0..MAX_STEPS {
            if model.step(behaviour) {
                break;
            }
        }
        prop_assert!(!model.states.contains(&ObservedState::Stopped), "{:?}", model.states);
        if model.status.generation > generation(1) {
            let provisioning = |state: &&ObservedState| **state == ObservedState::Provisioning;
            let started = model.states.iter().filter(provisioning).count();
            prop_assert!(started as u64 <= 1 + behaviour.restarts + 1, "{:?}", model.states);
        }
    }
}
