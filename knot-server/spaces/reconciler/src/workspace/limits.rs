//! Divides the template's limits between a space and its services, so that together they keep them.

use crate::drivers::{InstanceSpec, MilliCpus, ServiceSpec};

/// Gives each service its part, and the space the rest. A service's own memory limit stays.
pub(super) fn divide(space: &mut InstanceSpec, services: &mut [ServiceSpec]) {
    if services.is_empty() {
        return;
    }
    // A quarter for each, and at most half for all.
    let parts = services.len().max(2) as u64 * 2;
    let (memory, cpus, processes) = (space.memory, space.cpus, space.process_limit());
    let milli =
        |MilliCpus(all)| MilliCpus((all / u32::try_from(parts).unwrap_or(u32::MAX)).max(10));
    for ServiceSpec { container, .. } in services.iter_mut() {
        container.memory = container.memory.or(memory.map(|all| all / parts));
        container.cpus = cpus.map(milli);
        container.max_processes = Some((processes / parts).max(1));
    }
    let sum = |part: fn(&InstanceSpec) -> Option<u64>| -> u64 {
        services.iter().filter_map(|service| part(&service.container)).fold(0, u64::saturating_add)
    };
    space.memory = memory.map(|all| all.saturating_sub(sum(|one| one.memory)).max(all / 4));
    space.max_processes = Some(processes.saturating_sub(sum(|one| one.max_processes)).max(1));
    let taken = u32::try_from(sum(|one| one.cpus.map(|cpus| cpus.0.into()))).unwrap_or(u32::MAX);
    space.cpus = cpus.map(|MilliCpus(all)| MilliCpus(all.saturating_sub(taken).max(10)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_space_and_its_services_together_have_the_templates_limits() {
        for count in 1..=16 {
            let mut space = InstanceSpec {
                memory: Some(1 << 30),
                cpus: Some(MilliCpus(2_000)),
                ..Default::default()
            };
            let (mut services, processes) =
                (vec![ServiceSpec::default(); count], space.process_limit());
            divide(&mut space, &mut services);
            let all = || services.iter().map(|service| &service.container).chain([&space]);
            assert_eq!(all().map(|one| one.memory.unwrap()).sum::<u64>(), 1 << 30);
            assert_eq!(all().map(|one| one.cpus.unwrap().0).sum::<u32>(), 2_000);
            assert_eq!(all().map(InstanceSpec::process_limit).sum::<u64>(), processes);
            assert!(space.memory >= Some(1 << 29));
        }
    }
}
