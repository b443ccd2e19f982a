//! Puts the agent into containers.
//!
//! Docker starts a process of its own for each upload, which takes as long as a fifth of a start. So its
//! containers share one copy of the agent, in a volume that they can only read. Each run of a server has
//! a new volume, so the agent never changes under a running space.

use bollard::models::{ContainerInspectResponse, Mount, MountType, MountVolumeOptions};
use knot_core::agent::gate;
use knot_engine::{
    InstanceSpec, Owner,
    instance::CLUSTER,
    powers::{self, Power},
};
use uuid::Uuid;

use super::{
    Docker,
    engine::{Access, Client, EngineResult, Entry, Flavour, Kind},
    ownership::Ownership,
    scratch::Scratch,
};

/// The path of the agent in a container.
pub(super) const AGENT_PATH: &str = "/.knot/agent";
/// Label of a volume with the agent, with the id of the server that created it.
pub(super) const AGENT: &str = "knot.agent";
const DIRECTORY: &str = "/.knot";
/// An empty file that is unpacked after the agent. If it exists, the agent is complete.
const MARKER: &str = ".complete";

/// Where the agent of a container is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// In the container itself.
    Own,
    /// In the volume with this name.
    Shared(String),
}

impl Source {
    /// Returns the source of a container that exists.
    pub(super) fn of(container: &ContainerInspectResponse) -> Self {
        let mut mounts = container.mounts.iter().flatten();
        let shared = mounts.find(|mount| mount.destination.as_deref() == Some(DIRECTORY));
        shared.and_then(|mount| mount.name.clone()).map_or(Self::Own, Self::Shared)
    }

    /// Returns the mount of a shared agent. The engine creates the volume if it does not exist.
    pub(super) fn mount(&self, owner: Owner) -> Option<Mount> {
        let Self::Shared(volume) = self else { return None };
        let labels = [(CLUSTER, owner.cluster), (AGENT, owner.home)];
        Some(Mount {
            typ: Some(MountType::VOLUME),
            source: Some(volume.clone()),
            target: Some(DIRECTORY.to_owned()),
            read_only: Some(true),
            volume_options: Some(MountVolumeOptions {
                no_copy: Some(true),
                labels: Some(labels.map(|(key, id)| (key.to_owned(), id.to_string())).into()),
                ..MountVolumeOptions::default()
            }),
            ..Mount::default()
        })
    }
}

/// Returns the name of the volume that a space shares with its gate.
pub(super) fn gate_volume(owner: Owner, space: Uuid) -> String {
    format!("knot-gate-{}-{:08x}", space.simple(), owner.home.as_u128() & 0xffff_ffff)
}

/// Returns the mount of that volume. Like that of the agent, it is removed if no container uses it.
pub(super) fn gate_mount(owner: Owner, spec: &InstanceSpec) -> Option<Mount> {
    spec.outgoing.as_ref()?;
    let mount = Source::Shared(gate_volume(owner, spec.launch.space)).mount(owner)?;
    Some(Mount { target: Some(gate::DIRECTORY.to_owned()), ..mount })
}

/// Returns whether a program in a container has rights with which it may write through a read-only mount.
pub(super) fn can_write_through_mounts(spec: &InstanceSpec) -> bool {
    powers::of(spec).any(|power| match power {
        Power::Capability | Power::Device | Power::Privileged | Power::Docker | Power::Runtime => {
            true
        }
        Power::Mount
        | Power::Network
        | Power::Sudo
        | Power::Job
        | Power::PublishedPort
        | Power::PrivateImage => false,
    })
}

/// The volume with the agent that a driver gives to new containers.
pub(super) struct SharedAgent {
    volume: String,
    /// Held while a volume is filled.
    filling: tokio::sync::Mutex<()>,
}

impl Default for SharedAgent {
    fn default() -> Self {
        let volume = format!("knot-agent-{}", Uuid::new_v4().simple());
        Self { volume, filling: tokio::sync::Mutex::default() }
    }
}

impl Docker {
    /// Chooses where the agent of a new container is stored.
    ///
    /// A container that could write to the shared volume, because its template adds capabilities or
    /// devices, gets its own agent.
    pub(super) fn agent_source(&self, spec: &InstanceSpec, ownership: &Ownership) -> Source {
        let needs_own = can_write_through_mounts(spec) || ownership.has_spare_home();
        if needs_own { Source::Own } else { self.usual_agent_source() }
    }

    /// Returns where the agent is stored for a container that cannot change it.
    pub(super) fn usual_agent_source(&self) -> Source {
        match self.flavour {
            Flavour::Docker => Source::Shared(self.shared_agent.volume.clone()),
            Flavour::Podman => Source::Own,
        }
    }

    /// Makes sure that a container of this image has the complete agent.
    pub(super) async fn install_agent(
        &self,
        client: &Client,
        container: &str,
        image: &str,
        source: &Source,
    ) -> EngineResult<()> {
        let agent = self.agent_for(client);
        let file = |path, content| Entry { path, access: Access::ROOT, content: Some(content) };
        let Source::Shared(volume) = source else {
            let directory = Entry { path: ".knot", access: Access::ROOT, content: None };
            let entries = [directory, file(".knot/agent", agent)];
            return client.unpack(container, "/", &entries).await;
        };
        let _filling = self.shared_agent.filling.lock().await;
        // Checked at each start, because an operator may have pruned the volume.
        let marker = format!("{DIRECTORY}/{MARKER}");
        if client.kind(container, &marker).await? != Kind::Missing {
            return Ok(());
        }
        let volumes = std::slice::from_ref(volume);
        let scratch = self.scratch(client, image, volumes).await?;
        let entries = [file("agent", agent), file(MARKER, &[])];
        let path = Scratch::path_of(volume);
        let unpacked = client.unpack(&scratch.name, &path, &entries).await;
        scratch.remove(client).await;
        unpacked
    }
}
