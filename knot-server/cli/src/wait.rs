//! Waits for the outcome of a request to a space. Follows the server's events, and reconnects until
//! a deadline.

mod service;
mod setup;

use std::{cell::Cell, pin::pin, time::Duration};

use knot_protocol::backoff::Backoff;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::service::service_of;
pub(crate) use self::setup::{check_setup, is_unfinished, linger};
use super::client::{ApiResponse, Client};
use super::continuation;
use super::events::Decoder;
use super::failure::{Exit, Failure};
use super::progress::Progress;
use super::time::format_duration;
use knot_api::{Desired, Observed, RestartRefusal, Setup, Space, SpaceDeleted, routes};

/// Time without events after which the space is read again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to ask for an offer to continue the space, while its home is unreachable.
const OFFER_INTERVAL: Duration = Duration::from_secs(2);

/// The longest patient wait. The home has shorter deadlines for the build and the creation commands.
const MAX_SETUP: Duration = Duration::from_secs(4 * 60 * 60);

/// The delays before reconnecting.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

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
    pub(crate) fn of_service(before: &Space, name: &str) -> Self {
        let service = Some(service::Restart::new(before, name));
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
            return service.evaluate(space);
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
        match (space.observed, &space.cause) {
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

/// Waits until the space `first` is as expected. Returns it, or `None` if it was deleted.
pub(crate) async fn outcome(
    client: &Client,
    expectation: &Expectation,
    first: &Space,
    limit: Duration,
    progress: &Progress,
) -> Result<Option<ApiResponse<Space>>, Failure> {
    let (id, name, set_up_at) = (first.id.as_str(), first.name.as_str(), Cell::new(None));
    let has_home = Cell::new(first.home_reachable);
    let setback = Cell::new(first.setback.clone());
    let waiting = Waiting { client, expectation, id, name, progress, set_up_at, has_home, setback };
    let began = Instant::now();
    let follow = async {
        let (mut follow, mut deadline) = (pin!(waiting.follow()), began + limit);
        loop {
            let result = timeout_at(deadline, &mut follow).await;
            let later = waiting.set_up_at.get().map(|at| (at + limit).min(began + MAX_SETUP));
            match later.filter(|later| expectation.is_patient && *later > deadline) {
                Some(later) if result.is_err() => deadline = later,
                _ => return result,
            }
        }
    };
    progress.note_setback(first);
    progress.report(&expectation.message(first));
    let display = async { tokio::join!(progress.run(), waiting.print_offer()) };
    let result = tokio::select! {
        result = follow => result,
        _ = display => return Err(Failure::local("the progress display ended unexpectedly")),
    };
    result.unwrap_or_else(|_| {
        let (name, state, limit) = (&first.name, progress.state(), format_duration(limit));
        let why = waiting.setback.take().map(|why| format!("; {why}")).unwrap_or_default();
        Err(Failure::timed_out(format!(
            "{name} was not {} within {limit} ({state}{why}); the server continues: check with `knot space show {name}`, or \
             wait longer with --timeout",
            if expectation.needs_setup && waiting.set_up_at.get().is_some() { "set up" } else { expectation.goal.past_participle() }
        )))
    })
}

struct Waiting<'a> {
    client: &'a Client,
    expectation: &'a Expectation,
    id: &'a str,
    name: &'a str,
    progress: &'a Progress,
    /// When the space was last seen being set up. It is read at least once in each [`IDLE_TIMEOUT`].
    set_up_at: Cell<Option<Instant>>,
    /// Whether the home was reachable when the space was last read.
    has_home: Cell<bool>,
    /// The setback of the space when it was last read.
    setback: Cell<Option<String>>,
}

/// Outcome of a wait: the space in the expected state, or `None` if it was deleted.
type Outcome = Option<ApiResponse<Space>>;

impl Waiting<'_> {
    /// Prints the offer to continue the space, as soon as there is one. Events do not carry it.
    async fn print_offer(&self) {
        loop {
            if !self.has_home.get()
                && let Some(offer) = continuation::message(self.client, self.id).await
            {
                return self.progress.note(&format!("knot: {offer}"));
            }
            sleep(OFFER_INTERVAL).await;
        }
    }

    /// Follows the space, and reconnects when the connection is lost.
    async fn follow(&self) -> Result<Outcome, Failure> {
        let mut backoff = BACKOFF;
        loop {
            let connected = Instant::now();
            match self.follow_connection().await {
                Ok(Some(end)) => return Ok(end),
                Ok(None) => (),
                Err(failure) if failure.is_transient() => {
                    self.progress.report(&format!("{failure}; retrying"))
                }
                Err(failure) => return Err(failure),
            }
            if connected.elapsed() > BACKOFF.longest {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Follows the space over one connection. Returns `None` if the connection ended first.
    async fn follow_connection(&self) -> Result<Option<Outcome>, Failure> {
        let mut stream = self.client.events().await?;
        // Events do not include changes from before the stream began.
        if let Some(end) = self.read().await? {
            return Ok(Some(end));
        }
        let mut decoder = Decoder::default();
        // Keep-alives do not count as events.
        let mut idle = Instant::now() + IDLE_TIMEOUT;
        loop {
            let Ok(chunk) = timeout_at(idle, self.client.chunk(&mut stream)).await else {
                if let Some(end) = self.read().await? {
                    return Ok(Some(end));
                }
                idle = Instant::now() + IDLE_TIMEOUT;
                continue;
            };
            let Some(chunk) = chunk? else {
                return Ok(None);
            };
            for event in decoder.feed(&chunk).map_err(Failure::not_knot)? {
                idle = Instant::now() + IDLE_TIMEOUT;
                if let Some(end) = self.event(&event.name, &event.data)? {
                    return Ok(Some(end));
                }
            }
        }
    }

    async fn read(&self) -> Result<Option<Outcome>, Failure> {
        match self.client.get::<Space>(&routes::GET_SPACE.at([self.id])).await {
            Ok(response) => self.evaluate(response),
            Err(failure)
                if failure.exit() == Exit::NotFound && self.expectation.goal == Goal::Gone =>
            {
                Ok(Some(None))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Handles an event. Ignores those of other spaces, and unknown ones from a later server
    /// version.
    fn event(&self, name: &str, data: &str) -> Result<Option<Outcome>, Failure> {
        match name {
            "space" => {
                let Ok(raw) = serde_json::from_str::<Value>(data) else { return Ok(None) };
                match serde_json::from_value::<Space>(raw.clone()) {
                    Ok(value) if value.id == self.id => {
                        self.evaluate(ApiResponse { value, raw, now: None })
                    }
                    _ => Ok(None),
                }
            }
            "space-deleted" => match serde_json::from_str::<SpaceDeleted>(data) {
                Ok(deleted) if deleted.id != self.id => Ok(None),
                Ok(_) if self.expectation.goal == Goal::Gone => Ok(Some(None)),
                Ok(_) => {
                    Err(Failure::operation(format!("{} was deleted by a later request", self.name)))
                }
                Err(_) => Ok(None),
            },
            _ => Ok(None),
        }
    }

    fn evaluate(&self, space: ApiResponse<Space>) -> Result<Option<Outcome>, Failure> {
        let name = self.name;
        self.has_home.set(space.value.home_reachable);
        match self.expectation.evaluate(&space.value) {
            WaitStatus::Reached if self.expectation.goal == Goal::Gone => Ok(Some(None)),
            WaitStatus::Reached => Ok(Some(Some(space))),
            WaitStatus::Waiting => {
                let is_awaited =
                    self.expectation.needs_setup || space.value.observed != Observed::Running;
                if is_awaited && is_being_set_up(&space.value) {
                    self.set_up_at.set(Some(Instant::now()));
                }
                self.progress.note_setback(&space.value);
                self.setback.set(space.value.setback.clone());
                self.progress.report(&self.expectation.message(&space.value));
                Ok(None)
            }
            WaitStatus::Failed(cause) if space.value.enterable => Err(Failure::operation(format!(
                "{name} could not be {}: {cause}; it still runs: enter it with `knot space terminal {name}`",
                self.expectation.goal.past_participle()
            ))),
            WaitStatus::Failed(cause)
                if space.value.observed == Observed::Failed
                    && matches!(self.expectation.goal, Goal::Running | Goal::Restarted) =>
            {
                Err(Failure::operation(format!(
                    "{name} could not be {}: {cause}; its owner reaches any files on its server with `knot cp` and `knot rm`",
                    self.expectation.goal.past_participle()
                )))
            }
            WaitStatus::Failed(cause) => Err(Failure::operation(format!(
                "{name} could not be {}: {cause}",
                self.expectation.goal.past_participle()
            ))),
            WaitStatus::Refused(message) => Err(Failure::operation(message)),
            WaitStatus::Overruled => Err(Failure::operation(format!(
                "a later request replaced this one: {name} should now be {}",
                space.value.desired
            ))),
        }
    }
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
            cause: None,
            rebuild_notices: Vec::new(),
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
            alt_names: Default::default(),
            forwards: Vec::new(),
            depends_on: Vec::new(),
            term: 1,
            deadline: None,
            confined_to: None,
            refused: Vec::new(),
            restart_refusal: None,
            setback: None,
            moving_to: None,
            empty_volumes: false,
            other_copies: Vec::new(),
            persistent_paths: None,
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
        let expectation = Expectation::of_service(&before, "db");
        for now in [before, with("1.1", 2, Restarting, None), with("1.1", 2, Starting, None)] {
            assert_eq!(expectation.evaluate(&now), WaitStatus::Waiting);
        }
        assert_eq!(expectation.evaluate(&with("1.1", 2, Running, None)), WaitStatus::Reached);
        for now in [
            with("1.1", 2, Failed, None),
            with("1.1", 2, Running, Some("late")),
            with("1.2", 0, Running, None),
        ] {
            assert!(matches!(expectation.evaluate(&now), WaitStatus::Refused(_)));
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
