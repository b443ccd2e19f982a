//! Says what a template asks of its host.
//!
//! [`requests`] names every field, and each rule matches [`Power`] without a wildcard. So a new field does not
//! compile until it is a power or not, and a new power does not compile until each rule has decided about it.

use knot_core::model::{Service, Template};

/// Something that an ordinary space does not get from its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// A directory of the host.
    Mount,
    /// A device of the host.
    Device,
    /// A Linux capability in addition to the engine's defaults.
    Capability,
    /// Another network than that of the space's owner, such as `host`.
    Network,
    /// Programs can become root inside the container.
    Sudo,
    /// A Nomad job of the template's own, which can ask for everything.
    Job,
    /// All rights of root on the host.
    Privileged,
    /// Another runtime of the engine.
    Runtime,
    /// The rights that a Docker engine inside the space needs.
    Docker,
    /// A port of the host that leads to the space.
    PublishedPort,
    /// An image that the host fetches with the template's login.
    PrivateImage,
}

impl Power {
    /// Returns whether a space with this power cannot be held to the list in `outgoing`.
    pub fn gets_around_outgoing(self) -> bool {
        match self {
            Self::Network | Self::Privileged | Self::Docker => true,
            // The host policy allows these one by one, and their effect depends on the value.
            Self::Mount | Self::Device | Self::Capability | Self::Runtime => false,
            // No platform with jobs accepts `outgoing`.
            Self::Job => false,
            Self::Sudo | Self::PublishedPort | Self::PrivateImage => false,
        }
    }
}

/// A place where a template asks for a power.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// The power.
    pub power: Power,
    /// The key in the template's document, such as `mounts//data`.
    pub field: String,
    /// The source of a mount, a device's path on the host, or the name of a capability, network or runtime.
    /// Empty for other powers.
    pub value: &'a str,
}

/// Returns everything that a template asks of its host, even if its platform cannot grant that.
pub fn requests(template: &Template) -> Vec<Request<'_>> {
    #[rustfmt::skip]
    let Template {
        mounts, devices, capabilities, network, allow_sudo, job, privileged, runtime, allow_docker,
        ports, registry_password,
        // The reach of a local space depends on the isolation of its home, which each use checks.
        platform: _,
        // Services and repositories get at most the powers of their space.
        services: _, repositories: _, devcontainer: _,
        // A volume of any kind is a new one, which belongs to the space.
        volumes: _, volume_kinds: _,
        // These ask nothing of the host.
        private_ports: _,
        name: _, description: _, retired: _, image: _, registry_user: _, command: _, environment: _,
        any_port: _, volume_sizes: _, volume_keeps: _, memory: _, millicpus: _, max_processes: _,
        parameters: _, startup_script: _, shutdown_script: _, groups: _, everybody: _, zones: _,
        disabled_features: _, health: _, health_interval: _, health_timeout: _, health_failures: _,
        health_restarts: _, idle_timeout: _, schedule: _, schedule_starts: _, max_uptime: _,
        agent_links: _, start_on_connect: _, start_on_visit: _, needs: _, backup_disabled: _,
        backup_interval: _, backup_keep: _, backup_before: _, backup_after: _, icon: _, readme: _,
        comments: _, startup_timeout: _, pull: _, shm_size: _, entrypoint: _, known_hosts: _,
        persist: _, max_postponement: _, max_ttl: _, delete_after: _, outgoing_limited: _,
        outgoing: _, keepers_disabled: _, outgoing_any: _,
    } = template;
    // No part of a service is a power of its own. A new part must be decided here.
    #[rustfmt::skip]
    let Service {
        image: _, entrypoint: _, command: _, environment: _, user: _, volumes: _, depends_on: _,
        health: _, memory: _,
    } = Service::default();

    let mut all = Vec::new();
    let mut ask = |power, field, value| all.push(Request { power, field, value });
    for (path, source) in mounts {
        ask(Power::Mount, format!("mounts/{path}"), source.as_str());
    }
    for device in devices {
        ask(Power::Device, format!("devices/{device}"), device.split(':').next().unwrap_or(device));
    }
    for name in capabilities.iter().filter(|name| !name.starts_with('-')) {
        ask(Power::Capability, format!("capabilities/{name}"), name.as_str());
    }
    for (is_set, power, field, value) in [
        (!network.is_empty(), Power::Network, "network", network.as_str()),
        (*allow_sudo, Power::Sudo, "allow_sudo", ""),
        (!job.is_empty(), Power::Job, "job", ""),
        (*privileged, Power::Privileged, "privileged", ""),
        (!runtime.is_empty(), Power::Runtime, "runtime", runtime.as_str()),
        (*allow_docker, Power::Docker, "allow_docker", ""),
        (registry_password.is_some(), Power::PrivateImage, "registry_password", ""),
    ] {
        if is_set {
            ask(power, field.to_owned(), value);
        }
    }
    for (name, _) in ports.iter().filter(|(_, port)| port.published.is_some()) {
        ask(Power::PublishedPort, format!("ports/{name}"), "");
    }
    all
}
