//! Waits until Nomad has released the claims on a CSI volume, and helps it along.
//!
//! Nomad releases a claim when the node reports the end of its allocation. Otherwise it tries whenever
//! the volume changes, and every few minutes. Its request to detach a volume fails in version 1.11.

use knot_reconciler::drivers::VolumeError;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::{POLL_BACKOFF, Stored};
use crate::nomad::{
    Nomad,
    api::{EngineResult, Failure, optional},
    model::Allocation,
};

/// The fields of a volume that make up its registration.
const REGISTRATION: [&str; 14] = [
    "ID",
    "Name",
    "Namespace",
    "ExternalID",
    "PluginID",
    "Capacity",
    "Context",
    "Parameters",
    "MountOptions",
    "Topologies",
    "RequestedCapabilities",
    "RequestedCapacityMin",
    "RequestedCapacityMax",
    "RequestedTopologies",
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Claimed {
    /// The allocations with a claim, unless Nomad has forgotten them.
    allocations: Option<Vec<Allocation>>,
    read_allocs: Option<Map<String, Value>>,
    write_allocs: Option<Map<String, Value>>,
    #[serde(flatten)]
    fields: Map<String, Value>,
}

impl Nomad {
    /// Waits until nothing claims a CSI volume.
    pub(super) async fn wait_for_release(&self, stored: &Stored) -> Result<(), VolumeError> {
        let failed = |failure: Failure| VolumeError::from(failure.into_error("release a volume"));
        let path = format!("v1/volume/csi/{}", stored.id);
        let (namespace, timeout) = (stored.namespace.as_str(), self.settings.release);
        let query = [("namespace", namespace)];
        let (begin, mut backoff, mut reminded) = (Instant::now(), POLL_BACKOFF, false);
        loop {
            let volume = optional(self.api.get::<Claimed>(&path, &query).await).map_err(failed)?;
            let Some(Claimed { allocations, read_allocs, write_allocs, fields }) = volume else {
                return Ok(());
            };
            if [read_allocs, write_allocs].iter().flatten().all(Map::is_empty) {
                return Ok(());
            }
            let mut holders = allocations.unwrap_or_default();
            self.resolve_doubts(&mut holders).await.map_err(failed)?;
            if begin.elapsed() > timeout {
                let by = holders.first().map_or("an unknown allocation".to_owned(), described);
                let by = format!("Nomad's volume {}, by {by}", stored.id);
                return Err(VolumeError::Claimed { volume: stored.volume, by });
            }
            if !reminded && holders.iter().all(Allocation::has_ended) {
                reminded = true;
                // Nomad keeps the claim of an allocation that was stopped while its node was silent.
                if holders.iter().any(|one| one.is_abandoned && one.client_status == "unknown") {
                    let force = [("namespace", namespace), ("force", "true")];
                    self.api.delete(&path, &force).await.map_err(failed)?;
                    self.register_again(stored, fields).await.map_err(failed)?;
                } else if let Err(failure) = self.register_again(stored, fields).await {
                    tracing::warn!(volume = stored.id, ?failure, "releasing a claim failed");
                }
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Registers a volume as it is. Its data stays untouched.
    async fn register_again(
        &self,
        stored: &Stored,
        mut fields: Map<String, Value>,
    ) -> EngineResult<()> {
        fields.retain(|key, _| REGISTRATION.contains(&key.as_str()));
        let (path, body) = (format!("v1/volume/csi/{}", stored.id), json!({ "Volumes": [fields] }));
        let query = [("namespace", stored.namespace.as_str())];
        self.api.send::<Value>(Method::PUT, &path, &query, &body).await.map(drop)
    }
}

fn described(allocation: &Allocation) -> String {
    let how = if allocation.has_ended() { "which has ended" } else { "which has not ended" };
    format!("allocation {}, {how}, on node {}", allocation.id, allocation.node_name)
}
