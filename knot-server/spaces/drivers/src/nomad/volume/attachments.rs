//! Names the CSI volumes that a dead node may still hold.
//!
//! Nomad does not ask a plugin to detach a volume from a purged node. The next allocation then tries to
//! attach it for up to a day. Until then it reports nothing, and cannot be stopped.
//!
//! Once an admin has detached the volume or deleted the machine, Nomad tries again within a minute.

use std::time::Duration;

use uuid::Uuid;

use super::Stored;
use crate::nomad::{Nomad, model::Allocation};

/// How long an allocation may wait for its volumes before knot reports that.
pub(in crate::nomad) const PATIENCE: Duration = Duration::from_secs(15);

/// Returns the names in the storage system of the CSI volumes among `wanted`, if there are any.
pub(in crate::nomad) fn named(all: &[Stored], wanted: &[Uuid]) -> Option<String> {
    let csi = all.iter().filter(|one| one.node.is_none() && wanted.contains(&one.volume));
    let names: Vec<_> =
        csi.map(|one| format!("volume {} of plugin {}", one.external_id, one.plugin)).collect();
    (!names.is_empty()).then(|| names.join(" and "))
}

impl Nomad {
    /// Returns the step that frees volumes from a dead node; `None` if none is a CSI volume.
    pub(in crate::nomad) async fn how_to_detach(&self, volumes: &[Uuid]) -> Option<String> {
        let names = named(&self.volumes(None).await.ok()?, volumes)?;
        Some(format!(
            "if the space was last on a node that has died, let an admin detach {names} from that \
             machine in the storage system"
        ))
    }

    /// Returns the cause and the remedy if an allocation waits for its CSI volumes.
    pub(in crate::nomad) async fn why_unattached(
        &self,
        allocation: &Allocation,
        volumes: &[Uuid],
    ) -> Option<String> {
        if !allocation.is_unprepared() {
            return None;
        }
        let remedy = self.how_to_detach(volumes).await?;
        Some(format!("node {} still waits for its volumes; {remedy}", allocation.node_name))
    }
}
