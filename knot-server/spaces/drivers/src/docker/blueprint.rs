//! Converts the specification of an instance or a service into a [`Container`].

use bollard::models::{Mount, MountType};
use knot_engine::{Instance, InstanceSpec, ServiceSpec};

use super::{
    Docker,
    agent::{AGENT_PATH, Source, gate_mount},
    container::{Container, Program, Role},
    editor, image, name_server,
    ownership::Ownership,
    volume,
};

impl Docker {
    /// Returns the container of an instance, without its variables.
    pub(super) fn instance_container<'a>(
        &self,
        spec: &'a InstanceSpec,
        network: &str,
        agent: &Source,
        ownership: &Ownership,
        machine_memory: Option<u64>,
        visited: Option<&'a str>,
    ) -> Container<'a> {
        let mut mounts = self.volume_mounts(spec, ownership);
        mounts.extend(spec.bind_mounts.iter().map(|bind_mount| Mount {
            typ: Some(MountType::BIND),
            source: Some(bind_mount.source.clone()),
            target: Some(bind_mount.path.clone()),
            read_only: Some(bind_mount.read_only),
            ..Mount::default()
        }));
        mounts.extend(agent.mount(self.owner));
        mounts.extend(editor::mount(self.owner, spec));
        mounts.extend(gate_mount(self.owner, spec));
        let program = Program {
            entrypoint: Some(vec![AGENT_PATH.to_owned()]),
            cmd: Some(Vec::new()),
            // Such an agent must read and set every owner.
            user: spec.runs_as_root().then(|| "0:0".to_owned()),
            ..Program::default()
        };
        // Without a network, an engine does not list it.
        let own_name = spec.outgoing.as_ref().map(|_| format!("{}:127.0.1.1", spec.slug(63)));
        let hosts = spec.hosts.iter().map(|(name, ip)| format!("{name}:{ip}")).chain(own_name);
        let space = spec.launch.space.to_string();
        let role = Role::Instance { spec, machine_memory, visited };
        Container {
            network: network.to_owned(),
            endpoint: name_server::endpoint(self.flavour, network, &space, spec),
            hosts: Some(hosts.collect()),
            sysctls: self.loopback.settings(network),
            ..Container::new(role, &image::full_name(&spec.image), program, mounts)
        }
    }

    /// Returns the container of a service in the network of its instance, without its binds.
    pub(super) fn service_container<'a>(
        &self,
        instance: &'a Instance,
        spec: &'a ServiceSpec,
        image: &str,
    ) -> Container<'a> {
        let variables = spec.container.environment.iter();
        // An empty list would keep the entrypoint of the image.
        let or_blank = |words: Vec<_>| if words.is_empty() { vec![String::new()] } else { words };
        let program = Program {
            entrypoint: spec.entrypoint.clone().map(or_blank),
            cmd: spec.command.clone(),
            user: Some(spec.user.clone()),
            working_dir: Some(spec.directory.clone()),
            env: Some(variables.map(|(name, value)| format!("{name}={value}")).collect()),
        };
        let mounts = self.volume_mounts(&spec.container, &Ownership::default());
        let container = Container::new(Role::Service { spec, instance }, image, program, mounts);
        Container { network: format!("container:{}", instance.id), ..container }
    }

    fn volume_mounts(&self, spec: &InstanceSpec, ownership: &Ownership) -> Vec<Mount> {
        let mounts = spec.mounts.iter().map(|mount| Mount {
            read_only: spec.read_only.contains(&mount.path).then_some(true),
            ..volume::mount(self.owner, mount.volume.id, ownership.mount_point(&mount.path))
        });
        mounts.collect()
    }
}
