//! The configuration of a container.

use std::collections::HashMap;

use bollard::{
    models::{
        ContainerCreateBody, DeviceMapping, HealthConfig, HostConfig, HostConfigLogConfig, Mount,
        MountType, PortBinding, RestartPolicy, RestartPolicyNameEnum,
    },
    query_parameters::CreateContainerOptionsBuilder,
};
use knot_core::model::{Port, Protocol};
use knot_reconciler::drivers::{
    InstanceId, InstanceSpec, Labels, MilliCpus, StartError, instance::USER,
};

use super::{
    OPERATION_TIMEOUT,
    agent::{AGENT_PATH, Source, gate_mount},
    editor,
    failure::{self, is_name_taken, is_status, with_timeout},
    flavour::{Client, Flavour},
    image::{self, Image},
    loopback::Ipv6Loopback,
    names::name,
    network::Network,
    ownership::Ownership,
    settings::Settings,
    volume,
};

/// The inputs for creating a container.
pub(super) struct Blueprint<'a> {
    pub(super) spec: &'a InstanceSpec,
    pub(super) labels: &'a Labels,
    pub(super) image: &'a Image,
    pub(super) network: &'a Network,
    pub(super) loopback: &'a Ipv6Loopback,
    pub(super) agent: &'a Source,
    pub(super) ownership: &'a Ownership,
    /// The memory of the engine's machine in bytes, if it is known.
    pub(super) machine_memory: Option<u64>,
    /// The container whose system a helper reads.
    pub(super) visited: Option<&'a str>,
}

/// Label with the description of a container that will be saved, and so of its image.
pub(super) const DESCRIPTION: &str = "knot.description";

/// The capabilities that an engine inside a container needs: for mounts and namespaces, for networks, and for
/// `docker exec` in a container of another user.
const ENGINE_CAPABILITIES: [&str; 3] = ["SYS_ADMIN", "NET_ADMIN", "SYS_PTRACE"];
/// The default profiles forbid an engine `keyctl` and `pivot_root`, and all mounts.
const ENGINE_OPTIONS: [&str; 3] = ["seccomp=unconfined", "apparmor=unconfined", "label=disable"];

/// The outcome of creating a container.
pub(super) enum Created {
    /// The container was created.
    New(InstanceId),
    /// Something else has its name.
    NameTaken(String),
}

pub(super) async fn create(
    client: &Client,
    blueprint: &Blueprint<'_>,
    body: ContainerCreateBody,
) -> Result<Created, StartError> {
    let Blueprint { spec, labels, .. } = blueprint;
    let name = name(spec, labels);
    let options = CreateContainerOptionsBuilder::new().name(&name).build();
    match with_timeout(OPERATION_TIMEOUT, client.api.create_container(Some(options), body)).await {
        Ok(created) => Ok(Created::New(InstanceId(created.id))),
        Err(failure) if is_name_taken(&failure) => Ok(Created::NameTaken(name)),
        // The image existed a moment ago, and was removed since. So can the network.
        Err(failure)
            if is_status(&failure, 404)
                && !failure::engine_message(&failure).starts_with("network ") =>
        {
            Err(StartError::Image {
                image: image::full_name(&spec.image),
                cause: failure::engine_message(&failure),
            })
        }
        Err(failure) => Err(client.flavour.create(failure)),
    }
}

pub(super) fn body(
    flavour: Flavour,
    blueprint: &Blueprint<'_>,
) -> Result<ContainerCreateBody, StartError> {
    let Blueprint { spec, labels, image, network, ownership, .. } = *blueprint;
    let environment =
        Settings::new(flavour, spec, labels, image, network.host, ownership)?.variables();
    let mut all_labels = labels.to_map();
    all_labels.insert(USER.to_owned(), spec.user.unwrap_or_default().to_string());
    all_labels.extend(spec.description.clone().map(|text| (DESCRIPTION.to_owned(), text)));
    Ok(ContainerCreateBody {
        image: Some(image::full_name(&spec.image)),
        hostname: Some(spec.slug(63)),
        entrypoint: Some(vec![AGENT_PATH.to_owned()]),
        cmd: Some(Vec::new()),
        // Such an agent must read and set every owner.
        user: spec.runs_as_root().then(|| "0:0".to_owned()),
        // Nothing reads the result of the image's check, and its runs would count as use.
        healthcheck: Some(no_health_check()),
        env: Some(environment),
        labels: Some(all_labels),
        exposed_ports: Some(spec.published.iter().map(port_key).collect()),
        stop_signal: Some("SIGTERM".to_owned()),
        // An engine that shuts down waits this long for the agent.
        stop_timeout: Some(i64::try_from(spec.launch.stop_limit().as_secs()).unwrap_or(i64::MAX)),
        host_config: Some(host_config(blueprint)),
        ..ContainerCreateBody::default()
    })
}

