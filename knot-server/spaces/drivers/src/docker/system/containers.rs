//! The containers of systems: finds, replaces and removes them. Callers that change one hold its lock.

use std::collections::HashMap;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State};
use futures_util::future::BoxFuture;
use knot_core::agent::system::{ENTER, Layout, Origin};
use knot_engine::instance::CLUSTER;
use uuid::Uuid;

use super::{hold, job::Source};
use crate::docker::{
    Docker,
    agent::AGENT_PATH,
    container::SystemLabels,
    empty,
    engine::{Client, EngineResult, failure::refusal},
    labels::{
        SCRATCH, SERVICE_CONTAINER, SERVICE_SPACE, SYSTEM, SYSTEM_ORIGIN, SYSTEM_SETTINGS, VISITED,
    },
    names::{Claim, SystemName},
    scratch::{Scratch, bare},
    stop,
};

/// Stands in place of the hash of the settings if the container only holds the system.
const DETACHED: &str = "detached";

/// The container of a system.
#[derive(Clone)]
pub(super) struct Kept {
    /// The engine's id.
    pub(super) container: String,
    pub(super) name: SystemName,
    pub(super) is_running: bool,
    /// The names of its volumes.
    pub(super) volumes: Vec<String>,
    labels: HashMap<String, String>,
}

impl Kept {
    /// Returns the containers of systems that match all label filters, in the order of their serial numbers.
    pub(super) async fn all(client: &Client, filters: &[String]) -> EngineResult<Vec<Self>> {
        let mut all: Vec<_> =
            client.list(filters).await?.into_iter().filter_map(Self::of).collect();
        all.sort_by_key(|one| one.name.serial);
        Ok(all)
    }

    fn of(container: ContainerSummary) -> Option<Self> {
        Some(Self {
            name: SystemName::among(container.names.as_ref())?,
            container: container.id?,
            is_running: matches!(container.state, Some(State::RUNNING | State::PAUSED)),
            volumes: container
                .mounts
                .into_iter()
                .flatten()
                .filter_map(|mount| mount.name)
                .collect(),
            labels: container.labels.unwrap_or_default(),
        })
    }

    pub(super) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    pub(super) fn origin(&self) -> Origin {
        serde_json::from_str(self.label(SYSTEM_ORIGIN)).unwrap_or_default()
    }

    pub(super) fn settings(&self) -> &str {
        self.label(SYSTEM_SETTINGS)
    }

    /// Returns the server that has created the container.
    pub(super) fn creator(&self) -> Uuid {
        self.label(SCRATCH).parse().unwrap_or_default()
    }
}

impl Docker {
    async fn containers_of(&self, client: &Client, system: Uuid) -> EngineResult<Vec<Kept>> {
        let filters = [format!("{CLUSTER}={}", self.owner.cluster), format!("{SYSTEM}={system}")];
        let mut all = Kept::all(client, &filters).await?;
        all.retain(|one| one.name.id == system);
        Ok(all)
    }

    /// Returns the container that has the files of a system.
    pub(super) async fn kept(&self, client: &Client, system: Uuid) -> EngineResult<Option<Kept>> {
        Ok(self.containers_of(client, system).await?.into_iter().next())
    }

    /// Makes a complete scratch container the one of a system, and removes the earlier one.
    pub(super) async fn replace(
        &self,
        client: &Client,
        new: Scratch,
        head: &str,
        system: Uuid,
    ) -> EngineResult<Kept> {
        let old = self.containers_of(client, system).await?;
        let serial = old.last().map_or(1, |last| last.name.serial + 1);
        let name = SystemName { head: head.to_owned(), id: system, serial, claim: Claim::Nobody };
        client.rename(&new.name, &name.to_string()).await?;
        self.remove_containers(client, &old).await?;
        if !old.is_empty() {
            hold::remove_layers(client, system).await;
        }
        self.kept(client, system)
            .await?
            .ok_or_else(|| refusal("the system's container was removed at once"))
    }

