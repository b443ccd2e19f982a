//! Waits for the outcome of a request to a space. This file decides what each state of the space means for the request.

mod follow;
mod service;
mod setup;

pub(crate) use self::follow::outcome;
pub(crate) use self::service::service_of;
pub(crate) use self::setup::{check_setup, is_unfinished, linger};
use super::failure::Failure;
use knot_api::{Desired, NoticeTopic, Observed, RestartRefusal, Setup, Space};

/// The outcome to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The space is running.
    Running,
    /// The space is running with a later generation than before.
    Restarted,
    /// The space is stopped.
    Stopped,
    /// The space has been deleted.
    Gone,
    /// The space has no pending move, has at least this term, and runs if it should.
    Moved { min_term: u64 },
    /// The space runs on its new home, if it should.
    Recovered,
    /// The space has the files of its original.
    Copied,
}

impl Goal {
    fn past_participle(self) -> &'static str {
        match self {
            Self::Running => "started",
            Self::Restarted => "restarted",
            Self::Stopped => "stopped",
            Self::Gone => "deleted",
            Self::Moved { .. } => "moved",
            Self::Recovered => "recovered",
            Self::Copied => "copied",
        }
    }
}

/// An outcome to wait for, and the state of the space before the request.
#[derive(Clone, Debug)]
pub(crate) struct Expectation {
    goal: Goal,
    before: Option<Before>,
    /// Whether the time limit begins again while the space is being set up.
    is_patient: bool,
    /// Whether a running space must also have ended its set-up.
    needs_setup: bool,
    /// The service that restarts instead of the space.
    service: Option<service::Restart>,
}

#[derive(Clone, Debug)]
struct Before {
    generation: Option<(u64, u64)>,
    /// Generation and time of a failure that had happened before the request.
    failure: Option<(Option<String>, Option<String>)>,
    was_running: bool,
    refusal: Option<RestartRefusal>,
}

/// What the state of a space means for the goal.
#[derive(Clone, Debug, PartialEq, Eq)]
enum WaitStatus {
    Waiting,
    Reached,
    Failed(String),
    /// The home leaves the space running, with this message.
    Refused(String),
    /// A later request asked for the opposite.
    Overruled,
}

impl Expectation {
    /// Expects `goal` of a space that was like `before`, or of a new one if that is `None`.
    pub(crate) fn new(goal: Goal, before: Option<&Space>) -> Self {
        let before = before.map(|space| Before {
            generation: generation(space),
            was_running: space.observed == Observed::Running,
            refusal: space.restart_refusal.clone(),
            failure: (space.observed == Observed::Failed)
                .then(|| (space.generation.clone(), space.since.clone())),
        });
        Self { goal, before, is_patient: false, needs_setup: false, service: None }
    }

    /// Expects the restart of a service, in a space that was like `before`.
    pub(crate) fn of_service(before: &Space, name: &str, empties_volumes: bool) -> Self {
        let service = Some(service::Restart::new(before, name, empties_volumes));
        Self { service, ..Self::new(Goal::Restarted, Some(before)) }
    }

    /// Lets the wait exceed its time limit while a repository is cloned, built or set up.
    pub(crate) fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// Also waits for the commands that come after a repository's `waitFor`.
    pub(crate) fn with_setup(self) -> Self {
        Self { needs_setup: true, ..self }
    }

    /// Like [`check_setup`]. If the space has run all along, only a failed step counts: later problems, such as a
    /// missing extension, are not those of its start.
    pub(crate) fn check_setup(&self, space: &Space) -> Result<(), Failure> {
        let has_run = self
            .before
            .as_ref()
            .is_some_and(|before| before.was_running && before.generation == generation(space));
        let mut steps = space.setup.iter().flat_map(|setup| &setup.steps);
        if has_run && !steps.any(|step| step.failed) { Ok(()) } else { check_setup(space) }
    }

    fn evaluate(&self, space: &Space) -> WaitStatus {
        if let Some(service) = &self.service {
            if !service.is_with_space(space) {
                return service.evaluate(space);
            }
            return match self.evaluate_goal(space) {
                WaitStatus::Reached => service.outcome(space),
                status => status,
            };
        }
        match self.evaluate_goal(space) {
            WaitStatus::Reached if self.needs_setup && is_unfinished(space) => WaitStatus::Waiting,
            status => status,
        }
    }

