//! Builds the API's view of a space's services from the home's record.

use knot_api::{Service, ServiceState};
use knot_core::model::{ObservedState, Space};
use knot_records::{ServicePhase, SetupProblemKind, SpaceStatus};

/// Returns the services in a record, sorted by name and without their ports.
pub(crate) fn recorded(space: &Space, status: &SpaceStatus) -> Vec<Service> {
    let Some(workspace) = status.workspace.as_deref() else { return Vec::new() };
    let is_provisioning = status.state == ObservedState::Provisioning;
    let is_alive = status.is_usable() || is_provisioning || status.state == ObservedState::Starting;
    let show = |name: &String| {
        let own = workspace.service_states.get(name).cloned().unwrap_or_default();
        let request = space.service_restarts.get(name);
        let is_requested =
            request.is_some_and(|one| one.is_pending(status.generation, own.restarts));
        let problem = workspace.home_problems.iter().find(|one| one.subject == *name);
        let state = match (own.phase, problem.map(|one| one.kind)) {
            _ if !is_alive => ServiceState::Stopped,
            _ if is_requested => ServiceState::Restarting,
            (ServicePhase::Restarting, _) => ServiceState::Restarting,
            (ServicePhase::Starting, _) => ServiceState::Starting,
            (_, Some(SetupProblemKind::ServiceRestarting)) => ServiceState::KeepsEnding,
            (_, Some(_)) => ServiceState::Failed,
            (ServicePhase::Finished, None) => ServiceState::Finished,
            _ if is_provisioning => ServiceState::Starting,
            _ => ServiceState::Running,
        };
        let has_trouble = matches!(state, ServiceState::KeepsEnding | ServiceState::Failed);
        // Clients would take these for the consequences of a pending request.
        let (emptied, loss) =
            if is_requested { Default::default() } else { (own.emptied, own.loss) };
        Service {
            name: name.clone(),
            state,
            detail: problem.filter(|_| has_trouble).map(|one| one.message.clone()),
            ports: Vec::new(),
            volumes: own.volumes,
            emptying_restarts_space: own.emptying_restarts_space == Some(true),
            restarts: own.restarts,
            emptied,
            refusal: own.refusal,
            loss,
        }
    };
    let mut all = Vec::from_iter(workspace.services.iter().map(show));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}
