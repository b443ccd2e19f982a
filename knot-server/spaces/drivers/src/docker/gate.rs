//! The [gate](knot_core::agent::gate) of a container whose outgoing traffic is limited.
//!
//! Such a container has no network. Its gate is a second container of the same image, on the user's network,
//! which runs only the agent's program. The two share a volume with the gate's socket.

use std::net::IpAddr;

use bollard::{
    models::{
        ContainerCreateBody, ContainerSummary, HostConfig, Mount, RestartPolicy,
        RestartPolicyNameEnum,
    },
    query_parameters::{CreateContainerOptionsBuilder, LogsOptionsBuilder, RemoveVolumeOptions},
};
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use knot_core::agent::gate::{ARGUMENT, RULES_PATH, Rules};
use knot_reconciler::drivers::{
    Error, Gates, Instance, InstanceSpec, StartError,
    instance::{CLUSTER, USER},
};
use tracing::warn;
use uuid::Uuid;

use super::{
    Docker, OPERATION_TIMEOUT,
    agent::{AGENT_PATH, gate_mount, gate_volume},
    archive::{self, Access, Entry},
    container::{bounded_log, no_health_check},
    failure::with_timeout,
    flavour::Client,
    image, lenient,
    names::{Claim, GATE_PREFIX, SystemName, gate_name},
    network,
    ownership::Ownership,
    protocol::EngineResult,
    stop,
};

/// Label of a gate, with the id of the container that it serves.
const CONTAINER: &str = "knot.gate.container";
/// Label of a gate, with the id of that container's space.
const SPACE: &str = "knot.gate.space";
/// Label of a gate, with the id of the server that created it.
const HOME: &str = "knot.gate.home";
/// Label of a gate, with the address of the engine's host in its network.
const HOST: &str = "knot.gate.host";
/// The memory limit of a gate, in bytes. It includes the kernel's buffers.
const MEMORY: i64 = 256 << 20;
/// How often the engine starts a gate again that has failed.
const MAX_RESTARTS: i64 = 100;
/// The number of earlier reports that the home reads.
const EARLIER_REPORTS: &str = "20";

impl Docker {
    /// Starts the gate of a container that has not started, if it needs one.
    pub(super) async fn open_gate(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        container: &str,
    ) -> Result<(), StartError> {
        let Some(rules) = &spec.outgoing else { return Ok(()) };
        let failed = |failure| self.flavour.engine("prepare the space's gate", failure);
        let (name, image) = (gate_name(container), image::full_name(&spec.image));
        // An interrupted start may have left one.
        let (network, removed) =
            tokio::join!(network::of_user(client, self.owner, spec), stop::remove(client, &name));
        let (network, ()) = (network?, removed.map_err(failed)?);
        let agent = self.agent_source(&InstanceSpec::default(), &Ownership::default());
        let labels = [
            (CLUSTER, self.owner.cluster.to_string()),
            (USER, spec.user.unwrap_or_default().to_string()),
            (CONTAINER, container.to_owned()),
            (SPACE, spec.launch.space.to_string()),
            (HOME, self.owner.home.to_string()),
            (HOST, network.host.map(|ip| ip.to_string()).unwrap_or_default()),
        ];
        let shared =
            gate_mount(self.owner, spec).map(|mount| Mount { read_only: Some(false), ..mount });
        let mounts = shared.into_iter().chain(agent.mount(self.owner)).collect();
        let body = ContainerCreateBody {
            image: Some(image.clone()),
            entrypoint: Some(vec![AGENT_PATH.to_owned()]),
            cmd: Some(vec![ARGUMENT.to_owned()]),
            user: Some("0:0".to_owned()),
            working_dir: Some("/".to_owned()),
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value)).into()),
            healthcheck: Some(no_health_check()),
            stop_signal: Some("SIGKILL".to_owned()),
            host_config: Some(host_config(network.mode, mounts)),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(&name).build();
        let created =
            with_timeout(OPERATION_TIMEOUT, client.api.create_container(Some(options), body)).await;
        created.map_err(|failure| self.flavour.create(failure))?;
        self.install_agent(client, &name, &image, &agent).await.map_err(failed)?;
        write_rules(client, &name, rules, network.host).await.map_err(failed)?;
        let started =
            with_timeout(OPERATION_TIMEOUT, client.api.start_container(&name, None)).await;
        started.map_err(|failure| self.flavour.start(failure))
    }

    /// Among all containers of the cluster, removes the gates that serve none.
    pub(super) async fn clean_up_gates(&self, client: &Client, all: &[ContainerSummary]) {
        for gate in all {
            let label = |name| gate.labels.as_ref()?.get(name);
            let is_gate = gate
                .names
                .iter()
                .flatten()
                .any(|name| name.trim_start_matches('/').starts_with(GATE_PREFIX));
            let is_served = |one: &ContainerSummary| {
                one.id.as_ref() == label(CONTAINER)
                    && SystemName::among(one.names.as_ref())
                        .is_none_or(|name| name.claim != Claim::Nobody)
            };
            if let Some(id) = gate.id.as_ref().filter(|_| is_gate)
                && label(HOME) == Some(&self.owner.home.to_string())
                && !all.iter().any(is_served)
                && let Some(space) = label(SPACE).and_then(|space| space.parse().ok())
                // A start or a stop deals with the gate itself.
                && let Some(_guard) = self.locks.try_lock(space)
                && let Err(failure) = stop::remove(client, id).await
            {
                warn!(container = id, %failure, "removing a gate failed");
            }
        }
    }

    /// Removes the volume of a space's gate. If a system still has it, it is removed after that system.
    pub(super) async fn remove_gate_volume(&self, client: &Client, space: Uuid) {
        let name = gate_volume(self.owner, space);
        with_timeout(
            OPERATION_TIMEOUT,
            client.api.remove_volume(&name, None::<RemoveVolumeOptions>),
        )
        .await
        .ok();
    }
}

