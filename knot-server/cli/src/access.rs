//! Finds out whether a stream has ended because the user has lost access to its space.

use std::time::Duration;

use knot_api::{Space, routes};
use tokio::time::timeout;

use crate::{
    client::Client,
    failure::{Exit, Failure},
};

/// How long the question may delay the end of a command.
const PATIENCE: Duration = Duration::from_secs(10);

/// Fails if a server now refuses to show the space. Adds the `reason` with which the stream was closed.
pub(crate) async fn check(
    client: &Client,
    space: &str,
    reason: Option<&str>,
) -> Result<(), Failure> {
    let target = routes::GET_SPACE.at([space]);
    let refusal = match timeout(PATIENCE, client.get::<Space>(&target)).await {
        Ok(Err(failure)) if matches!(failure.exit(), Exit::NotFound | Exit::NotAllowed) => failure,
        _ => return Ok(()),
    };
    let Some(reason) = reason else { return Err(refusal) };
    let code = refusal.code().to_owned();
    Err(refusal.with_hint(&code, reason))
}
