//! Finds containers by their labels, and reads their state.

use bollard::{
    errors::Error as Failure,
    models::{
        ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status,
        ContainerSummary, ContainerSummaryStateEnum as Summary,
    },
};
use knot_reconciler::drivers::{Ended, Instance, InstanceId, Labels, State};
use tracing::warn;

use super::{
    failure::engine_message,
    flavour::Client,
    lenient::{inspect, list},
    names::{current_labels, is_name_of},
    protocol::EngineResult,
};

/// Returns the containers that match all label filters and have valid labels.
pub(super) async fn find(client: &Client, filters: [String; 2]) -> EngineResult<Vec<Instance>> {
    let mut found = Vec::new();
    for summary in list(client, &filters).await? {
        let Some(id) = summary.id.clone() else { continue };
        let Some(labels) = summary.labels.as_ref().and_then(Labels::from_map) else {
            warn!(container = id, "invalid labels, container left alone");
            continue;
        };
        // Containers inherit the labels of their image, and a repository can choose those.
        let name = summary.names.iter().flatten().find(|name| is_name_of(&labels, name));
        let Some(labels) = name.and_then(|name| current_labels(labels, name)) else { continue };
        let state = match state_in_list(&summary) {
            Some(state) => state,
            None => match inspect(client, &id).await {
                Ok(Some(ContainerInspectResponse { state: Some(details), .. })) => state(details),
                // The container was removed in the meantime.
                Ok(_) => continue,
                // One broken container must not hide the others. It blocks its space until a stop
                // has removed it.
                Err(failure @ Failure::DockerResponseServerError { .. }) => State::Ended(Ended {
                    detail: Some(engine_message(&failure)),
                    ..Ended::default()
                }),
                Err(failure) => return Err(failure),
            },
        };
        found.push(Instance { id: InstanceId(id), labels, state });
    }
    Ok(found)
}

pub(super) fn instance(id: &str, details: ContainerInspectResponse) -> Option<Instance> {
    let labels = Labels::from_map(&details.config?.labels?)?;
    let labels = current_labels(labels, details.name.as_deref().unwrap_or_default())?;
    let id = InstanceId(details.id.unwrap_or_else(|| id.to_owned()));
    Some(Instance { id, labels, state: state(details.state?) })
}

/// Returns the state if the engine's list suffices. It has no exit status.
fn state_in_list(summary: &ContainerSummary) -> Option<State> {
    match summary.state? {
        Summary::CREATED => Some(State::Created),
        Summary::RUNNING | Summary::PAUSED | Summary::RESTARTING | Summary::STOPPING => {
            Some(State::Running)
        }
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
