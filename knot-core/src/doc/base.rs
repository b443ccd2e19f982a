//! The summary of the cold layers that stays in memory: their heads, and the values that nobody has
//! overwritten.
//!
//! Every change above the cold layers builds on all of them. So a key that was written above has
//! its value there, and any other key has its value here. The cold layers themselves are needed
//! only for a late change, or for history.
//! A peer that is far behind also makes the server load them again.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    clock::Timestamp,
    id::{Author, ChangeHash},
    schema::Scalar,
};

/// A value that no later write has overwritten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RemainingValue {
    pub(super) value: Scalar,
    pub(super) author: Option<Author>,
    pub(super) time: Timestamp,
}

/// The summary of all layers below the lowest one in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ColdLayers {
    /// The number of the lowest layer that is not cold; 0 if none is cold.
    pub(super) first: u32,
    /// The heads of the cold layers.
    pub(super) heads: Vec<ChangeHash>,
    /// Number of changes in the cold layers.
    pub(super) changes: u64,
    /// Number of these changes that are held but not applied.
    pub(super) unapplied: usize,
    /// The values of each key, in the order of [`super::Document::values`].
    pub(super) written: BTreeMap<String, Vec<RemainingValue>>,
    /// The layer above, when the document last left memory. Only the stored form has it; see `suspend.rs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) suspended: Option<SuspendedLayer>,
}

/// The stored form of a shortened layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SuspendedLayer {
    /// The kept changes, each with the counters of its overwritten values. The head comes last.
    pub(super) changes: Vec<(Bytes, Vec<u64>)>,
    /// Number of other changes in the layer.
    pub(super) forgotten: u32,
    /// Number of stored rows outside the layer's chunk.
    pub(super) unchunked: u32,
    /// The number of the document's next stored row.
    pub(super) next_row: u32,
}
