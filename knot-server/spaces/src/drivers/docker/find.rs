//! Finds containers by their labels, and reads their state.

use std::collections::HashMap;

use bollard::{
    errors::Error as Failure,
    models::{
        ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status,
        ContainerSummary, ContainerSummaryStateEnum as Summary,
    },
    query_parameters::ListContainersOptionsBuilder,
};
use tracing::warn;

use super::{
    POLL_INTERVAL, RESPONSE_TIMEOUT,
    failure::{EngineResult, is_status, with_timeout},
    flavour::Client,
};
use crate::drivers::{Ended, Instance, InstanceId, Labels, State};

/// How often to send a query whose answer cannot be read.
const MAX_QUERIES: usize = 20;

/// Returns the containers that match all label filters and have valid labels.
pub(super) async fn find(client: &Client, filters: [String; 2]) -> EngineResult<Vec<Instance>> {
    let filters = HashMap::from([("label", filters.to_vec())]);
    let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
    let mut found = Vec::new();
    for summary in settled(|| client.api.list_containers(Some(options.clone()))).await? {
        let Some(id) = summary.id.clone() else { continue };
        let Some(labels) = summary.labels.as_ref().and_then(Labels::from_map) else {
            warn!(container = id, "invalid labels, container left alone");
            continue;
        };
        let state = match state_in_list(&summary) {
            Some(state) => state,
            // Without details, the container was removed in the meantime.
            None => match inspect(client, &id).await?.and_then(|details| details.state) {
                Some(details) => state(details),
                None => continue,
            },
        };
        found.push(Instance { id: InstanceId(id), labels, state });
    }
    Ok(found)
}

/// Returns what the engine knows of a container; `None` if it does not exist.
pub(super) async fn inspect(
    client: &Client,
    id: &str,
) -> EngineResult<Option<ContainerInspectResponse>> {
    match settled(|| client.api.inspect_container(id, None)).await {
        Ok(details) => Ok(Some(details)),
        Err(failure) if is_status(&failure, 404) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Sends a query about containers, and repeats it while the answer cannot be read. Between a
/// container's exit and its clean-up, Podman 4 reports a state that Docker's API does not have.
pub(super) async fn settled<T, F: Future<Output = EngineResult<T>>>(
    query: impl Fn() -> F,
) -> EngineResult<T> {
    for _ in 1..MAX_QUERIES {
        match with_timeout(RESPONSE_TIMEOUT, query()).await {
            Err(Failure::JsonDataError { .. }) => {}
            answer => return answer,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    with_timeout(RESPONSE_TIMEOUT, query()).await
}

pub(super) fn instance(id: &str, details: ContainerInspectResponse) -> Option<Instance> {
    let labels = Labels::from_map(&details.config?.labels?)?;
    let id = InstanceId(details.id.unwrap_or_else(|| id.to_owned()));
    Some(Instance { id, labels, state: state(details.state?) })
}

/// Returns the state if the engine's list suffices. It has no exit status.
fn state_in_list(summary: &ContainerSummary) -> Option<State> {
    match summary.state? {
        Summary::CREATED => Some(State::Created),
        Summary::RUNNING | Summary::PAUSED => Some(State::Running),
        _ => None,
    }
}

pub(super) fn state(state: ContainerState) -> State {
    match state.status {
        // If the engine refuses a start, the container stays in this state, with the reason
        // attached.
        Some(Status::CREATED) => State::Created,
        Some(Status::RUNNING | Status::PAUSED | Status::RESTARTING | Status::STOPPING) => {
            State::Running
        }
        // A container that is being removed can still have processes, but never runs again.
        Some(Status::EXITED | Status::DEAD | Status::REMOVING | Status::EMPTY) | None => {
            State::Ended(Ended {
                status: state.exit_code.and_then(|code| i32::try_from(code).ok()),
                out_of_memory: state.oom_killed.unwrap_or(false),
                detail: state.error.filter(|text| !text.is_empty()),
            })
        }
    }
}
