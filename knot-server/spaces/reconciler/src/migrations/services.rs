//! Starts a stored recipe with the results that release 0.2.0 has given its Compose services: their place on `localhost`,
//! their limits and their images.
//!
//! Releases up to 0.4 keep these results over a rebuild, and name such *old* services in the new recipe.

use std::collections::BTreeSet;

use knot_core::model::Omission;
use knot_devcontainer::{Networking, harmless};
use knot_engine::{InstanceSpec, ServiceSpec};

/// The size of `/dev/shm` that engines give by default, in bytes.
const DEFAULT_SHM: u64 = 64 << 20;

/// Takes the group from a container that keeps the address of the space, whose own group is `of_space`. `old` names the
/// containers that the space has had since 0.2.0.
pub(crate) fn as_released(
    mut networking: Networking,
    of_space: Option<&str>,
    old: &BTreeSet<String>,
) -> Networking {
    let is_old = networking.names.first().is_some_and(|name| old.contains(name));
    networking.group.take_if(|group| {
        (!old.is_empty() && of_space == Some(group.as_str())) || (is_old && old.contains(&*group))
    });
    networking
}

/// Drops those requests of the `old` services that are lower than their part under release 0.2.0, and returns them.
pub(crate) fn spare(
    space: &InstanceSpec,
    services: &mut [ServiceSpec],
    old: &BTreeSet<String>,
) -> Vec<Omission> {
    let (parts, mut omissions) = (services.len().max(2) as u64 * 2, Vec::new());
    let is_lower = |asked: u64, all: Option<u64>| all.is_none_or(|all| asked < all / parts);
    for ServiceSpec { name, container, .. } in
        services.iter_mut().filter(|one| old.contains(&one.name))
    {
        let InstanceSpec { memory, cpus: share, max_processes, shm_size, .. } = container;
        let processes = Some(space.process_limit());
        let dropped = [
            memory.take_if(|asked| is_lower(*asked, space.memory)).map(|_| "memory"),
            share
                .take_if(|asked| is_lower(asked.0.into(), space.cpus.map(|all| all.0.into())))
                .map(|_| "cpus"),
            max_processes.take_if(|asked| is_lower(*asked, processes)).map(|_| "pids_limit"),
            shm_size.take_if(|asked| *asked < DEFAULT_SHM).map(|_| "shm_size"),
        ];
        omissions.extend(dropped.into_iter().flatten().map(|key| Omission {
            source: format!("service {name}"),
            what: format!("its lower {key}"),
            why: harmless("the service keeps the limit that an earlier release has given it"),
        }));
    }
    omissions
}
