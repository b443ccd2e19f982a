//! Removes what containers share, once none of them uses it: the networks of users and the volumes with
//! the agent. It also removes scratch containers, services and gates that were left behind.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use bollard::query_parameters::{
    ListNetworksOptionsBuilder, ListVolumesOptionsBuilder, RemoveVolumeOptions,
};
use knot_reconciler::drivers::instance::{CLUSTER, USER};
use tokio::time::Instant;
use tracing::warn;

use super::{
    Docker, OPERATION_TIMEOUT, RESPONSE_TIMEOUT,
    agent::AGENT,
    failure::{is_status, with_timeout},
    flavour::Client,
    lenient,
    protocol::EngineResult,
    scratch::{self, SCRATCH},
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

impl Docker {
    /// Removes what has been unused for `keep`. If this fails, the next call does it.
    pub(super) async fn remove_unused_for(&self, keep: Duration) {
        let removed = async {
            let client = self.client().await?;
            let unused = self.find_unused(&client).await?;
            let expired = self.unused.lock().expired(unused, Instant::now(), keep);
            for one in expired {
                remove(&client, &one).await;
            }
            EngineResult::Ok(())
        };
        if let Err(failure) = removed.await {
            warn!(%failure, "looking for unused networks and volumes failed");
        }
    }

    /// Removes this server's leftover scratch containers, and returns what no other container uses.
    async fn find_unused(&self, client: &Client) -> EngineResult<Vec<Shared>> {
        let cluster = format!("{CLUSTER}={}", self.owner.cluster);
        let filters = HashMap::from([("label", vec![cluster.clone()])]);
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
        // Listed before the containers, which the newest networks do not have yet.
        let networks =
            with_timeout(RESPONSE_TIMEOUT, client.api.list_networks(Some(options))).await?;
        let containers = lenient::list(client, std::slice::from_ref(&cluster)).await?;
        self.clean_up_services(client, &containers).await;
        self.clean_up_gates(client, &containers).await;
        let (mut users, mut mounted) = (HashSet::new(), HashSet::new());
        for container in containers {
            let mut labels = container.labels.unwrap_or_default();
            let name = container.names.iter().flatten().next();
            if labels.get(SCRATCH) == Some(&self.owner.home.to_string())
                && let Some(name) = name.map(|name| name.trim_start_matches('/'))
                && name.starts_with(scratch::PREFIX)
                && !self.scratches.contains(name)
            {
                if let Err(failure) = stop::remove(client, name).await {
                    warn!(container = name, %failure, "removing a scratch container failed");
                }
                continue;
            }
            users.extend(labels.remove(USER));
            mounted.extend(container.mounts.into_iter().flatten().filter_map(|mount| mount.name));
        }
        let networks = networks.into_iter().filter_map(|network| {
            let is_unused = !users.contains(network.labels?.get(USER)?);
            network.name.filter(|_| is_unused).map(Shared::Network)
        });
        let filters = HashMap::from([("label", vec![cluster, AGENT.to_owned()])]);
        let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
        let volumes =
            with_timeout(RESPONSE_TIMEOUT, client.api.list_volumes(Some(options))).await?;
        // Checked again, because no volume of a space may ever be taken for one of these.
        let volumes = volumes.volumes.into_iter().flatten().filter(|volume| {
            volume.labels.get(CLUSTER) == Some(&self.owner.cluster.to_string())
                && volume.labels.contains_key(AGENT)
                && !mounted.contains(&volume.name)
        });
        Ok(networks.chain(volumes.map(|volume| Shared::AgentVolume(volume.name))).collect())
    }
}

async fn remove(client: &Client, shared: &Shared) {
    let removed = match shared {
        Shared::Network(name) => {
            with_timeout(OPERATION_TIMEOUT, client.api.remove_network(name)).await
        }
        Shared::AgentVolume(name) => {
            let request = client.api.remove_volume(name, None::<RemoveVolumeOptions>);
            with_timeout(OPERATION_TIMEOUT, request).await
        }
    };
    // Another server was faster, or a new container uses it.
    if let Err(failure) = removed
        && !is_status(&failure, 404)
        && !is_status(&failure, 409)
    {
        warn!(?shared, %failure, "removing an unused network or volume failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_what_has_been_unused_all_the_time_expires() {
        let (begin, keep) = (Instant::now(), Duration::from_secs(60));
        let [a, b] = ["a", "b"].map(|name| Shared::Network(name.to_owned()));
        let mut unused = Unused::default();
        assert_eq!(unused.expired(vec![a.clone(), b.clone()], begin, keep), []);
        assert_eq!(unused.expired(vec![a.clone()], begin + keep / 2, keep), []);
        assert_eq!(unused.expired(vec![a.clone(), b.clone()], begin + keep, keep), [a]);
        assert_eq!(unused.expired(vec![b.clone()], begin + keep, Duration::ZERO), [b]);
    }
}
