//! Lists and inspects containers, also if the engine uses values that Docker's API does not have.
//!
//! bollard refuses a whole response because of one such value, like Podman's state `stopped`. This
//! module then reads the response again, with only the fields that the driver needs.

use std::collections::HashMap;

use bollard::{
    errors::Error as Failure,
    models::{ContainerInspectResponse, ContainerSummary},
    query_parameters::ListContainersOptionsBuilder,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    RESPONSE_TIMEOUT,
    failure::{is_status, with_timeout},
    flavour::Client,
    protocol::EngineResult,
};

/// Returns the containers that match all label filters. A state that the driver does not know is
/// `None`.
pub(super) async fn list(
    client: &Client,
    labels: &[String],
) -> EngineResult<Vec<ContainerSummary>> {
    let filters = HashMap::from([("label", labels.to_vec())]);
    let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
    let listed = with_timeout(RESPONSE_TIMEOUT, client.api.list_containers(Some(options))).await;
    listed.or_else(|failure| {
        read_again(failure, |all| Some(all.as_array()?.iter().map(summary).collect()))
    })
}

/// Returns what the engine knows of a container; `None` if it does not exist.
pub(super) async fn inspect(
    client: &Client,
    id: &str,
) -> EngineResult<Option<ContainerInspectResponse>> {
    match with_timeout(RESPONSE_TIMEOUT, client.api.inspect_container(id, None)).await {
        Ok(details) => Ok(Some(details)),
        Err(failure) if is_status(&failure, 404) => Ok(None),
        Err(failure) => read_again(failure, details).map(Some),
    }
}

/// Reads what `reduce` keeps of a response that bollard has refused. Other failures stay as they are.
fn read_again<T: DeserializeOwned>(
    failure: Failure,
    reduce: impl FnOnce(&Value) -> Option<Value>,
) -> EngineResult<T> {
    let Failure::JsonDataError { contents, .. } = &failure else { return Err(failure) };
    let reduced = serde_json::from_str(contents).ok().and_then(|response| reduce(&response));
    reduced.and_then(|reduced| serde_json::from_value(reduced).ok()).ok_or(failure)
}

fn summary(container: &Value) -> Value {
    json!({
        "Id": container.get("Id"),
        "Names": container.get("Names"),
        "ImageID": container.get("ImageID"),
        "Labels": container.get("Labels"),
        "Mounts": mounts(container),
        "State": status(container.get("State")),
    })
}

fn details(container: &Value) -> Option<Value> {
    let state = container.get("State")?;
    let is_running = state.get("Running").is_some_and(|running| *running == true);
    let otherwise = if is_running { "running" } else { "exited" };
    Some(json!({
        "Id": container.get("Id"),
        "Name": container.get("Name"),
        "Image": container.get("Image"),
        "Config": {"Labels": container.pointer("/Config/Labels")},
        "Mounts": mounts(container),
        "State": {
            "Status": status(state.get("Status")).unwrap_or(otherwise),
            "ExitCode": state.get("ExitCode"),
            "OOMKilled": state.get("OOMKilled"),
            "Error": state.get("Error"),
        },
    }))
}

fn mounts(container: &Value) -> Vec<Value> {
    let mounts = container.get("Mounts").and_then(Value::as_array).into_iter().flatten();
    mounts
        .map(|one| json!({"Name": one.get("Name"), "Destination": one.get("Destination")}))
        .collect()
}

/// Returns Docker's name for a state, if it has one.
fn status(status: Option<&Value>) -> Option<&'static str> {
    match status?.as_str()? {
        "created" | "configured" | "initialized" => Some("created"),
        "running" | "paused" | "restarting" | "stopping" => Some("running"),
        "exited" | "stopped" | "dead" | "removing" => Some("exited"),
        _ => None,
    }
}
