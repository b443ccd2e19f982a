//! The limits that the services of a Compose file ask for.

use crate::{
    layer::{Request, Resource},
    recipe::Recipe,
};

/// The limits that a service asks for. They may exceed the template's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Its memory, in bytes.
    pub memory: Option<u64>,
    /// Its CPUs, in thousandths.
    pub millicpus: Option<u64>,
    /// Its processes and threads.
    pub processes: Option<u64>,
    /// The size of its `/dev/shm`, in bytes.
    pub shm_size: Option<u64>,
}

impl Recipe {
    /// Returns the limits of a service. As in Compose, 0 asks for none. A recipe of 0.2.0 or earlier has none.
    pub fn limits_of(&self, service: &str) -> Limits {
        let found = self.project.services.iter().find(|one| one.name == service);
        let found = found.filter(|one| !one.is_of_earlier_release());
        let Some(container) = found else { return Limits::default() };
        let largest = |wanted: Resource| {
            let amounts =
                container.layer.requests.iter().filter_map(|(_, request)| match request {
                    Request::Amount(resource, amount) if *resource == wanted => Some(*amount),
                    _ => None,
                });
            amounts.max().filter(|amount| *amount > 0)
        };
        Limits {
            memory: largest(Resource::Memory),
            millicpus: largest(Resource::Cpus),
            processes: container.processes.filter(|amount| *amount > 0),
            shm_size: largest(Resource::SharedMemory),
        }
    }
}
