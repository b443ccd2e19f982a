//! Finds the containers of services by their labels.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use knot_engine::Instance;
use uuid::Uuid;

use super::{
    engine::{Client, EngineResult},
    labels::{SERVICE, SERVICE_CONTAINER, SERVICE_SPACE, label},
    names::{Named, listed_name},
};

pub(super) async fn of_space(client: &Client, space: Uuid) -> EngineResult<Vec<ContainerSummary>> {
    list(client, format!("{SERVICE_SPACE}={space}")).await
}

pub(super) async fn of_instance(
    client: &Client,
    instance: &Instance,
) -> EngineResult<Vec<ContainerSummary>> {
    list(client, format!("{SERVICE_CONTAINER}={}", instance.id)).await
}

pub(super) async fn running(
    client: &Client,
    instance: &Instance,
) -> EngineResult<Vec<ContainerSummary>> {
    let mut all = of_instance(client, instance).await?;
    let states = [ContainerSummaryStateEnum::RUNNING, ContainerSummaryStateEnum::PAUSED];
    all.retain(|service| service.state.is_some_and(|state| states.contains(&state)));
    Ok(all)
}

/// Returns the services of an instance that have these names.
pub(super) async fn named(
    client: &Client,
    instance: &Instance,
    names: &[String],
) -> EngineResult<Vec<ContainerSummary>> {
    let mut services = of_instance(client, instance).await?;
    services.retain(|one| label(one, SERVICE).is_some_and(|name| names.contains(name)));
    Ok(services)
}

async fn list(client: &Client, filter: String) -> EngineResult<Vec<ContainerSummary>> {
    let mut found = client.list(&[filter]).await?;
    found.retain(|one| Named::parse(listed_name(one)) == Named::Service);
    Ok(found)
}
