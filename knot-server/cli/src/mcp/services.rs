//! The tools that list the services of a space, and that restart one.

use knot_api::{Service, Services, routes};
use serde_json::{Value, json};

use super::call::{Answer, Call, DEFAULT_WAIT, repeat};
use crate::{
    failure::Exit,
    progress::Progress,
    spaces::services::{request_restart, undoing},
    wait::service_of,
};

pub(super) async fn list(call: &Call<'_>) -> Answer {
    let all: Services =
        repeat(async || call.client.get(&routes::LIST_SERVICES.at([call.space()])).await)
            .await?
            .value;
    Ok(json!({ "services": Vec::from_iter(all.services.iter().map(show)) }))
}

pub(super) async fn restart(call: &Call<'_>) -> Answer {
    let (name, empties) = (call.arguments.text("service"), call.arguments.switch("empty_volumes"));
    let (limit, progress) = (Some(call.timeout(DEFAULT_WAIT)), Progress::new(call.space(), false));
    let space =
        match request_restart(call.client, (call.space(), name), empties, limit, &progress).await {
            Err(failure) if failure.exit() == Exit::TimedOut => call.read_space().await?.value,
            result => result?.value,
        };
    let state = service_of(&space, name).map(|one| one.state);
    let loss = service_of(&space, name).and_then(|one| one.loss.as_deref());
    let emptied = undoing(call.client, &space, name).await;
    Ok(json!({ "service": name, "state": state, "emptied": emptied, "loss": loss }))
}

fn show(service: &Service) -> Value {
    json!({
        "name": service.name,
        "state": service.state,
        "cause": service.detail,
        "ports": Vec::from_iter(service.ports.iter().map(|port| port.number)),
        "volumes": service.volumes,
    })
}
