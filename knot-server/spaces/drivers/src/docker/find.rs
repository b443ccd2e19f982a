//! Finds containers by their labels, and reads their state.

use bollard::models::{
    ContainerInspectResponse, ContainerSummary, ContainerSummaryStateEnum as Summary,
};
use knot_engine::{Ended, Instance, InstanceId, Labels, State};
use tracing::warn;

use super::{
    engine::{
        Client, EngineResult,
        failure::{engine_message, is_answer},
        state,
    },
    names::{current_labels, is_name_of},
};

/// Returns the containers that match all label filters and have valid labels.
pub(super) async fn find(client: &Client, filters: [String; 2]) -> EngineResult<Vec<Instance>> {
    let mut found = Vec::new();
    for summary in client.list(&filters).await? {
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
            None => match client.inspect(&id).await {
                Ok(Some(ContainerInspectResponse { state: Some(details), .. })) => state(details),
                // The container was removed in the meantime.
                Ok(_) => continue,
                // One broken container must not hide the others. It blocks its space until a stop
                // has removed it.
                Err(failure) if is_answer(&failure) => State::Ended(Ended {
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
