//! Finds the offer to continue a space, for commands that fail or wait because its home is lost.

use std::time::Duration;

use knot_api::{Space, routes};
use tokio::time::timeout;

use crate::{client::Client, context::Context, failure::Failure};

/// How long the question may delay an error message.
const PATIENCE: Duration = Duration::from_secs(2);

/// The codes of the failures that a lost home causes.
const CODES: [&str; 4] = ["agent_unreachable", "home_unreachable", "not_running", "could_not_run"];

/// Returns the server's sentence about the offer, if there is one now.
pub(crate) async fn message(client: &Client, space: &str) -> Option<String> {
    let target = routes::GET_SPACE.at([space]);
    let response = timeout(PATIENCE, client.query::<Space>(&target, &[("files", "true")])).await;
    Some(response.ok()?.ok()?.value.continuation?.message)
}

/// Adds the offer to the failure of a command about a space.
pub(crate) async fn add_to(context: &Context, failure: Failure) -> Failure {
    let space = code_of(&failure).and_then(|_| context.last_space.take());
    match space.and_then(|space| Some((context.client().ok()?, space))) {
        Some((client, space)) => add_for(&client, &space, failure).await,
        None => failure,
    }
}

/// Adds the offer for a space to a failure, if a lost home can have caused it.
pub(crate) async fn add_for(client: &Client, space: &str, failure: Failure) -> Failure {
    let Some(code) = code_of(&failure) else { return failure };
    let Some(hint) = message(client, space).await else { return failure };
    failure.with_hint(code, &hint)
}

fn code_of(failure: &Failure) -> Option<&'static str> {
    CODES.into_iter().find(|code| failure.has_code(code))
}
