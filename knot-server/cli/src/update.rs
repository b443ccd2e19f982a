//! `knot template outdated` and `update`: list and restart the running spaces that have an update
//! available.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;

use super::client::{ApiResponse, Client, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::progress::Progress;
use super::text::{clean, table};
use super::time::{age, format_duration};
use super::wait::{Expectation, Goal, check_setup, linger, outcome};
use knot_api::{Space, Spaces, Template, counted, routes};

/// `knot template outdated`: lists the running spaces that have an update available.
pub(crate) async fn outdated(context: &Context, name: &str) -> Result<(), Failure> {
    let client = context.client()?;
    let template: ApiResponse<Template> = client.get(&routes::GET_TEMPLATE.at([name])).await?;
    let response: ApiResponse<Spaces> = client.get(&routes::LIST_SPACES.at([])).await?;
    let spaces = outdated_of(response.value.spaces, &template.value);
    let raw = json!({ "spaces": spaces });
    context.output.show(&raw, |colour| {
        if spaces.is_empty() {
            let name = clean(&template.value.name);
            return format!("All running spaces of {name} that you can see are up to date\n");
        }
        let rows = spaces.into_iter().map(|space| {
            let since = space.since.as_deref().map(|since| age(since, response.now));
            [
                space.name,
                space.owner,
                space.home,
                space.config_hash.unwrap_or_default(),
                since.unwrap_or_default(),
            ]
            .map(Into::into)
        });
        table(["NAME", "OWNER", "HOME", "CONFIG HASH", "SINCE"], rows.collect(), colour)
    })
}

/// `knot template update`: restarts outdated spaces in batches. Stops after a batch with a failure.
pub(crate) async fn run(
    context: &Context,
    name: &str,
    batch_size: usize,
    limit: Duration,
) -> Result<(), Failure> {
    let client = context.client()?;
    let template: ApiResponse<Template> = client.get(&routes::GET_TEMPLATE.at([name])).await?;
    let response: ApiResponse<Spaces> = client.get(&routes::LIST_SPACES.at([])).await?;
    let spaces = outdated_of(response.value.spaces, &template.value);
    let name = clean(&template.value.name);
    let progress = Progress::new(&name, context.shows_progress());
    let mut updated: Vec<String> = Vec::new();
    for batch in spaces.chunks(batch_size.max(1)) {
        let names: Vec<_> = batch.iter().map(|space| space.name.as_str()).collect();
        let (done, all, names) = (updated.len(), spaces.len(), names.join(", "));
        progress.report(&format!("updated {done} of {all}, restarting {names}"));
        let restarts = batch.iter().map(|space| restart(&client, space, limit));
        let results = join_all(restarts).await;
        let mut failures = Vec::new();
        for (space, result) in batch.iter().zip(results) {
            match result {
                Ok(()) => updated.push(space.name.clone()),
                Err(failure) => failures.push(format!("{}: {failure}", space.name)),
            }
        }
        if !failures.is_empty() {
            drop(progress);
            return Err(Failure::operation(format!(
                "update stopped after {} of {}: {}",
                updated.len(),
                counted(all, "space"),
                failures.join("; ")
            )));
        }
    }
    let elapsed = format_duration(progress.elapsed());
    drop(progress);
    context.output.show(&json!({ "updated": updated }), |_| match updated.len() {
        0 => format!("All running spaces of {name} that you can see are up to date\n"),
        count => format!("Updated {} of {name} (after {elapsed})\n", counted(count, "space")),
    })
}

fn outdated_of(spaces: Vec<Space>, template: &Template) -> Vec<Space> {
    let is_outdated = |space: &Space| space.template_id == template.id && space.update_available;
    spaces.into_iter().filter(is_outdated).collect()
}

async fn restart(client: &Client, space: &Space, limit: Duration) -> Result<(), Failure> {
    // The batch has one progress line; single spaces print none.
    let silent = Progress::new(&space.name, false);
    let expectation = Expectation::new(Goal::Restarted, Some(space));
    let response: ApiResponse<Space> =
        client.send(&routes::RESTART_SPACE.at([&space.id]), EMPTY).await?;
    let end = outcome(client, &expectation, &response.value, limit, &silent).await?;
    // A set-up that had failed before says nothing about the template.
    let Some(end) = end.filter(|_| check_setup(space).is_ok()) else { return Ok(()) };
    check_setup(&linger(client, end, &silent).await.value)
}
