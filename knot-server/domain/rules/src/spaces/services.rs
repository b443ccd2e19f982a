//! The rules for the services of a space: their names, and requests to restart one.

use knot_api::RestartService;
use knot_core::{
    model::{DesiredState, ObservedState, ServiceRestart, Space},
    replica::{Committed, Doc},
};
use knot_engine::Platform;
use knot_records::SpaceStatus;
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::{App, Reachability, cluster::server_name},
    problem::{Code, Problem},
};

use super::{change, start, to_change};

/// Returns the home's record of a space.
fn status_of(app: &App, space: &Doc<Space>) -> SpaceStatus {
    app.replica.record(space.id(), space.placement.server).unwrap_or_default()
}

/// Returns an error unless the newest start of a space has had a service with this name. Does not check permissions.
pub fn check_name(app: &App, space: &Doc<Space>, service: &str) -> Result<(), Problem> {
    let status = status_of(app, space);
    let mut names = status.workspace.map(|workspace| workspace.services).unwrap_or_default();
    if names.iter().any(|name| name == service) {
        return Ok(());
    }
    names.sort_unstable();
    let name = Lookup::new(app).space_name(space);
    let remedy = match (names.is_empty(), status.state) {
        (false, _) => format!(
            "expected one of {}; for the space's own container, run `knot space restart {name}`",
            names.join(", ")
        ),
        (true, ObservedState::Created | ObservedState::Provisioning) => {
            "a space gets its services when it starts; try again once it runs".to_owned()
        }
        (true, _) => "it has none; a template or a Compose file can declare them".to_owned(),
    };
    let service: String = service.chars().take(80).collect();
    Err(Problem::new(Code::NotFound, format!("{name} has no service `{service}`: {remedy}")))
}

/// Requests that the home restarts a service. A request that the home could not take up at once is refused.
pub async fn restart(
    app: &App,
    caller: &Caller,
    key: &str,
    service: &str,
    wanted: &RestartService,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Run)?;
    if wanted.empty_volumes {
        to_change(app, caller, &space.id().to_string(), SpaceAction::Volumes)?;
    }
    check_name(app, &space, service)?;
    let (name, home) = (Lookup::new(app).space_name(&space), space.placement.server);
    let refuse = |code: Code, why: &str| {
        Problem::new(code, format!("cannot restart service {service} of {name}: {why}"))
    };
    let status = status_of(app, &space);
    let runs = (status.is_usable() || status.state == ObservedState::Starting)
        && space.desired == DesiredState::Running
        && space.placement.term == status.generation.term
        && space.restart < status.generation;
    if !runs {
        let why = format!(
            "the space does not run now; `knot space start {name}` starts it with all its services"
        );
        return Err(refuse(Code::NotRunning, &why));
    }
    if space.moving_to().is_some() {
        return Err(refuse(
            Code::NotRunning,
            "the space is moving, which restarts all its services",
        ));
    }
    if !matches!(status.driver.parse(), Ok(Platform::Docker | Platform::Podman)) {
        let why = format!("platform {} runs no services; Docker and Podman do", status.driver);
        return Err(refuse(Code::NotSupported, &why));
    }
    if app.reachability(home) != Reachability::Reachable {
        let why = format!("its home {} is unreachable; try again later", server_name(app, home));
        return Err(refuse(Code::HomeUnreachable, &why));
    }
    let recorded = status.workspace.as_ref().and_then(|one| one.service_states.get(service));
    let Some(recorded) = recorded else {
        let why = format!("its home has recorded no state of it; run `knot space restart {name}`");
        return Err(refuse(Code::NotSupported, &why));
    };
    if wanted.empty_volumes && recorded.volumes.is_empty() {
        return Err(refuse(
            Code::InvalidValue,
            "it has no volume to empty; restart it without that",
        ));
    }
    if wanted.empty_volumes && recorded.emptying_restarts_space != Some(false) {
        start::check_restart(app, caller, &space).await?;
    }
    let (generation, now) = (status.generation, app.replica.now());
    // A client may have seen a newer record than this server, but a number from the future must not wait for its turn.
    let restarts = wanted.restarts.unwrap_or(recorded.restarts);
    let latest = space.service_restarts.get(service).filter(|one| one.generation == generation);
    if restarts > latest.map_or(0, |one| one.restarts.saturating_add(1)).max(recorded.restarts) {
        let why = "this server knows fewer restarts of it than the request names; try again";
        return Err(refuse(Code::InvalidValue, why));
    }
    let request = ServiceRestart::new(generation, restarts, now, wanted.empty_volumes);
    let (service, has_ended) = (service.to_owned(), restarts < recorded.restarts);
    change(app, caller, &space, move |edit| {
        let mut earlier = edit.service_restarts.clone();
        let is_repeated = earlier.remove(&service).is_some_and(|one| {
            (one.generation, one.restarts) >= (generation, restarts) && !one.has_expired(now)
        });
        if !has_ended && !is_repeated {
            edit.put(Space::service_restarts, &service, request);
        }
        earlier.retain(|_, one| one.generation < generation);
        for ended in earlier.keys() {
            edit.remove_entry(Space::service_restarts, ended);
        }
    })
    .await
}
