//! Decides whether the container of a system can serve another start, and changes what the engine can change in place.

use bollard::models::{ContainerUpdateBody, EndpointSettings, NetworkInspect};
use knot_core::agent::workspace::digest;
use knot_engine::Systems as _;
use tracing::info;

use super::containers::Kept;
use crate::docker::{
    Docker,
    container::Container,
    engine::{Client, EngineResult},
    name_server,
};

/// The settings of a start.
pub(super) struct Wanted {
    /// A hash of everything that only a new container can change.
    pub(super) settings: String,
    /// The hash for a container that changes nothing in place, like those of release 0.2.
    all_settings: String,
    limits: ContainerUpdateBody,
    network: Option<NetworkInspect>,
    endpoint: Option<EndpointSettings>,
}

impl Wanted {
    /// Also makes the container adjustable, if the engine allows that. `key` is that of the system's origin.
    pub(super) async fn of(
        driver: &Docker,
        client: &Client,
        container: &mut Container<'_>,
        key: &str,
    ) -> EngineResult<Self> {
        let network = match container.network.as_str() {
            mode if mode.starts_with("container:") => None,
            name => client.network(name).await.ok().flatten(),
        };
        let hash = |container: &Container<'_>| {
            // A stopped container cannot start in a network that was created again.
            let id = network
                .as_ref()
                .and_then(|network| network.id.as_ref())
                .filter(|_| !container.is_adjustable);
            let mut all = serde_json::to_value((container.fixed_settings(driver.owner), id, key))?;
            all.sort_all_objects();
            serde_json::Result::Ok(digest(all.to_string().as_bytes()))
        };
        let all_settings = hash(container)?;
        container.is_adjustable = driver.changes_limits_in_place();
        let (settings, endpoint) = (hash(container)?, container.endpoint.clone());
        Ok(Self { settings, all_settings, limits: container.limits(), network, endpoint })
    }

    /// Returns whether a stopped container has these settings afterwards.
    pub(super) async fn adjust(&self, client: &Client, kept: &Kept) -> bool {
        let has_all = kept.settings() == self.all_settings;
        if has_all && self.endpoint.is_none() {
            return true;
        }
        (has_all || kept.settings() == self.settings)
            && self.change(client, &kept.container).await.unwrap_or_else(|failure| {
                info!(container = kept.container, %failure, "changing a container in place failed");
                false
            })
    }

    async fn change(&self, client: &Client, id: &str) -> EngineResult<bool> {
        let details = client.inspect(id).await?.unwrap_or_default();
        let (Some(host), limits) = (details.host_config, &self.limits) else { return Ok(false) };
        let pairs = [
            (host.memory, limits.memory),
            (host.nano_cpus, limits.nano_cpus),
            (host.pids_limit, limits.pids_limit),
        ]
        .map(|(now, wanted)| (now.filter(|limit| *limit > 0), wanted));
        // In an update, no limit means no change.
        if pairs.iter().any(|(now, wanted)| now.is_some() && wanted.is_none()) {
            return Ok(false);
        }
        if pairs.iter().any(|(now, wanted)| now != wanted) {
            client.update(id, limits.clone()).await?;
        }
        let joined = details.network_settings.and_then(|all| all.networks).unwrap_or_default();
        if let Some(NetworkInspect { name: Some(name), id: Some(current), .. }) = &self.network {
            // The id is empty until the first start.
            let known = joined.get(name).map(|one| one.network_id.as_deref().unwrap_or_default());
            let names = joined.get(name).zip(self.endpoint.as_ref());
            if known.is_none_or(|known| !known.is_empty() && known != current)
                || names.is_some_and(|(found, wanted)| !name_server::has_names(found, wanted))
            {
                client.reconnect(id, name, self.endpoint.clone()).await?;
            }
        }
        Ok(true)
    }
}
