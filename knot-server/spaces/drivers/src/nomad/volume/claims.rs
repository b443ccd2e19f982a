//! Waits until Nomad has released the claims on a CSI volume, and helps it along.
//!
//! Nomad releases a claim when the node reports the end of its allocation. Otherwise it tries whenever
//! the volume changes, and every few minutes. Its request to detach a volume fails in version 1.11.

use std::time::Duration;

use knot_engine::VolumeError;
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

use super::{POLL_BACKOFF, Stored};
use crate::nomad::{
    Nomad,
    api::{Failure, optional},
    model::Allocation,
};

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
    /// Waits until nothing claims a CSI volume. Then gives it the current secrets and mount flags,
    /// which Nomad uses to mount or delete it.
    pub(in crate::nomad) async fn wait_for_release(
        &self,
        stored: &Stored,
        timeout: Duration,
    ) -> Result<(), VolumeError> {
        let failed = |failure: Failure| VolumeError::from(failure.into_error("release a volume"));
        let path = format!("v1/volume/csi/{}", stored.id);
        let query = [("namespace", stored.namespace.as_str())];
        self.finish_replacement(stored).await.map_err(failed)?;
        let (begin, mut backoff, mut reminded) = (Instant::now(), POLL_BACKOFF, false);
        loop {
            let volume = optional(self.api.get::<Claimed>(&path, &query).await).map_err(failed)?;
            let Some(Claimed { allocations, read_allocs, write_allocs, fields }) = volume else {
                return Ok(());
            };
            if [read_allocs, write_allocs].iter().flatten().all(Map::is_empty) {
                if self.csi.contains_key(&stored.plugin)
                    && let Err(failure) = self.register_as(&stored.id, stored, fields).await
                {
                    tracing::warn!(volume = stored.id, ?failure, "updating a volume failed");
                }
                return Ok(());
            }
            let mut holders = allocations.unwrap_or_default();
            self.resolve_doubts(&mut holders).await.map_err(failed)?;
            if !reminded && holders.iter().all(Allocation::has_ended) {
                reminded = true;
                // Nomad keeps the claim of an allocation that was stopped while its node was silent.
                if holders.iter().any(|one| one.is_abandoned && one.client_status == "unknown") {
                    self.replace_registration(stored, fields).await.map_err(failed)?;
                } else if let Err(failure) = self.register_as(&stored.id, stored, fields).await {
                    tracing::warn!(volume = stored.id, ?failure, "releasing a claim failed");
                }
            } else if begin.elapsed() > timeout {
                let by = holders.first().map_or("an unknown allocation".to_owned(), described);
                let by = format!("Nomad's volume {}, by {by}", stored.id);
                return Err(VolumeError::Claimed { volume: stored.volume, by });
            }
            sleep(backoff.next_delay()).await;
        }
    }
}

fn described(allocation: &Allocation) -> String {
    let how = if allocation.has_ended() { "which has ended" } else { "which has not ended" };
    format!("allocation {}, {how}, on node {}", allocation.id, allocation.node_name)
}
