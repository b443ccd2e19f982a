//! One call of a tool: how it reaches its space, and the form of its result.

use std::time::Duration;

use knot_api::{Desired, Observed, Space, routes};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{arguments::Arguments, session::Session};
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
/// How long the search for the cause of a stop may delay a result.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The field of an answer with an image, which becomes a block of its own.
pub(super) const IMAGE: &str = "image";

/// What a tool returns.
pub(super) type Answer = Result<Value, Failure>;

/// A call of a tool.
pub(super) struct Call<'a> {
    pub(super) client: &'a Client,
    pub(super) session: &'a Session,
    pub(super) arguments: Arguments,
    /// Cancelled if the client no longer waits.
    pub(super) cancel: &'a CancellationToken,
}

/// Why a space is started.
#[derive(Clone, Copy)]
pub(super) enum Start {
    /// The caller has asked for it, and waits for the whole set-up.
    Asked,
    /// Another tool needs the space.
    ToConnect,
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
        let target = routes::GET_SPACE.at([self.space()]);
        let space = repeat(async || self.client.get::<Space>(&target).await).await?;
        if let Some(cause) = stop_cause(&space.value, space.now) {
            self.session.jobs.note_stop(&space.value.id, &cause);
        }
        Ok(space)
    }

    /// Returns why the space is stopping or has stopped; `None` if it runs, or if no server responds.
    pub(super) async fn stop_cause(&self) -> Option<String> {
        let target = routes::GET_SPACE.at([self.space()]);
        let space = timeout(CAUSE_TIMEOUT, self.client.get::<Space>(&target)).await.ok()?.ok()?;
        stop_cause(&space.value, space.now)
    }

    /// Adds the cause of the space's stop to the failure of a command.
    pub(super) async fn explain(&self, failure: Failure) -> Failure {
        let Some(cause) = self.stop_cause().await else { return failure };
        let code = failure.code().to_owned();
        failure.with_hint(&code, &cause)
    }

    /// Takes a step that needs a running space, and that can be repeated. A space that starts on connections is started.
    pub(super) async fn enter<T>(
        &self,
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        match repeat(&step).await {
            Err(failure) if failure.has_code("not_running") => {
                let space =
                    self.start(Start::ToConnect, Duration::from_secs(DEFAULT_WAIT)).await?.value;
                if space.enterable { repeat(&step).await } else { Err(failure) }
            }
            result => result,
        }
    }

    /// Starts the space unless it should run already, and waits for it.
    pub(super) async fn start(
        &self,
        why: Start,
        limit: Duration,
    ) -> Result<ApiResponse<Space>, Failure> {
        let before = self.read_space().await?;
        if has_expired(&before.value, before.now) {
            let why = format!(
                "the time of {} has passed, and knot deletes it: call extend_space at once, or create_space",
                before.value.name
            );
            return Err(Failure::operation(why));
        }
        let restarts =
            self.arguments.switch("restart") && before.value.observed == Observed::Running;
        let goal = if restarts { Goal::Restarted } else { Goal::Running };
        let expectation = Expectation::new(goal, Some(&before.value));
        let (expectation, query): (_, &[_]) = match why {
            Start::Asked => (expectation.with_setup(), &[]),
            Start::ToConnect => (expectation, &[("connecting", "true")]),
        };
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

/// Whether the time to live of a space has passed at the server's time `now`.
fn has_expired(space: &Space, now: Option<i64>) -> bool {
    let deadline = space.deadline.as_ref().filter(|deadline| !deadline.unused);
    deadline
        .and_then(|deadline| parse_rfc3339(&deadline.at))
        .zip(now)
        .is_some_and(|(at, now)| at <= now)
}

fn stop_cause(space: &Space, now: Option<i64>) -> Option<String> {
    let is_down =
        matches!(space.observed, Observed::Stopping | Observed::Stopped | Observed::Failed);
    if space.desired != Desired::Stopped && (space.enterable || !is_down) {
        return None;
    }
    Some(match &space.cause {
        _ if has_expired(space, now) => {
            "the space's time to live has passed, and knot deletes it unless extend_space succeeds"
                .to_owned()
        }
        Some(cause) => format!("the space was stopped ({cause})"),
        None => "the space was stopped".to_owned(),
    })
}

/// Adds the fields that have a value to an answer.
pub(super) fn with<const N: usize>(mut answer: Value, fields: [(&str, Value); N]) -> Value {
    if let Some(all) = answer.as_object_mut() {
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        all.extend(given.map(|(name, value)| (name.to_owned(), value)));
    }
    answer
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
    let mut value = answer.unwrap_or_else(|failure| {
        json!({ "error": failure.code(), "message": failure.to_string(), "next": next_step(&failure) })
    });
    let image = value.as_object_mut().and_then(|all| all.remove(IMAGE));
    let mut content = vec![json!({ "type": "text", "text": value.to_string() })];
    content.extend(image);
    json!({ "content": content, "structuredContent": value, "isError": is_error })
}

fn next_step(failure: &Failure) -> &'static str {
    match failure.code() {
        "unauthenticated" => {
            "Stop: the token is missing or has ended, and only your user can create a new one."
        }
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

#[cfg(test)]
mod tests {
    use knot_api::Deadline;

    use super::*;

    #[test]
    fn a_stop_is_explained_by_the_time_to_live_or_by_the_cause_of_the_space() {
        let deadline = Deadline { at: "1970-01-01T00:01:00Z".to_owned(), ..Deadline::default() };
        let mut space = Space {
            desired: Desired::Running,
            observed: Observed::Running,
            deadline: Some(deadline),
            ..Space::default()
        };
        assert_eq!(stop_cause(&space, Some(60)), None);
        space.desired = Desired::Stopped;
        assert!(stop_cause(&space, Some(60)).unwrap().contains("time to live"));
        space.cause = Some("idle".to_owned());
        assert!(stop_cause(&space, Some(59)).unwrap().contains("idle"));
    }
}
