//! Messages between servers about the data that they hold.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    packed::{Buckets, Items, Nodes},
    tree::ItemKey,
};
use crate::{
    id::{ChangeHash, DocId},
    record::{Record, Tombstone},
};

/// The size up to which the changes of a document overtake others, in bytes.
pub(crate) const SMALL: usize = 16 << 10;
/// The approximate size of an encoded tombstone, in bytes.
const TOMBSTONE_LEN: usize = 96;

/// A message between two servers, sent in a frame of [`crate::wire`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// The fingerprint of everything that the sender holds.
    ///
    /// Sent when a link comes up and when the two servers have become equal. Every membership probe
    /// also carries one.
    Root {
        /// The number of items.
        count: u64,
        /// The sum of their hashes.
        sum: [u64; 4],
    },
    /// The sender's sums below some nodes that differ.
    Nodes(Nodes),
    /// All of the sender's items below some nodes that differ.
    Items(Buckets),
    /// Items that the receiver lacks or holds in another state.
    Offer(Items),
    /// Requests items, and says what the sender already holds of each.
    Pull {
        /// The number of this request, or 0 if the sender does not wait for a `Pulled`.
        number: u32,
        /// The requested items.
        wants: Vec<Want>,
    },
    /// Completes a `Pull`: everything except `rest` has been sent.
    Pulled {
        /// The number of the `Pull`.
        number: u32,
        /// Requested items that were not sent. The receiver must request them again.
        rest: Vec<ItemKey>,
    },
    /// Ids of new updates that the sender holds, but does not push to this peer.
    IHave(Items),
    /// Requests updates that an `IHave` named, and asks the receiver to push future updates.
    Graft(Vec<Want>),
    /// Asks the receiver to announce future updates with `IHave` instead of pushing them.
    Prune,
    /// New data, or data that the receiver requested.
    Updates(Updates),
    /// The sender's presence, which no server stores. The first record may number or confirm messages.
    Presence(Vec<Record>),
    /// Asks for an `Ack` once the receiver holds these edits and everything that they depend on.
    AckRequest(Vec<DocHeads>),
    /// Confirms that the sender has committed these edits.
    Ack(Vec<DocHeads>),
}

impl Message {
    /// Returns the name of the variant.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Root { .. } => "Root",
            Self::Nodes(_) => "Nodes",
            Self::Items(_) => "Items",
            Self::Offer(_) => "Offer",
            Self::Pull { .. } => "Pull",
            Self::Pulled { .. } => "Pulled",
            Self::Updates(_) => "Updates",
            Self::IHave(_) => "IHave",
            Self::Graft(_) => "Graft",
            Self::Prune => "Prune",
            Self::Presence(_) => "Presence",
            Self::AckRequest(_) => "AckRequest",
            Self::Ack(_) => "Ack",
        }
    }
}

/// An edit, identified by its document and the heads that it left.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DocHeads {
    /// The document.
    pub doc: DocId,
    /// The heads; only [`ChangeHash::TOMBSTONE`] for a deletion.
    pub heads: Vec<ChangeHash>,
}

/// A request for one item.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "(ItemKey, Bytes)", from = "(ItemKey, Bytes)")]
pub struct Want {
    /// The key of the item.
    pub key: ItemKey,
    /// For a document, a sample of the held changes: the heads, and hashes at doubling distance
    /// back from them.
    pub have: Vec<ChangeHash>,
}

/// Encodes the hashes as one byte string.
impl From<Want> for (ItemKey, Bytes) {
    fn from(Want { key, have }: Want) -> Self {
        (key, have.iter().flat_map(|hash| hash.0).collect())
    }
}

impl From<(ItemKey, Bytes)> for Want {
    fn from((key, have): (ItemKey, Bytes)) -> Self {
        Self { key, have: have.as_chunks().0.iter().copied().map(ChangeHash).collect() }
    }
}

/// Changes, tombstones and records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Updates {
    /// Changes by document.
    pub changes: Vec<DocChanges>,
    /// Tombstones of deleted documents.
    pub tombstones: Vec<Tombstone>,
    /// Stored records.
    pub records: Vec<Record>,
    /// How often these updates have been forwarded, or `None` if receivers must not forward them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hops: Option<u8>,
}

impl Updates {
    /// Returns whether there are no changes, tombstones or records.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.tombstones.is_empty() && self.records.is_empty()
    }

    /// Returns the tombstones with their witnesses, and the changes of the documents that have only little here. Returns `None` if there are none,
    /// or if together they are bulk themselves.
    pub(crate) fn small_part(&self) -> Option<Self> {
        let mut sizes = BTreeMap::<DocId, usize>::new();
        for DocChanges { doc, changes } in &self.changes {
            *sizes.entry(*doc).or_default() += changes.iter().map(Bytes::len).sum::<usize>();
        }
        sizes.retain(|_, size| *size <= SMALL);
        let total = sizes.values().sum::<usize>() + self.tombstones.len() * TOMBSTONE_LEN;
        let changes = self.changes.iter().filter(|one| sizes.contains_key(&one.doc)).cloned();
        let is_witness = |record: &&Record| {
            !self.tombstones.is_empty() && record.subject.kind == Tombstone::WITNESS
        };
        (1..=4 * SMALL).contains(&total).then(|| Self {
            changes: changes.collect(),
            tombstones: self.tombstones.clone(),
            records: self.records.iter().filter(is_witness).cloned().collect(),
            hops: None,
        })
    }
}

/// Changes of one document, dependencies first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DocChanges {
    /// The document.
    pub doc: DocId,
    /// Uncompressed automerge change chunks.
    pub changes: Vec<Bytes>,
}
