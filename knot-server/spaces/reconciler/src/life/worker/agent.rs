//! Gives the current addresses of the servers to an agent that reaches none of them.

use std::{sync::Arc, time::Duration};

use knot_core::agent::NewAddresses;
use tokio::time::timeout;

use super::{Worker, decide::Observation};

/// How long an engine may take to write the addresses.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Worker {
    /// Writes the current addresses of the servers into the space, in the background.
    pub(super) fn send_addresses(&self, seen: &Observation) {
        let Some((platform, instance)) = seen.instance().cloned() else { return };
        let Some(driver) = self.context.engines.driver(platform).cloned() else { return };
        let (context, reader) = (Arc::clone(&self.context), self.space);
        tokio::spawn(timeout(TIMEOUT, async move {
            let servers = context.net.offer_addresses(Some(reader)).await;
            let addresses: NewAddresses = servers.iter().map(|one| (one.id, one.address)).collect();
            let Ok(json) = serde_json::to_vec(&addresses) else { return };
            if let Err(error) = driver.write_addresses(&instance, &json).await {
                let space = instance.labels.space;
                tracing::warn!(%space, %error, "giving an agent the servers' addresses failed");
            }
        }));
    }
}
