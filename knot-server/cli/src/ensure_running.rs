//! Starts a stopped or failed space for the commands that need a running one.
//!
//! This happens only once, when the command begins. Later connections start nothing: otherwise a
//! page that was left open would start the space again whenever somebody stops it.

use std::time::Duration;

use tokio::time::sleep;

use crate::client::{ApiResponse, Client};
use crate::context::Context;
use crate::continuation;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::wait::{Expectation, Goal, check_setup, linger, outcome};
use knot_api::{Desired, Observed, Space, routes};

/// Time limit for a start, without the set-up of a repository. The home has its own, shorter deadline.
const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long to wait for a startup script before entering the space anyway.
const SCRIPT_PATIENCE: Duration = Duration::from_secs(5);
/// How often to check whether the agent of a space that starts has connected.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Who enters a space.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entry {
    /// A user at a terminal.
    Interactive,
    /// A command without a terminal. If it starts the space, it also fails with the set-up.
    Command,
    /// A copy or a forwarded port.
    Program,
}

/// Waits until the space can be entered. Starts it if it has failed, or if it is stopped and its
/// template sets `start_on_connect`.
///
/// A program that starts the space waits for the startup script, and fails with it. All others enter
/// after [`SCRIPT_PATIENCE`], and also if the script has failed.
pub(crate) async fn ensure_running(
    context: &Context,
    client: &Client,
    space: Space,
    entry: Entry,
) -> Result<(), Failure> {
    let start = async || {
        let target = routes::START_SPACE.at([&space.id]);
        let response = client.query(&target, &[("connecting", "true")]).await;
        response.map(|response: ApiResponse<Space>| response.value)
    };
    let started = match (space.desired, space.observed) {
        // If its home cannot be reached, the space may still be running: try to connect.
        (Desired::Running, Observed::Unreachable) => {
            let mut offer = continuation::message(client, &space.id).await;
            // The server itself may be the one that is cut off.
            if offer.is_some() && client.leave_for_home(&space.id).await {
                offer = continuation::message(client, &space.id).await;
            }
            if let Some(offer) = offer {
                Progress::new(&space.name, false).note(&format!("knot: {offer}"));
            }
            return Ok(());
        }
        (Desired::Running, Observed::Running) => return Ok(()),
        (Desired::Running, Observed::Failed) if space.enterable => return Ok(()),
        (Desired::Running, Observed::Failed) => Some(start().await.map_err(|_| failed(&space))?),
        (Desired::Running, _) => None,
        (Desired::Stopped, _) => Some(start().await?),
    };
    let needs_script = started.is_some() && entry != Entry::Interactive;
    let progress = Progress::new(&space.name, context.shows_progress());
    let expectation = Expectation::new(Goal::Running, Some(&space)).patient();
    let now = started.as_ref().unwrap_or(&space);
    let is_enterable = async || {
        let response = client.get::<Space>(&routes::GET_SPACE.at([&space.id])).await;
        response.is_ok_and(|response| response.value.enterable)
    };
    let script_takes_long = async {
        sleep(POLL_INTERVAL).await;
        while !is_enterable().await {
            sleep(POLL_INTERVAL).await;
        }
        sleep(SCRIPT_PATIENCE).await;
    };
    let ended = tokio::select! {
        ended = outcome(client, &expectation, now, START_TIMEOUT, &progress) => ended,
        () = script_takes_long, if !needs_script => return Ok(()),
    };
    match ended {
        Err(_) if !needs_script && is_enterable().await => Ok(()),
        Ok(Some(end)) if needs_script && entry == Entry::Command => {
            check_setup(&linger(client, end, &progress).await.value)
        }
        ended => ended.map(drop),
    }
}

/// Calls `open`. If it fails because the space is not running, calls [`ensure_running`] and then
/// `open` again.
pub(crate) async fn open_when_running<T>(
    context: &Context,
    client: &Client,
    space: &str,
    entry: Entry,
    open: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    match open().await {
        Err(failure) if failure.has_code("not_running") => {
            let space: ApiResponse<Space> = client.get(&routes::GET_SPACE.at([space])).await?;
            ensure_running(context, client, space.value, entry).await?;
            open().await
        }
        result => result,
    }
}

fn failed(space: &Space) -> Failure {
    let cause = space.cause.as_deref().unwrap_or("unknown cause");
    let name = &space.name;
    Failure::operation(format!(
        "{name} failed: {cause}; start it again with `knot space start {name}`"
    ))
}
