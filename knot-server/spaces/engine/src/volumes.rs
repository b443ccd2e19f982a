//! Volumes that exist on an engine.

use std::collections::HashMap;

use uuid::Uuid;

use super::{
    Owner,
    instance::{CLUSTER, VOLUME},
};

/// A volume that a server of this cluster created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundVolume {
    /// The id in the volume's labels.
    pub id: Uuid,
    /// The server that created the volume.
    pub created_by: Uuid,
    /// The engine's own name for the volume.
    pub name: String,
}

impl FoundVolume {
    /// Reads a volume from its labels; `None` if it does not belong to this cluster.
    pub fn from_labels(
        cluster: Uuid,
        name: String,
        labels: &HashMap<String, String>,
    ) -> Option<Self> {
        let id = Uuid::try_parse(labels.get(VOLUME)?).ok()?;
        let maker = Owner::of_volume(id, labels).filter(|maker| maker.cluster == cluster)?;
        Some(Self { id, created_by: maker.home, name })
    }
}

/// Returns the label filters for all volumes of a cluster.
pub fn filters(cluster: Uuid) -> [String; 2] {
    [format!("{CLUSTER}={cluster}"), VOLUME.to_owned()]
}
