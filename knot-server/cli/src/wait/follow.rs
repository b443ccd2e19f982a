//! Follows the server's events until a space is as expected, and reconnects until a deadline.

use std::{cell::Cell, pin::pin, time::Duration};

use knot_api::{Observed, Space, SpaceDeleted, routes};
use knot_protocol::backoff::Backoff;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Expectation, Goal, WaitStatus, is_being_set_up};
use crate::{
    client::{ApiResponse, Client},
    continuation,
    events::Decoder,
    failure::{Exit, Failure},
    progress::Progress,
    time::format_duration,
};

/// Time without events after which the space is read again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to ask for an offer to continue the space, while its home is unreachable.
const OFFER_INTERVAL: Duration = Duration::from_secs(2);

/// The longest patient wait. The home has shorter deadlines for the build and the creation commands.
const MAX_SETUP: Duration = Duration::from_secs(4 * 60 * 60);

/// The delays before reconnecting.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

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
