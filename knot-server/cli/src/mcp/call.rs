//! One call of a tool: how it reaches its space, and the form of its result.

use std::time::Duration;

use knot_api::{Desired, Observed, Space, routes};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::arguments::Arguments;
use crate::{
    client::{ApiResponse, Client},
    failure::{Exit, Failure},
    progress::Progress,
    time::parse_rfc3339,
    wait::{Expectation, Goal, outcome},
};

/// How long a call waits by default. Many clients give a call up after a minute.
pub(super) const DEFAULT_WAIT: u64 = 50;
/// How long a step that can be repeated is tried, while servers take over from one that has failed.
const PATIENCE: Duration = Duration::from_secs(15);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// What a tool returns.
pub(super) type Answer = Result<Value, Failure>;

/// A call of a tool.
pub(super) struct Call<'a> {
    pub(super) client: &'a Client,
    pub(super) arguments: Arguments,
    /// Cancelled if the client no longer waits.
    pub(super) cancel: &'a CancellationToken,
}

impl Call<'_> {
    /// Returns the name or id of the space.
    pub(super) fn space(&self) -> &str {
        self.arguments.text("space")
    }

    /// Returns the argument `timeout`.
    pub(super) fn timeout(&self, default: u64) -> Duration {
        Duration::from_secs(self.arguments.number("timeout").unwrap_or(default))
    }

    pub(super) async fn read_space(&self) -> Result<ApiResponse<Space>, Failure> {
        repeat(async || self.client.get(&routes::GET_SPACE.at([self.space()])).await).await
    }

    /// Takes a step that needs a running space, and that can be repeated. A space that starts on connections is started.
    pub(super) async fn enter<T>(
        &self,
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        match repeat(&step).await {
            Err(failure) if failure.has_code("not_running") => {
                let space = self
                    .start(&[("connecting", "true")], Duration::from_secs(DEFAULT_WAIT))
                    .await?
                    .value;
                if space.enterable { repeat(&step).await } else { Err(failure) }
            }
            result => result,
        }
    }

    /// Starts the space unless it should run already, and waits for it.
    pub(super) async fn start(
        &self,
        query: &[(&str, &str)],
        limit: Duration,
    ) -> Result<ApiResponse<Space>, Failure> {
        let before = self.read_space().await?;
        let deadline = before.value.deadline.as_ref().filter(|deadline| !deadline.unused);
        if deadline
            .and_then(|deadline| parse_rfc3339(&deadline.at))
            .zip(before.now)
            .is_some_and(|(at, now)| at < now)
        {
            let why = format!(
                "the time of {} has passed, and knot deletes it: call create_space",
                before.value.name
            );
            return Err(Failure::operation(why));
        }
        let restarts =
            self.arguments.switch("restart") && before.value.observed == Observed::Running;
        let goal = if restarts { Goal::Restarted } else { Goal::Running };
        let expectation = Expectation::new(goal, Some(&before.value));
        let now = match (before.value.desired, before.value.observed) {
            _ if restarts => {
                self.client.query(&routes::RESTART_SPACE.at([&before.value.id]), &[]).await?
            }
            (Desired::Stopped, _) | (_, Observed::Failed) => {
                repeat(async || {
                    self.client.query(&routes::START_SPACE.at([&before.value.id]), query).await
                })
                .await?
            }
            _ => before,
        };
        self.wait(&expectation, now, limit).await
    }

    /// Waits for an outcome. After the limit, returns the space as it is then.
    pub(super) async fn wait(
        &self,
        expectation: &Expectation,
        space: ApiResponse<Space>,
        limit: Duration,
    ) -> Result<ApiResponse<Space>, Failure> {
        let (id, name) = (&space.value.id, &space.value.name);
        match outcome(self.client, expectation, &space.value, limit, &Progress::new(name, false))
            .await
        {
            Ok(end) => Ok(end.unwrap_or(space)),
            Err(failure) if failure.exit() == Exit::TimedOut => {
                self.client.get(&routes::GET_SPACE.at([id])).await
            }
            Err(failure) => {
                let hint = format!(
                    "the space {name} still exists: see read_logs, then call start_space or delete_space"
                );
                Err(failure.with_hint("operation_failed", &hint))
            }
        }
    }
}

/// Takes a step that can be repeated, until it succeeds or fails for a reason that lasts.
pub(super) async fn repeat<T>(step: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let end = Instant::now() + PATIENCE;
    loop {
        match step().await {
            Err(failure) if failure.is_transient() && Instant::now() < end => {
                sleep(RETRY_DELAY).await
            }
            result => return result,
        }
    }
}

/// Returns the result of `tools/call`. Models read its text, and programs its structure.
pub(super) fn result(answer: Answer) -> Value {
    let is_error = answer.is_err();
    let value = answer.unwrap_or_else(|failure| {
        json!({ "error": failure.code(), "message": failure.to_string(), "next": next_step(&failure) })
    });
    json!({ "content": [{ "type": "text", "text": value.to_string() }], "structuredContent": value, "isError": is_error })
}

fn next_step(failure: &Failure) -> &'static str {
    match failure.code() {
        "unauthenticated" => "Stop: the token has ended, and only your user can create a new one.",
        "forbidden" => "Do not try again. Tell your user if you need this.",
        "not_found" => {
            "Call list_spaces or list_templates for the names. A space is deleted when its time has passed."
        }
        "not_running" => "Call start_space, then repeat this call.",
        "quota_exceeded" => {
            "Call delete_space for a space that you no longer need, then repeat this call."
        }
        "name_taken" => "Repeat this call with another name, or without one.",
        "could_not_run" => {
            "The command was not repeated. Check what it has done before you run it again."
        }
        "agent_unreachable" | "home_unreachable" => {
            "Repeat this call in a few seconds. If it still fails, ask your user to check the space, and to run `knot space continue` if its server is lost."
        }
        _ if failure.is_transient() => "Repeat this call in a few seconds.",
        _ => "Follow the message. The same call would fail again.",
    }
}
