//! The [gate](knot_core::agent::gate) of a container whose outgoing traffic is limited.
//!
//! Such a container has no network. Its gate is a second container of the same image, on the user's network,
//! which runs only the agent's program. The two share a volume with the gate's socket.

use std::net::IpAddr;

use bollard::models::Mount;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use knot_core::agent::gate::{ARGUMENT, RULES_PATH, Rules};
use knot_engine::{Error, Gates, Instance, InstanceSpec, StartError};

use super::{
    Docker,
    agent::{AGENT_PATH, gate_mount},
    container::{Container, Program, Role},
    engine::{Client, EngineResult, Entry},
    image,
    labels::GATE_HOST,
    names::gate_name,
    network,
};

/// The number of earlier reports that the home reads: more than a gate writes, so that the journal gets all.
const EARLIER_REPORTS: usize = 5_000;

impl Docker {
    /// Starts the gate of a container that has not started, if it needs one.
    pub(super) async fn open_gate(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        container: &str,
    ) -> Result<(), StartError> {
        let Some(rules) = &spec.outgoing else { return Ok(()) };
        let failed = self.failed("prepare the space's gate");
        let (name, image) = (gate_name(container), image::full_name(&spec.image));
        // An interrupted start may have left one.
        let (network, removed) =
            tokio::join!(network::of_user(client, self.owner, spec), client.remove(&name));
        let (network, ()) = (network?, removed.map_err(failed)?);
        let agent = self.usual_agent_source();
        let shared =
            gate_mount(self.owner, spec).map(|mount| Mount { read_only: Some(false), ..mount });
        let mounts = shared.into_iter().chain(agent.mount(self.owner)).collect();
        let program =
            Program { cmd: Some(vec![ARGUMENT.to_owned()]), ..Program::as_root(&[AGENT_PATH]) };
        let served = match self.machine(client).await.has_selinux {
            true => client.inspect(container).await.map_err(failed)?,
            false => None,
        };
        let context = served.and_then(|served| served.process_label).unwrap_or_default();
        let role = Role::Gate { spec, served: container, host: network.host, context: &context };
        let gate =
            Container { network: network.mode, ..Container::new(role, &image, program, mounts) };
        let created = gate.create(client, self.owner, &name).await;
        created.map_err(|failure| self.flavour.create(failure))?;
        self.install_agent(client, &name, &image, &agent).await.map_err(failed)?;
        write_rules(client, &name, rules, network.host).await.map_err(failed)?;
        client.start(&name).await.map_err(|failure| self.flavour.start(failure))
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
    let json = serde_json::to_vec(&rules)?;
    client.unpack(gate, "/", &[Entry::file(RULES_PATH, 0o644, &json)]).await
}

impl Gates for Docker {
    fn set_rules<'a>(
        &'a self,
        instance: &'a Instance,
        rules: &'a Rules,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("change the rules of a gate", move |client| async move {
            let name = gate_name(&instance.id.0);
            let Some(gate) = client.inspect(&name).await? else { return Ok(()) };
            let host = gate.config.and_then(|config| config.labels?.get(GATE_HOST)?.parse().ok());
            write_rules(&client, &name, rules, host).await
        }))
    }

    fn reports<'a>(&'a self, instance: &'a Instance) -> BoxStream<'a, String> {
        let name = gate_name(&instance.id.0);
        let client = stream::once(self.client()).filter_map(|client| ready(client.ok()));
        client.flat_map(move |client| client.follow_stderr(&name, EARLIER_REPORTS)).boxed()
    }
}
