//! Lists the services of a space, and restarts one.

use std::time::Duration;

use knot_api::{
    RestartService, Service, ServiceState, Services, Setup, Space, SpaceBackups, routes, short,
};

use super::arguments::Wait;
use crate::client::{ApiResponse, Body, Client};
use crate::context::Context;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::text::{Cell, Colour, clean, table};
use crate::time::format_duration;
use crate::wait::{Expectation, outcome, service_of};

/// Extends the default wait, so that it outlasts the home's wait for a health check, and has its cause.
const MARGIN: Duration = Duration::from_secs(60);

/// Lists the services of a space.
pub(crate) async fn list(context: &Context, name: &str) -> Result<(), Failure> {
    let client = context.client()?;
    let space = read_space(&client, name).await?.value;
    let response: ApiResponse<Services> =
        client.get(&routes::LIST_SERVICES.at([&space.id])).await?;
    context.output.show(&response.raw, |colour| {
        let services = &response.value.services;
        if services.is_empty() {
            return format!("{} has no services\n", clean(&space.name));
        }
        let rows = services.iter().map(row).collect();
        let mut text = table(["NAME", "STATE", "PORTS", "VOLUMES"], rows, colour);
        for detail in services.iter().filter_map(|one| one.detail.as_deref()) {
            text += &format!("\n{}\n", clean(detail));
        }
        text
    })
}

fn row(service: &Service) -> [Cell; 4] {
    let ports = service.ports.iter().map(|port| match port.service_port {
        Some(inner) if inner != port.number => format!("{}:{inner}", port.number),
        _ => port.number.to_string(),
    });
    let colour = match service.state {
        ServiceState::Running | ServiceState::Finished => Some(Colour::Good),
        ServiceState::Starting | ServiceState::Restarting => Some(Colour::Busy),
        ServiceState::KeepsEnding | ServiceState::Failed => Some(Colour::Bad),
        _ => None,
    };
    [
        service.name.clone().into(),
        Cell::coloured(service.state.to_string(), colour),
        Vec::from_iter(ports).join(", ").into(),
        service.volumes.join(", ").into(),
    ]
}

/// Returns the services for `knot space show`.
pub(crate) fn summary(setup: &Setup) -> String {
    let states = setup.service_states.iter().map(|one| format!("{} ({})", one.name, one.state));
    Vec::from_iter(states).join(", ")
}

async fn read_space(client: &Client, name: &str) -> Result<ApiResponse<Space>, Failure> {
    client.get(&routes::GET_SPACE.at([name])).await
}

/// Restarts a service, and returns the space. With a `limit`, waits for the outcome.
pub(crate) async fn request_restart(
    client: &Client,
    (name, service): (&str, &str),
    empty_volumes: bool,
    limit: Option<Duration>,
    progress: &Progress,
) -> Result<ApiResponse<Space>, Failure> {
    let before = read_space(client, name).await?.value;
    let request = RestartService {
        empty_volumes,
        restarts: service_of(&before, service).map(|one| one.restarts),
    };
    let target = routes::RESTART_SERVICE.at([before.id.as_str(), service]);
    let accepted: ApiResponse<Space> = client.send(&target, Body::Json(&request)).await?;
    let Some(limit) = limit else { return Ok(accepted) };
    let expectation = Expectation::of_service(&before, service, empty_volumes);
    let end = match outcome(client, &expectation, &accepted.value, limit, progress).await {
        Ok(end) => end.unwrap_or(accepted),
        // Files may be gone although the service has failed.
        Err(failure) => {
            let now = read_space(client, &before.id).await;
            let code = failure.code().to_owned();
            let hints = match now {
                Ok(now)
                    if now.value.generation == before.generation
                        || (empty_volumes && has_emptied(&now.value, service)) =>
                {
                    consequences(client, &now.value, service).await
                }
                _ if empty_volumes => vec![format!(
                    "if a volume was emptied, `knot backup ls {}` has its files with the reason `emptied`",
                    before.name
                )],
                _ => Vec::new(),
            };
            return Err(hints.iter().fold(failure, |failure, hint| failure.with_hint(&code, hint)));
        }
    };
    if empty_volumes && !has_emptied(&end.value, service) {
        return Err(Failure::operation(format!(
            "nothing was emptied: another request has restarted service {service} or its space at the same time; try again"
        )));
    }
    Ok(end)
}

fn has_emptied(space: &Space, service: &str) -> bool {
    service_of(space, service).is_some_and(|one| !one.emptied.is_empty())
}

/// Returns how to get back the files of each volume that the last restart of a service has emptied.
pub(crate) async fn undoing(client: &Client, space: &Space, service: &str) -> Vec<String> {
    let Some(own) = service_of(space, service).filter(|one| !one.emptied.is_empty()) else {
        return Vec::new();
    };
    let list = client.get::<SpaceBackups>(&routes::LIST_BACKUPS.at([&space.id])).await;
    let (name, rows) = (&space.name, list.map(|list| list.value.backups).unwrap_or_default());
    let advice = |(volume, aside): (&String, &String)| {
        let found = rows.iter().find(|row| {
            let mut volumes = row.set_aside.iter().flat_map(|set| &set.volumes);
            volumes.any(|one| one.unused && one.name == *aside)
        });
        // A guest sees no such row.
        let id = found.map_or_else(|| "ID".to_owned(), |row| short(&row.id));
        format!(
            "{volume} was emptied; to undo that, run `knot backup restore {name} --backup {id} --volume \
             {aside}={volume}`, which restarts the whole space and applies any change of its template"
        )
    };
    own.emptied.iter().map(advice).collect()
}

/// Returns what the last restart of a service has done to files.
async fn consequences(client: &Client, space: &Space, service: &str) -> Vec<String> {
    let loss = service_of(space, service).and_then(|one| one.loss.clone());
    undoing(client, space, service).await.into_iter().chain(loss).collect()
}

/// Restarts a service, and prints the outcome.
pub(crate) async fn restart(
    context: &Context,
    name: &str,
    service: &str,
    empty_volumes: bool,
    wait: &Wait,
) -> Result<(), Failure> {
    let (client, progress) = (context.client()?, Progress::new(name, context.shows_progress()));
    let margin = if wait.is_patient() { MARGIN } else { Duration::ZERO };
    let limit = wait.limit().map(|limit| limit + margin);
    let end = request_restart(&client, (name, service), empty_volumes, limit, &progress).await?;
    let elapsed = format_duration(progress.elapsed());
    drop(progress);
    let effects = consequences(&client, &end.value, service).await;
    context.output.show(&end.raw, |_| {
        let (space, shown) = (&end.value, clean(service));
        let name = clean(&space.name);
        let own = service_of(space, service);
        let is_with_space = empty_volumes && own.is_some_and(|one| one.emptying_restarts_space);
        if limit.is_none() {
            let effect = if is_with_space { ", and the whole space restarts" } else { "" };
            return format!(
                "Request accepted{effect}; follow it with `knot space services {name}`\n"
            );
        }
        let state = own.map_or(ServiceState::Unknown, |one| one.state);
        let mut text = format!("Restarted service {shown} of {name} in {elapsed}; it is {state}\n");
        if is_with_space {
            text +=
                "The whole space has restarted, because its own container has the volumes too\n";
        }
        for advice in &effects {
            text += &format!("{}\n", clean(advice));
        }
        text
    })
}
