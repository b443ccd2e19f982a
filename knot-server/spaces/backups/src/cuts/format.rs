//! The content of bases and logs. Every later version must read it, so fields are only ever added.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    clock::Timestamp,
    sync::{DocHeads, Updates},
};
use serde::{Deserialize, Serialize};

/// When and where a cut was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The time, by the writer's clock.
    pub time: Timestamp,
    /// The writer's name.
    pub server: String,
    /// The members that the writer could not reach, and since when. Their later edits are missing.
    pub unreachable: BTreeMap<String, Timestamp>,
}

/// The description of a complete base. It is signed but not encrypted, so pruning needs no key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The moment of the cut.
    pub moment: Moment,
    /// The number of parts.
    pub parts: u64,
    /// The number of documents, including deleted ones that are still readable.
    pub documents: u64,
    /// The public keys that the parts are encrypted for.
    pub recipients: BTreeSet<String>,
}

/// A part of a base, or the data of a log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) updates: Updates,
    /// The heads that the documents in `updates` had at the cut.
    pub(super) heads: Vec<DocHeads>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Log {
    pub(super) moment: Moment,
    pub(super) data: Part,
    /// The heads of the log before the last. If both are lost, these name the documents affected.
    pub(super) earlier: Vec<DocHeads>,
}
