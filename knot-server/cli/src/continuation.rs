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
    let hint = async {
        let code = CODES.into_iter().find(|code| failure.has_code(code))?;
        let (space, client) = (context.last_space.take()?, context.client().ok()?);
        let hint = message(&client, &space).await?;
        Some((code, hint))
    };
    let Some((code, hint)) = hint.await else { return failure };
    failure.with_hint(code, &hint)
}