fn host_config(blueprint: &Blueprint<'_>) -> HostConfig {
    let Blueprint { spec, labels, network, agent, ownership, machine_memory, visited, .. } =
        *blueprint;
    let signed = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
    let memory = spec.memory.map(signed);
    let volumes = spec.mounts.iter().map(|mount| Mount {
        typ: Some(MountType::VOLUME),
        source: Some(volume::name(labels.owner, mount.volume.id)),
        target: Some(ownership.mount_point(&mount.path).to_owned()),
        ..Mount::default()
    });
    let bind_mounts = spec.bind_mounts.iter().map(|bind_mount| Mount {
        typ: Some(MountType::BIND),
        source: Some(bind_mount.source.clone()),
        target: Some(bind_mount.path.clone()),
        read_only: Some(bind_mount.read_only),
        ..Mount::default()
    });
    let (dropped, mut added): (Vec<_>, Vec<_>) =
        spec.capabilities.iter().cloned().partition(|capability| capability.starts_with('-'));
    // With it, the helper can open the root of any process. Without it, none of them can look into the helper.
    added.extend(visited.map(|_| "SYS_PTRACE".to_owned()));
    let mut options = Vec::from_iter((!spec.allow_sudo).then(|| "no-new-privileges".to_owned()));
    if spec.launch.runs_engine {
        added.extend(ENGINE_CAPABILITIES.map(str::to_owned));
        options.extend(ENGINE_OPTIONS.map(str::to_owned));
    }
    let dropped = dropped.iter().map(|capability| capability.trim_start_matches('-').to_owned());
    // Without a network, an engine does not list it.
    let own_name = spec.outgoing.as_ref().map(|_| format!("{}:127.0.1.1", spec.slug(63)));
    HostConfig {
        network_mode: Some(network.mode.clone()),
        sysctls: blueprint.loopback.settings(&network.mode),
        pid_mode: visited.map(|container| format!("container:{container}")),
        pids_limit: Some(i64::try_from(spec.process_limit()).unwrap_or(i64::MAX)),
        security_opt: Some(options).filter(|options| !options.is_empty()),
        memory,
        // Without this, engines allow the same amount again in swap.
        memory_swap: memory,
        shm_size: spec.shared_memory(machine_memory).map(signed),
        nano_cpus: spec.cpus.map(|MilliCpus(milli)| i64::from(milli).saturating_mul(1_000_000)),
        mounts: Some(
            volumes
                .chain(bind_mounts)
                .chain(agent.mount(labels.owner))
                .chain(editor::mount(labels.owner, spec))
                .chain(gate_mount(labels.owner, spec))
                .collect(),
        ),
        port_bindings: Some(spec.published.iter().map(binding).collect()),
        cap_add: Some(added),
        cap_drop: Some(dropped.collect()),
        devices: Some(spec.devices.iter().map(|device| device_mapping(device)).collect()),
        // The home decides when a space starts, not the engine.
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::NO),
            maximum_retry_count: None,
        }),
        log_config: Some(bounded_log()),
        extra_hosts: Some(
            spec.hosts.iter().map(|(name, ip)| format!("{name}:{ip}")).chain(own_name).collect(),
        ),
        runtime: spec.runtime.clone(),
        privileged: Some(spec.privileged),
        ..HostConfig::default()
    }
}

pub(super) fn no_health_check() -> HealthConfig {
    HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() }
}

pub(super) fn bounded_log() -> HostConfigLogConfig {
    HostConfigLogConfig {
        typ: Some("json-file".to_owned()),
        config: Some(HashMap::from([
            ("max-size".to_owned(), "2m".to_owned()),
            ("max-file".to_owned(), "2".to_owned()),
        ])),
    }
}

/// Returns a container's port in the notation of engines.
fn port_key(port: &Port) -> String {
    let protocol = if port.protocol == Protocol::Udp { "udp" } else { "tcp" };
    format!("{}/{protocol}", port.number)
}

fn binding(port: &Port) -> (String, Option<Vec<PortBinding>>) {
    let bindings = port.published.map(|published| {
        vec![PortBinding { host_ip: None, host_port: Some(published.to_string()) }]
    });
    (port_key(port), bindings)
}

/// Parses `/dev/a`, `/dev/a:/dev/b` or `/dev/a:/dev/b:rw`, the notation of the engines' command
/// lines.
fn device_mapping(device: &str) -> DeviceMapping {
    let mut parts = device.split(':');
    let host = parts.next().unwrap_or(device).to_owned();
    DeviceMapping {
        path_in_container: Some(parts.next().unwrap_or(&host).to_owned()),
        path_on_host: Some(host),
        cgroup_permissions: Some(parts.next().unwrap_or("rwm").to_owned()),
    }
}
