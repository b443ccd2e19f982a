//! Finds the containers of services by their labels.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use knot_engine::Instance;
use uuid::Uuid;

use super::{
    engine::{Client, EngineResult},
    labels::{SERVICE_CONTAINER, SERVICE_SPACE},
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

async fn list(client: &Client, filter: String) -> EngineResult<Vec<ContainerSummary>> {
    let mut found = client.list(&[filter]).await?;
    found.retain(|one| Named::parse(listed_name(one)) == Named::Service);
    Ok(found)
}
