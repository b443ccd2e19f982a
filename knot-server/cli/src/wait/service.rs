//! Waits for the restart of a service.

use knot_api::{Desired, Service, ServiceState, Space};

use super::{WaitStatus, generation};

/// A service, as it was before the request to restart it.
#[derive(Clone, Debug)]
pub(super) struct Restart {
    name: String,
    generation: Option<(u64, u64)>,
    restarts: u64,
    /// Whether the request is for empty volumes, which can restart the whole space.
    empties_volumes: bool,
}

/// Returns a service of a space.
pub(crate) fn service_of<'a>(space: &'a Space, name: &str) -> Option<&'a Service> {
    space.setup.as_ref()?.service_states.iter().find(|one| one.name == name)
}

impl Restart {
    pub(super) fn new(before: &Space, name: &str, empties_volumes: bool) -> Self {
        let restarts = service_of(before, name).map_or(0, |one| one.restarts);
        Self { name: name.to_owned(), generation: generation(before), restarts, empties_volumes }
    }

    /// Returns whether the outcome follows from the next start of the space.
    pub(super) fn is_with_space(&self, space: &Space) -> bool {
        self.empties_volumes && space.desired == Desired::Running && self.has_start_ended(space)
    }

    fn has_start_ended(&self, space: &Space) -> bool {
        generation(space) > self.generation
            || service_of(space, &self.name).is_some_and(|one| one.state == ServiceState::Stopped)
    }

    pub(super) fn evaluate(&self, space: &Space) -> WaitStatus {
        let service = service_of(space, &self.name);
        // Until the home has seen a stop, it may still empty volumes.
        let is_busy = space.home_reachable
            && service.is_some_and(|one| one.state == ServiceState::Restarting);
        if (space.desired == Desired::Stopped && !is_busy) || self.has_start_ended(space) {
            return self.failed(space, "the space has stopped or restarted meanwhile");
        }
        if service.is_some_and(|one| one.restarts > self.restarts) {
            self.outcome(space)
        } else {
            WaitStatus::Waiting
        }
    }

    /// Returns what the state of the service means, once the home has taken up the request.
    pub(super) fn outcome(&self, space: &Space) -> WaitStatus {
        let Some(service) = service_of(space, &self.name) else {
            return self.failed(space, "the space has restarted without it");
        };
        match (&service.refusal, service.state) {
            (Some(why), _) => self.failed(space, why),
            (None, ServiceState::Restarting | ServiceState::Starting) => WaitStatus::Waiting,
            (None, ServiceState::Running | ServiceState::Finished) => WaitStatus::Reached,
            (None, _) => self.failed(space, service.detail.as_deref().unwrap_or("unknown cause")),
        }
    }

    fn failed(&self, space: &Space, why: &str) -> WaitStatus {
        let (service, name) = (&self.name, &space.name);
        WaitStatus::Refused(format!("restarting service {service} of {name} failed: {why}"))
    }

    /// Returns the progress message.
    pub(super) fn message(&self, space: &Space) -> String {
        if self.is_with_space(space) {
            return format!("the whole space restarts, and is {}", space.observed);
        }
        let state = service_of(space, &self.name).map_or(ServiceState::Unknown, |one| one.state);
        format!("service {} is {state}", self.name)
    }
}
