//! The sweep: removes this server's orphans among scratch containers, services and gates, and then the networks and
//! agent volumes that no container uses. It never removes an instance or a system; the reconciler decides about those.
//!
//! It runs every minute, after each stop, and before each trial.

#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use bollard::models::{ContainerSummary, Network, Volume};
use knot_engine::{
    Owner,
    instance::{CLUSTER, USER},
};
use tokio::time::Instant;
use tracing::warn;
use uuid::Uuid;

use super::{
    Docker,
    agent::AGENT,
    engine::{Client, EngineResult, failure::is_conflict},
    labels::{
        GATE_CONTAINER, GATE_HOME, GATE_SPACE, SCRATCH, SERVICE_CONTAINER, SERVICE_HOME,
        SERVICE_SPACE, label,
    },
    names::{Named, listed_name},
    stop,
};

/// Something on the engine that containers share, by its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Shared {
    Network(String),
    AgentVolume(String),
}

/// Since when each shared thing has been found unused.
#[derive(Default)]
pub(super) struct Unused(HashMap<Shared, Instant>);

impl Unused {
    /// Records what is unused now, and returns the part of it that has been so for `keep`.
    fn expired(&mut self, unused: Vec<Shared>, now: Instant, keep: Duration) -> Vec<Shared> {
        let since = |one: Shared| (one.clone(), self.0.get(&one).copied().unwrap_or(now));
        self.0 = unused.into_iter().map(since).collect();
        let expired = self.0.iter().filter(|(_, since)| now.duration_since(**since) >= keep);
        expired.map(|(one, _)| one.clone()).collect()
    }
}

/// The action that a container needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict<'a> {
    /// A scratch container that a dropped start or a killed server has left.
    Remove,
    /// A service whose instance is gone.
    Dismiss,
    /// A gate or a service that serves no instance, unless a start of its space is just changing that.
    DismissIfIdle { space: Uuid, served: &'a str },
}

/// Decides about `one` of `all` containers of the cluster. `is_held` says whether the driver is using it as a
/// scratch container.
fn judge<'a>(
    owner: Owner,
    one: &'a ContainerSummary,
    all: &[ContainerSummary],
    is_held: bool,
) -> Option<Verdict<'a>> {
    let id = |key| Uuid::try_parse(label(one, key)?).ok();
    let is_own = |home| id(CLUSTER) == Some(owner.cluster) && id(home) == Some(owner.home);
    let named = Named::parse(listed_name(one));
    let (space, served) = match named {
        Named::Scratch => return (is_own(SCRATCH) && !is_held).then_some(Verdict::Remove),
        Named::Service if is_own(SERVICE_HOME) => (SERVICE_SPACE, SERVICE_CONTAINER),
        Named::Gate if is_own(GATE_HOME) => (GATE_SPACE, GATE_CONTAINER),
        Named::Service | Named::Gate | Named::Unclaimed | Named::Other => return None,
    };
    let (served, is_service) = (label(one, served)?, named == Named::Service);
    let instance = all.iter().find(|other| other.id.as_ref() == Some(served));
    match instance.map(listed_name).map(Named::parse) {
        None if is_service => Some(Verdict::Dismiss),
        None | Some(Named::Unclaimed) => Some(Verdict::DismissIfIdle { space: id(space)?, served }),
        Some(_) => None,
    }
}

/// Returns the networks and agent volumes that none of `all` containers of the cluster uses.
fn unused(
    cluster: Uuid,
    all: &[ContainerSummary],
    networks: Vec<Network>,
    volumes: Vec<Volume>,
) -> Vec<Shared> {
    let users: HashSet<_> = all.iter().filter_map(|one| label(one, USER)).collect();
    let mounts = all.iter().flat_map(|one| one.mounts.iter().flatten());
    let mounted: HashSet<_> = mounts.filter_map(|mount| mount.name.as_ref()).collect();
    let networks = networks.into_iter().filter_map(|network| {
        let is_unused = !users.contains(network.labels?.get(USER)?);
        network.name.filter(|_| is_unused).map(Shared::Network)
    });
    // Checked again, because no volume of a space may ever be taken for one of these.
    let volumes = volumes.into_iter().filter(|volume| {
        volume.labels.get(CLUSTER) == Some(&cluster.to_string())
            && volume.labels.contains_key(AGENT)
            && !mounted.contains(&volume.name)
    });
    networks.chain(volumes.map(|volume| Shared::AgentVolume(volume.name))).collect()
}

impl Docker {
    /// Removes orphans, and what has been unused for `keep`. If this fails, the next call does it.
    pub(super) async fn sweep(&self, keep: Duration) {
        if let Err(failure) = Box::pin(self.try_sweep(keep)).await {
            warn!(%failure, "looking for unused networks and volumes failed");
        }
    }

    async fn try_sweep(&self, keep: Duration) -> EngineResult<()> {
        let (client, cluster) = (self.client().await?, format!("{CLUSTER}={}", self.owner.cluster));
        let filter = std::slice::from_ref(&cluster);
        // Listed before the containers, which the newest networks do not have yet.
        let networks = client.networks(filter).await?;
        let (mut all, mut has_changed) = (client.list(filter).await?, false);
        for one in &all {
            let (Some(id), name) = (&one.id, listed_name(one)) else { continue };
            let is_held = self.scratches.contains(name);
            let done = match judge(self.owner, one, &all, is_held) {
                None => continue,
                // By name, because the container may have become a system since it was listed.
                Some(Verdict::Remove) => client.remove(name).await,
                Some(Verdict::Dismiss) => stop::dismiss(&client, id).await,
                Some(Verdict::DismissIfIdle { space, served }) => {
                    self.dismiss_if_idle(&client, id, space, served).await
                }
            };
            match done {
                Ok(()) => has_changed = true,
                Err(failure) => warn!(container = name, %failure, "cleaning up a container failed"),
            }
        }
        if has_changed {
            all = client.list(filter).await?;
        }
        let volumes = client.volumes(&[cluster, AGENT.to_owned()]).await?;
        let unused = unused(self.owner.cluster, &all, networks, volumes);
        let expired = self.unused.lock().expired(unused, Instant::now(), keep);
        for shared in expired {
            let removed = match &shared {
                Shared::Network(name) => client.remove_network(name).await,
                Shared::AgentVolume(name) => client.remove_volume(name).await,
            };
            // A new container may use it.
            if let Some(failure) = removed.err().filter(|failure| !is_conflict(failure)) {
                warn!(?shared, %failure, "removing an unused network or volume failed");
            }
        }
        Ok(())
    }

    async fn dismiss_if_idle(
        &self,
        client: &Client,
        id: &str,
        space: Uuid,
        served: &str,
    ) -> EngineResult<()> {
        let Some(_guard) = self.locks.try_lock(space) else { return Ok(()) };
        // A start may have claimed the system since it was listed.
        match client.inspect(served).await?.map(|one| Named::parse(&one.name.unwrap_or_default())) {
            None | Some(Named::Unclaimed) => stop::dismiss(client, id).await,
            Some(_) => Ok(()),
        }
    }
}