    /// Removes containers of one system. The one that counts goes last.
    async fn remove_containers(&self, client: &Client, all: &[Kept]) -> EngineResult<()> {
        for one in all.iter().rev() {
            // Podman keeps a container as long as a stopped one shares its network.
            let filter = [format!("{SERVICE_CONTAINER}={}", one.container)];
            for service in Kept::all(client, &filter).await? {
                if client.about.is_podman
                    && service.name.id != one.name.id
                    && service.settings() != DETACHED
                {
                    self.detach_service(client, service.name.id).await?;
                }
            }
            self.detach_sharers(client, one).await?;
            remove_visitors(client, one).await?;
            client.remove(&one.container).await?;
        }
        Ok(())
    }

    /// On Podman, detaches the systems that have the network of a service's container.
    async fn detach_sharers(&self, client: &Client, service: &Kept) -> EngineResult<()> {
        let space = service.label(SERVICE_SPACE);
        if !client.about.is_podman || space.is_empty() {
            return Ok(());
        }
        let shared = Some(format!("container:{}", service.container));
        for other in Kept::all(client, &[format!("{SERVICE_SPACE}={space}")]).await? {
            let details = client.inspect(&other.container).await?;
            if details.and_then(|details| details.host_config?.network_mode) == shared {
                self.detach_service(client, other.name.id).await?;
            }
        }
        Ok(())
    }

    /// Removes the containers that an interrupted replacement has left beside the one that counts.
    pub(super) async fn settle(&self, client: &Client, system: Uuid) -> EngineResult<Option<Kept>> {
        let mut all = self.containers_of(client, system).await?.into_iter();
        let first = all.next();
        self.remove_containers(client, all.as_slice()).await?;
        Ok(first)
    }

    fn detach_service<'a>(
        &'a self,
        client: &'a Client,
        system: Uuid,
    ) -> BoxFuture<'a, EngineResult<()>> {
        Box::pin(async move {
            let _guard = self.systems.lock(system).await;
            match self.kept(client, system).await? {
                Some(kept) => self.detach(client, &kept).await.map(drop),
                None => Ok(()),
            }
        })
    }

    /// Like [`Self::detach`], unless the system is in use. Takes its lock.
    pub(super) async fn detach_unclaimed(&self, client: &Client, system: Uuid) -> EngineResult<()> {
        let _guard = self.systems.lock(system).await;
        match self.kept(client, system).await? {
            Some(kept) if kept.name.claim == Claim::Nobody && !kept.is_running => {
                self.detach(client, &kept).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Moves a system into a container that needs no volume, network or device.
    async fn detach(&self, client: &Client, kept: &Kept) -> EngineResult<Kept> {
        halt(client, kept).await?;
        let (id, origin, mut layout) = (kept.name.id, kept.origin(), Layout::default());
        let image = match hold::find(client, id, &origin).await? {
            Some(image) => hold::hold(client, &image.id, id).await?,
            None => {
                layout.is_whole = true;
                empty::ensure(client).await?
            }
        };
        let mut container = bare(&image, &[AGENT_PATH, ENTER], Vec::new());
        let (origin, settings) = (serde_json::to_string(&origin)?, DETACHED.to_owned());
        container.system = Some(SystemLabels { id, origin, settings });
        let new = self.create_scratch(client, &container).await?;
        let (new, _) = self.carry(client, Source::Container(&kept.container), new, layout).await?;
        self.replace(client, new, &kept.name.head, id).await
    }

    /// Removes the containers of a system, and then its images.
    pub(super) async fn remove_system(&self, client: &Client, system: Uuid) -> EngineResult<()> {
        self.remove_containers(client, &self.containers_of(client, system).await?).await?;
        hold::remove_layers(client, system).await;
        hold::release(client, system).await;
        Ok(())
    }
}

/// Ends all programs that use the files of a system: its own, and those of helpers and jobs.
pub(super) async fn halt(client: &Client, kept: &Kept) -> EngineResult<()> {
    tokio::try_join!(stop::dismiss(client, &kept.container), remove_visitors(client, kept))
        .map(drop)
}

async fn remove_visitors(client: &Client, kept: &Kept) -> EngineResult<()> {
    for visitor in client.list(&[format!("{VISITED}={}", kept.container)]).await? {
        stop::dismiss(client, &visitor.id.unwrap_or_default()).await?;
    }
    Ok(())
}