    fn evaluate_goal(&self, space: &Space) -> WaitStatus {
        let overruled = match self.goal {
            Goal::Running | Goal::Restarted => space.desired == Desired::Stopped,
            Goal::Stopped => space.desired == Desired::Running,
            Goal::Gone => false,
            Goal::Moved { min_term } => return arrival(space, min_term),
            Goal::Recovered => return arrival(space, 0),
            Goal::Copied => {
                return match space.copying.as_ref().map(|copying| &copying.failure) {
                    None => WaitStatus::Reached,
                    Some(None) => WaitStatus::Waiting,
                    Some(Some(why)) => WaitStatus::Failed(why.clone()),
                };
            }
        };
        if overruled {
            return WaitStatus::Overruled;
        }
        let reached = match (self.goal, space.observed) {
            (Goal::Running, Observed::Running) => true,
            (Goal::Restarted, Observed::Running) => {
                generation(space) > self.before.as_ref().and_then(|before| before.generation)
            }
            (Goal::Stopped, Observed::Stopped | Observed::Created) => true,
            (Goal::Gone, Observed::Gone) => true,
            _ => false,
        };
        if reached {
            return WaitStatus::Reached;
        }
        if let (Goal::Running | Goal::Restarted, Some(before), Some(refusal)) =
            (self.goal, &self.before, &space.restart_refusal)
            && before.refusal.as_ref() != Some(refusal)
        {
            return WaitStatus::Refused(refusal.message.clone());
        }
        let failure = (space.generation.clone(), space.since.clone());
        let is_known =
            self.before.as_ref().is_some_and(|before| before.failure.as_ref() == Some(&failure));
        if space.observed == Observed::Failed && !is_known {
            return WaitStatus::Failed(
                space.cause.clone().unwrap_or_else(|| "unknown cause".to_owned()),
            );
        }
        WaitStatus::Waiting
    }

    /// Returns the progress message for the current state.
    fn message(&self, space: &Space) -> String {
        if let Some(service) = self.service.as_ref().filter(|_| space.home_reachable) {
            return service.message(space);
        }
        let state = space.observed.to_string();
        let step = space.setup.as_ref().and_then(Setup::current_step);
        if let Some(step) = step.filter(|_| is_being_set_up(space)) {
            return format!("{state}, {}", step.name);
        }
        let cause = cause_without(space, &[NoticeTopic::Rebuild, NoticeTopic::Volume]);
        let cause = Some(cause).filter(|rest| !rest.is_empty());
        match (space.observed, &cause) {
            (Observed::Unreachable, _) => {
                format!("its server {} cannot be reached; waiting", space.home)
            }
            (_, Some(cause)) if space.moving_to.is_some() || space.copying.is_some() => {
                format!("{state}, {cause}")
            }
            (Observed::Created | Observed::Stopped | Observed::Failed | Observed::Running, _) => {
                format!("{state}, waiting for {}", space.home)
            }
            (_, Some(cause)) => format!("{state}, {cause}"),
            (_, None) => state,
        }
    }
}

fn is_being_set_up(space: &Space) -> bool {
    let is_starting = matches!(space.observed, Observed::Provisioning | Observed::Starting);
    is_unfinished(space) || (is_starting && (space.repository.is_some() || space.setup.is_some()))
}

/// Evaluates a space that must get a new home.
fn arrival(space: &Space, min_term: u64) -> WaitStatus {
    // The cause may reach this server a moment after the end of the move.
    let failed = || space.cause.clone().map_or(WaitStatus::Waiting, WaitStatus::Failed);
    match (space.desired, state_in_term(space)) {
        _ if space.moving_to.is_some() => WaitStatus::Waiting,
        _ if space.term < min_term => failed(),
        (Desired::Stopped, _) | (_, Some(Observed::Running)) => WaitStatus::Reached,
        (_, Some(Observed::Failed)) => failed(),
        _ => WaitStatus::Waiting,
    }
}

/// Returns the observed state, unless it is left over from an earlier term.
pub(crate) fn state_in_term(space: &Space) -> Option<Observed> {
    generation(space).filter(|(term, _)| *term == space.term).map(|_| space.observed)
}

fn generation(space: &Space) -> Option<(u64, u64)> {
    let (term, number) = space.generation.as_deref()?.split_once('.')?;
    Some((term.parse().ok()?, number.parse().ok()?))
}

