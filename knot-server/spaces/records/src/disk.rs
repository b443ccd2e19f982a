//! The record that a server has of each volume on its engines.

use knot_core::{
    id::{DocId, Id, Kind},
    model::Space,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One server's record of an id on its engine. It is written before the volume is created and after it is removed, when
/// no [`VolumeStatus`](crate::VolumeStatus) names that id. Releases up to 0.4 write none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskRecord {
    /// The space for which the volume was created.
    pub space: Id<Space>,
    /// The name of the volume in that space.
    pub name: String,
    /// Whether the server has removed the volume. A power cut can undo that.
    pub is_removed: bool,
}

impl DiskRecord {
    /// The kind of the subjects of these records. No document has this kind.
    const KIND: Kind = Kind::new("engine-volume");

    /// Returns the subject of the records about an id on an engine.
    pub fn subject(engine: Uuid) -> DocId {
        DocId { kind: Self::KIND, uuid: engine }
    }
}
