//! Waits for the restart of a service.

use knot_api::{Desired, Service, ServiceState, Space};

use super::{WaitStatus, generation};

/// A service, as it was before the request to restart it.
#[derive(Clone, Debug)]
pub(super) struct Restart {
    name: String,
    generation: Option<(u64, u64)>,
    restarts: u64,
}

/// Returns a service of a space.
pub(crate) fn service_of<'a>(space: &'a Space, name: &str) -> Option<&'a Service> {
    space.setup.as_ref()?.service_states.iter().find(|one| one.name == name)
}

impl Restart {
    pub(super) fn new(before: &Space, name: &str) -> Self {
        let restarts = service_of(before, name).map_or(0, |one| one.restarts);
        Self { name: name.to_owned(), generation: generation(before), restarts }
    }

    pub(super) fn evaluate(&self, space: &Space) -> WaitStatus {
        let failed = |why: &str| {
            let (service, name) = (&self.name, &space.name);
            WaitStatus::Refused(format!("restarting service {service} of {name} failed: {why}"))
        };
        let service = service_of(space, &self.name);
        // Until the home has seen a stop, it may still empty volumes.
        let is_busy = space.home_reachable
            && service.is_some_and(|one| one.state == ServiceState::Restarting);
        if (space.desired == Desired::Stopped && !is_busy)
            || generation(space) > self.generation
            || service.is_some_and(|one| one.state == ServiceState::Stopped)
        {
            return failed("the space has stopped or restarted meanwhile");
        }
        let Some(service) = service.filter(|one| one.restarts > self.restarts) else {
            return WaitStatus::Waiting;
        };
        match (&service.refusal, service.state) {
            (Some(why), _) => failed(why),
            (None, ServiceState::Restarting | ServiceState::Starting) => WaitStatus::Waiting,
            (None, ServiceState::Running | ServiceState::Finished) => WaitStatus::Reached,
            (None, _) => failed(service.detail.as_deref().unwrap_or("unknown cause")),
        }
    }

    /// Returns the progress message.
    pub(super) fn message(&self, space: &Space) -> String {
        let state = service_of(space, &self.name).map_or(ServiceState::Unknown, |one| one.state);
        format!("service {} is {state}", self.name)
    }
}
