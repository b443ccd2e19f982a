//! The configuration of a service's container.

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType};
use knot_reconciler::drivers::{Instance, MilliCpus, ServiceSpec, instance::CLUSTER};

use super::{CONTAINER, HOME, NAME, SPACE};
use crate::docker::{
    Docker,
    container::{bounded_log, no_health_check},
    supervision::{self, SUPERVISED},
    volume,
};

impl Docker {
    pub(super) fn body(
        &self,
        instance: &Instance,
        spec: &ServiceSpec,
        image: String,
    ) -> ContainerCreateBody {
        let ServiceSpec { container, entrypoint, command, user, directory, .. } = spec.clone();
        let signed = |number| i64::try_from(number).unwrap_or(i64::MAX);
        let labels = [
            (CLUSTER, self.owner.cluster.to_string()),
            (NAME, spec.name.clone()),
            (HOME, self.owner.home.to_string()),
            (SPACE, instance.labels.space.to_string()),
            (CONTAINER, instance.id.to_string()),
        ];
        let labels = labels
            .into_iter()
            .chain(supervision::is_wanted(spec).then(|| (SUPERVISED, String::new())));
        let mounts = container.mounts.iter().map(|mount| Mount {
            typ: Some(MountType::VOLUME),
            source: Some(volume::name(self.owner, mount.volume.id)),
            target: Some(mount.path.clone()),
            ..Mount::default()
        });
        let dropped = container.capabilities.iter().filter_map(|name| name.strip_prefix('-'));
        ContainerCreateBody {
            image: Some(image),
            // An empty list would keep that of the image.
            entrypoint: entrypoint
                .map(|words| if words.is_empty() { vec![String::new()] } else { words }),
            cmd: command,
            user: Some(user),
            working_dir: Some(directory),
            env: Some(
                container
                    .environment
                    .iter()
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect(),
            ),
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value)).collect()),
            healthcheck: Some(no_health_check()),
            host_config: Some(HostConfig {
                network_mode: Some(format!("container:{}", instance.id)),
                mounts: Some(mounts.collect()),
                memory: container.memory.map(signed),
                memory_swap: container.memory.map(signed),
                nano_cpus: container
                    .cpus
                    .map(|MilliCpus(milli)| i64::from(milli).saturating_mul(1_000_000)),
                pids_limit: Some(signed(container.process_limit())),
                security_opt: (!container.allow_sudo).then(|| vec!["no-new-privileges".to_owned()]),
                cap_drop: Some(dropped.map(str::to_owned).collect()),
                runtime: container.runtime.clone(),
                log_config: Some(bounded_log()),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        }
    }
}
