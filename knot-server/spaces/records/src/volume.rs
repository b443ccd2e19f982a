//! The state that servers publish about volumes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The state of a volume that a server publishes for its own engine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeStatus {
    /// The volume's id on the engine; `None` once it has been removed.
    pub engine_id: Option<String>,
    /// Volumes that were archived when the space moved away from this server, by their ids on the
    /// engine. They stay until a user or the end of the space removes them.
    #[serde(default)]
    pub archived: BTreeSet<String>,
    /// Archived volumes that the engine no longer lists. They count as archived again if they return.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pruned: BTreeSet<String>,
    /// The cause, if creating, resizing or removing the volume failed.
    #[serde(default)]
    pub cause: Option<String>,
    /// Whether the volume disappeared from its engine without a request to remove it.
    #[serde(default)]
    pub lost: bool,
    /// The size that was last requested from the engine, in bytes.
    #[serde(default)]
    pub size: Option<u64>,
}