/// Returns the cause of a space without the notices of these topics.
pub(crate) fn cause_without(space: &Space, topics: &[NoticeTopic]) -> String {
    let mut rest = format!("; {}; ", space.cause.as_deref().unwrap_or_default());
    for notice in space.notices.iter().filter(|one| topics.contains(&one.topic)) {
        rest = rest.replacen(&format!("; {}; ", notice.message), "; ", 1);
    }
    rest.strip_prefix("; ").and_then(|rest| rest.strip_suffix("; ")).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(desired: Desired, observed: Observed, generation: Option<&str>) -> Space {
        let text = |text: &str| text.to_owned();
        Space {
            id: text("1"),
            idle_timeout: None,
            next_stop: None,
            name: text("dev"),
            owner: text("anna"),
            owner_id: text("2"),
            template: text("rust"),
            template_id: text("3"),
            template_icon: String::new(),
            heads: Vec::new(),
            disabled_features: Vec::new(),
            desired,
            observed,
            enterable: false,
            apart: false,
            awaits_restart: false,
            restart_due: false,
            cause: None,
            notices: Vec::new(),
            health: None,
            since: Some(text("2026-11-22T14:39:05Z")),
            generation: generation.map(text),
            config_hash: None,
            driver: None,
            home: text("alpha"),
            home_id: text("4"),
            home_reachable: true,
            route: None,
            update_available: false,
            parameters: Default::default(),
            conflicts: Vec::new(),
            description: String::new(),
            note: String::new(),
            shares: Vec::new(),
            offered_to: Vec::new(),
            resting: Vec::new(),
            alt_names: Default::default(),
            forwards: Vec::new(),
            depends_on: Vec::new(),
            term: 1,
            deadline: None,
            confined_to: None,
            deleted_token: None,
            refused: Vec::new(),
            restart_refusal: None,
            setback: None,
            undo: None,
            effects: Vec::new(),
            moving_to: None,
            empty_volumes: false,
            other_copies: Vec::new(),
            persistent_paths: None,
            service_volumes: Vec::new(),
            files: None,
            continuation: None,
            system: None,
            copying: None,
            repository: None,
            setup: None,
            created: text("2026-11-22T14:39:05Z"),
        }
    }

    #[test]
    fn a_restart_ends_when_a_later_generation_runs() {
        let before = space(Desired::Running, Observed::Running, Some("1.9"));
        let expectation = Expectation::new(Goal::Restarted, Some(&before));
        assert_eq!(
            expectation.evaluate(&before),
            WaitStatus::Waiting,
            "the old generation is still running"
        );
        for (generation, status) in [
            ("1.8", WaitStatus::Waiting),
            ("1.10", WaitStatus::Reached),
            ("2.1", WaitStatus::Reached),
        ] {
            let now = space(Desired::Running, Observed::Running, Some(generation));
            assert_eq!(expectation.evaluate(&now), status, "{generation}");
        }
    }

    #[test]
    fn later_commands_are_awaited_on_request() {
        let done = space(Desired::Running, Observed::Running, Some("1.1"));
        let mut early = done.clone();
        early.setup.get_or_insert_default().unfinished = true;
        for goal in [Goal::Running, Goal::Restarted, Goal::Recovered, Goal::Moved { min_term: 1 }] {
            let plain = Expectation::new(goal, None);
            assert_eq!(plain.evaluate(&early), WaitStatus::Reached);
            let whole = plain.with_setup();
            assert_eq!(whole.evaluate(&early), WaitStatus::Waiting);
            assert_eq!(whole.evaluate(&done), WaitStatus::Reached);
        }
    }

    #[test]
    fn the_restart_of_a_service_ends_with_the_outcome_of_its_own_request() {
        use knot_api::ServiceState::{Failed, Restarting, Running, Starting};
        let with = |generation, restarts, state, refusal: Option<&str>| {
            let mut db = knot_api::Service::default();
            (db.name, db.restarts, db.state) = ("db".to_owned(), restarts, state);
            db.refusal = refusal.map(str::to_owned);
            let mut space = space(Desired::Running, Observed::Running, Some(generation));
            space.setup.get_or_insert_default().service_states.push(db);
            space
        };
        let before = with("1.1", 1, Failed, Some("earlier"));
        let expectation = Expectation::of_service(&before, "db", false);
        for now in [before, with("1.1", 2, Restarting, None), with("1.1", 2, Starting, None)] {
            assert_eq!(expectation.evaluate(&now), WaitStatus::Waiting);
        }
        assert_eq!(expectation.evaluate(&with("1.1", 2, Running, None)), WaitStatus::Reached);
        let stopping = |state| Space { desired: Desired::Stopped, ..with("1.1", 2, state, None) };
        assert_eq!(expectation.evaluate(&stopping(Restarting)), WaitStatus::Waiting);
        for now in [
            stopping(knot_api::ServiceState::Stopped),
            Space { home_reachable: false, ..stopping(Restarting) },
            with("1.1", 2, Failed, None),
            with("1.1", 2, Running, Some("late")),
            with("1.2", 0, Running, None),
        ] {
            assert!(matches!(expectation.evaluate(&now), WaitStatus::Refused(_)));
        }
    }

    #[test]
    fn a_request_for_empty_volumes_outlasts_the_restart_of_the_space() {
        use knot_api::ServiceState::{Failed, Running, Stopped};
        let with = |observed, generation, state| {
            let mut db = knot_api::Service::default();
            (db.name, db.state) = ("db".to_owned(), state);
            let mut space = space(Desired::Running, observed, Some(generation));
            space.setup.get_or_insert_default().service_states.push(db);
            space
        };
        let before = with(Observed::Running, "1.1", Running);
        let status = |now: Space| Expectation::of_service(&before, "db", true).evaluate(&now);
        for now in [
            with(Observed::Stopping, "1.1", Stopped),
            space(Desired::Running, Observed::Provisioning, Some("1.2")),
            with(Observed::Starting, "1.2", Running),
        ] {
            assert_eq!(status(now), WaitStatus::Waiting);
        }
        assert_eq!(status(with(Observed::Running, "1.2", Running)), WaitStatus::Reached);
        assert!(matches!(status(with(Observed::Failed, "1.2", Stopped)), WaitStatus::Failed(_)));
        for now in [
            with(Observed::Running, "1.2", Failed),
            space(Desired::Running, Observed::Running, Some("1.2")),
            Space { desired: Desired::Stopped, ..with(Observed::Stopping, "1.1", Stopped) },
        ] {
            assert!(matches!(status(now), WaitStatus::Refused(_)));
        }
    }

    #[test]
    fn only_a_new_refusal_ends_a_restart() {
        let refused = |number| {
            let mut space = space(Desired::Running, Observed::Running, Some("1.1"));
            space.restart_refusal.get_or_insert_default().number = number;
            space
        };
        let expectation = Expectation::new(Goal::Restarted, Some(&refused(1)));
        assert_eq!(expectation.evaluate(&refused(1)), WaitStatus::Waiting);
        assert_eq!(expectation.evaluate(&refused(2)), WaitStatus::Refused(String::new()));
    }

    #[test]
    fn an_earlier_failure_is_not_the_outcome() {
        let before = space(Desired::Stopped, Observed::Failed, Some("1.1"));
        let expectation = Expectation::new(Goal::Running, Some(&before));
        let same = Space { desired: Desired::Running, ..before };
        assert_eq!(expectation.evaluate(&same), WaitStatus::Waiting);
        let again = Space { since: Some("2026-11-22T14:40:00Z".to_owned()), ..same.clone() };
        assert_eq!(expectation.evaluate(&again), WaitStatus::Failed("unknown cause".to_owned()));
        assert!(
            matches!(Expectation::new(Goal::Running, None).evaluate(&same), WaitStatus::Failed(_)),
            "a new space has no earlier failure"
        );
    }

    #[test]
    fn progress_leaves_out_the_notices_about_files() {
        let mut space = space(Desired::Stopped, Observed::Stopping, None);
        let notices = serde_json::json!([
            {"topic": "rebuild", "message": "reset"},
            {"topic": "volume", "message": "old"},
            {"topic": "newer", "message": "slow"},
        ]);
        space.notices = serde_json::from_value(notices).unwrap();
        for (cause, message) in [("reset; old", "stopping"), ("slow; old", "stopping, slow")] {
            space.cause = Some(cause.to_owned());
            assert_eq!(Expectation::new(Goal::Stopped, None).message(&space), message);
        }
    }

    #[test]
    fn a_request_for_the_opposite_ends_the_wait() {
        let expectation = Expectation::new(Goal::Running, None);
        assert_eq!(
            expectation.evaluate(&space(Desired::Stopped, Observed::Stopping, None)),
            WaitStatus::Overruled
        );
        let expectation = Expectation::new(Goal::Stopped, None);
        assert_eq!(
            expectation.evaluate(&space(Desired::Running, Observed::Running, None)),
            WaitStatus::Overruled
        );
        assert_eq!(
            expectation.evaluate(&space(Desired::Stopped, Observed::Created, None)),
            WaitStatus::Reached
        );
    }
}
