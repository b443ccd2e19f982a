//! `knot space continue`, and the lines of `knot space show` about the copies of a space's files.

use std::time::Duration;

use knot_api::{Desired, Recovery, Space, routes};

use super::{arguments::Change, wait_and_print};
use crate::{
    client::{ApiResponse, Body, Client, EMPTY},
    context::Context,
    failure::Failure,
    progress::Progress,
    text::{Cell, Colour},
    wait::{Expectation, Goal},
};

/// How long to wait for the offer, after a home has fallen silent. Servers notice a loss sooner.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// The same if the space has a route, which rules out an offer. The route to a dead machine lasts for about 2 s.
const MAX_WAIT_WITH_ROUTE: Duration = Duration::from_secs(3);
/// How often to ask during that wait.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Accepts the offer to continue a space, and starts the space.
pub(super) async fn run(context: &Context, change: &Change) -> Result<(), Failure> {
    let client = context.client()?;
    let mut space: ApiResponse<Space> =
        client.query(&routes::GET_SPACE.at([&change.name]), &[("files", "true")]).await?;
    let (id, progress) =
        (space.value.id.clone(), Progress::new(&space.value.name, context.shows_progress()));
    if space.value.home_reachable {
        space = answer_or_offer(&client, &id, &progress).await?;
    }
    if let Some(offer) = space.value.continuation.take() {
        for warning in offer.warnings.iter().filter(|_| context.shows_progress()) {
            progress.note(&format!("knot: warning: {warning}"));
        }
        let (target, request) = (routes::RECOVER_SPACE.at([&id]), offer.request());
        let sent = client.send::<Space, _>(&target, Body::Json(&request)).await;
        space = sent.map_err(|failure| failure.with_hint("forbidden", &offer.message))?;
        if let Some(age) = offer.age.filter(|_| context.shows_progress()) {
            let Space { name, home, .. } = &space.value;
            progress.note(&format!("{name} continues on {home} with files that are {age} old"));
        }
        if space.value.desired == Desired::Stopped {
            space = client.send(&routes::START_SPACE.at([&id]), EMPTY).await?;
        }
    } else if let Some(why) = refusal(&client, &space.value, &change.name).await {
        let Space { name, setback, .. } = &space.value;
        let delay =
            setback.as_ref().map(|cause| format!(" (delayed: {cause})")).unwrap_or_default();
        return Err(Failure::operation(format!("cannot continue {name}: {why}{delay}")));
    }
    let expectation = Expectation::new(Goal::Recovered, None);
    wait_and_print(context, &client, expectation, space, &change.wait, progress).await
}

/// Returns the space once its home has answered, there is an offer, a route to the space has lasted, or the time is up.
///
/// A home still counts as reachable just after its death.
async fn answer_or_offer(
    client: &Client,
    id: &str,
    progress: &Progress,
) -> Result<ApiResponse<Space>, Failure> {
    let (target, query) = (routes::GET_SPACE.at([id]), [("files", "true"), ("ask_home", "true")]);
    loop {
        let space: ApiResponse<Space> = client.query(&target, &query).await?;
        let Space { home, home_reachable, continuation, route, .. } = &space.value;
        let limit = if route.is_some() { MAX_WAIT_WITH_ROUTE } else { MAX_WAIT };
        if *home_reachable || continuation.is_some() || progress.elapsed() >= limit {
            return Ok(space);
        }
        progress.report(&format!("{home} does not answer; waiting for an offer to continue"));
        tokio::time::timeout(RETRY_INTERVAL, progress.run()).await.ok();
    }
}

/// Returns why the command fails for a space without an offer. Repeating the command is not a failure.
async fn refusal(client: &Client, space: &Space, key: &str) -> Option<String> {
    let home = &space.home;
    Some(match (space.home_reachable, space.desired) {
        (true, Desired::Running) => return None,
        (true, Desired::Stopped) => {
            format!("its server {home} answers; run `knot space start {key}`")
        }
        _ if space.route.is_some() => {
            format!("it still runs on {home} and can be reached; use it as it is")
        }
        // Servers also make no offer to a caller who lacks the right. The preview needs the same right.
        _ => match client.get::<Recovery>(&routes::PREVIEW_RECOVERY.at([&space.id])).await {
            Err(failure) if failure.has_code("forbidden") => failure.to_string(),
            _ => format!(
                "no other server offers to run it with its files; wait for {home}, or see \
                 `knot space recover {key} --dry-run`"
            ),
        },
    })
}

/// Returns the lines about the place of the files, and about the offer.
pub(super) fn lines(space: &Space) -> Vec<(&'static str, Cell)> {
    let files = space.files.iter().map(|files| {
        ("Files", Cell::coloured(&files.message, files.is_problem.then_some(Colour::Busy)))
    });
    let offer = space.continuation.iter();
    let offer = offer.map(|offer| ("Continue", Cell::coloured(&offer.message, Some(Colour::Busy))));
    files.chain(offer).collect()
}
