//! Volumes, and the requests that change them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A volume: storage that outlives stops of its space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Volume {
    /// The volume's identifier.
    pub id: String,
    /// The volume's name, from the template or from the user who created it.
    pub name: String,
    /// The name of its space; empty if it is not attached to one.
    pub space: String,
    /// The identifier of its space; empty if it is not attached to one.
    pub space_id: String,
    /// The name of its owner.
    #[serde(default)]
    pub owner: String,
    /// Its path inside the space. A running space has a path in `/.volumes` only if its container runs as root.
    pub path: String,
    /// The platform of the engine that stores it.
    pub platform: String,
    /// Its state: `wanted` (not created yet), `present`, `missing`, `removed`, or `archived` (left
    /// behind by a move, a recovery or a restore). While its space exists, an archive is among the backups instead.
    pub state: String,
    /// Its name on the engine.
    pub engine_id: String,
    /// The name of the server whose engine stores it.
    pub server: String,
    /// Its size limit in bytes; null if it has none.
    #[serde(default)]
    pub size: Option<u64>,
    /// Whether to keep it when its space is deleted.
    #[serde(default)]
    pub keep: bool,
    /// Whether it holds only what can be fetched again. It is then neither backed up nor moved.
    #[serde(default)]
    pub cache: bool,
    /// Whether it has files that no service uses.
    #[serde(default)]
    pub unused: bool,
    /// What is wrong with it, if anything.
    #[serde(default)]
    pub cause: Option<String>,
}

/// A volume on an engine that belongs to no document of this cluster, although one of its servers
/// created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Orphan {
    /// The name of the server that found it.
    pub server: String,
    /// The platform of the engine.
    pub platform: String,
    /// Its name on the engine.
    pub engine_id: String,
}

/// The volumes that the caller may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Volumes {
    /// The volumes, sorted by space and name.
    pub volumes: Vec<Volume>,
    /// For admins: orphaned volumes.
    #[serde(default)]
    pub orphans: Vec<Orphan>,
}

/// A volume to create without a space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreateVolume {
    /// The volume's name.
    pub name: String,
    /// The name or identifier of the server whose engine stores it.
    pub server: String,
    /// The platform of the engine.
    pub platform: String,
    /// The size limit in bytes, if the engine supports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::size")]
    pub size: Option<u64>,
}

/// Changes to a volume. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditVolume {
    /// Whether to keep it when its space is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<bool>,
    /// The size limit in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::size")]
    pub size: Option<u64>,
}

/// The space to attach a volume to, from the space's next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttachVolume {
    /// The name or identifier of the space.
    pub space: String,
    /// The absolute path inside the space.
    pub path: String,
}