fn host_config(network: String, mounts: Vec<Mount>) -> HostConfig {
    HostConfig {
        network_mode: Some(network),
        mounts: Some(mounts),
        cap_drop: Some(vec!["ALL".to_owned()]),
        security_opt: Some(vec!["no-new-privileges".to_owned()]),
        memory: Some(MEMORY),
        memory_swap: Some(MEMORY),
        // Without its gate, the agent reaches no server. The home may be down then.
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::ON_FAILURE),
            maximum_retry_count: Some(MAX_RESTARTS),
        }),
        log_config: Some(bounded_log()),
        ..HostConfig::default()
    }
}

/// `host` takes the place of loopback addresses, which would lead to the gate itself.
async fn write_rules(
    client: &Client,
    gate: &str,
    rules: &Rules,
    host: Option<IpAddr>,
) -> EngineResult<()> {
    let mut rules = rules.clone();
    for (_, server) in rules.servers.iter_mut().filter(|(_, server)| server.ip().is_loopback()) {
        server.set_ip(host.unwrap_or(server.ip()));
    }
    let (json, access) = (serde_json::to_vec(&rules)?, Access { mode: 0o644, ..Access::ROOT });
    let entry = Entry { path: RULES_PATH.trim_start_matches('/'), access, content: Some(&json) };
    archive::unpack(client, gate, "/", &[entry]).await
}

impl Gates for Docker {
    fn set_rules<'a>(
        &'a self,
        instance: &'a Instance,
        rules: &'a Rules,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("change the rules of a gate", move |client| async move {
            let name = gate_name(&instance.id.0);
            let Some(gate) = lenient::inspect(&client, &name).await? else { return Ok(()) };
            let host = gate.config.and_then(|config| config.labels?.get(HOST)?.parse().ok());
            write_rules(&client, &name, rules, host).await
        }))
    }

    fn reports<'a>(&'a self, instance: &'a Instance) -> BoxStream<'a, String> {
        let output = stream::once(self.client()).filter_map(|client| ready(client.ok())).flat_map(
            |client| {
                let options =
                    LogsOptionsBuilder::new().stderr(true).follow(true).tail(EARLIER_REPORTS);
                client.api.logs(&gate_name(&instance.id.0), Some(options.build()))
            },
        );
        // Engines send each line as a message of its own.
        let output = output.take_while(|line| ready(line.is_ok()));
        output.filter_map(|line| ready(line.ok().map(|line| line.to_string()))).boxed()
    }
}
