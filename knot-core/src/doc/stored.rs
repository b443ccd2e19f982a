//! The stored form of a document: single changes, chunks of many changes, and a summary of the cold
//! layers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{
    Document, Held, LayerPolicy,
    base::ColdLayers,
    layer::{Layer, Node},
    validate::{self, ValidChange},
};
use crate::{id::ChangeHash, wire};

/// How many times [`LayerPolicy::max_unchunked`] may wait for a chunk while a replica is busy.
const BACKLOG_FACTOR: usize = 8;

/// A stored change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredChange {
    /// The number of the change's layer.
    pub layer: u32,
    /// The number of the row, unique within the document.
    pub number: u32,
    /// The encoded change, exactly as received.
    pub bytes: Bytes,
}

impl From<&Held> for StoredChange {
    fn from(held: &Held) -> Self {
        Self { layer: held.layer, number: held.number, bytes: held.bytes.clone() }
    }
}

/// The stored parts of a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The lowest layer that a start needs, as last returned in [`Compaction::base`]; 0 if there
    /// was none.
    pub first: u32,
    /// The summary of the layers below `first`, from [`Compaction::base`]. `None` if their changes
    /// are included.
    pub base: Option<Bytes>,
    /// The chunks, by layer.
    pub chunks: BTreeMap<u32, Bytes>,
    /// The changes that are not in a chunk, sorted by row number.
    pub changes: Vec<StoredChange>,
    /// Whether a damaged row was left out.
    pub damaged: bool,
}

/// The applied changes of one layer, combined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The number of the layer.
    pub layer: u32,
    /// The changes as an automerge document, which reproduces each of them byte for byte.
    pub bytes: Bytes,
    /// The rows that this chunk replaces.
    pub replaces: Vec<u32>,
}

/// Updates to the stored form of a document. The held changes stay the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// New chunks.
    pub chunks: Vec<Chunk>,
    /// The lowest layer that a start needs, and a summary of the layers below it.
    pub base: Option<(u32, Bytes)>,
}

impl Compaction {
    /// Returns whether there is nothing to update.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.base.is_none()
    }
}

impl Document {
    /// Loads a document. The second value tells whether anything was left out.
    ///
    /// Invalid changes are left out, together with everything that depends on them. New changes get
    /// row numbers above all stored ones.
    pub fn load(stored: &Stored, layering: LayerPolicy) -> (Self, bool) {
        let mut damaged = stored.damaged;
        let mut document = Self { layering, stored_first: stored.first, ..Self::default() };
        if let Some(base) = &stored.base {
            match wire::decode::<ColdLayers>(base) {
                Ok(base) => document.base = ColdLayers { suspended: None, ..base },
                Err(_) => damaged = true,
            }
        }
        document.heads.extend(&document.base.heads);
        let numbers: BTreeSet<_> = stored.changes.iter().map(|change| change.layer).collect();
        let mut deferred = Vec::new();
        for number in numbers.union(&stored.chunks.keys().copied().collect()) {
            if let Some(chunk) = stored.chunks.get(number) {
                damaged |= !document.load_chunk(*number, chunk);
            }
            for change in stored.changes.iter().filter(|change| change.layer == *number) {
                document.next = document.next.max(change.number.saturating_add(1));
                match validate::change(&change.bytes) {
                    Ok(checked) => deferred.extend(document.load_change(change.number, checked)),
                    Err(_) => damaged = true,
                }
            }
        }
        damaged |= !document.load_deferred(deferred);
        document.layers.values_mut().for_each(Layer::apply_held);
        document.grown = true;
        document.damaged = damaged;
        (document, damaged)
    }

    /// Returns whether [`Self::load`] left something out, and the document was not compacted since.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged
    }

    fn load_chunk(&mut self, number: u32, chunk: &[u8]) -> bool {
        let Some(layer) = Layer::from_chunk(chunk, |change| change.layer == number) else {
            return false;
        };
        // A parent can be missing if its own row was damaged. The chunk is then useless.
        let exists = |parent: &ChangeHash| layer.node(parent).is_some() || self.may_be_held(parent);
        if !layer.nodes().iter().all(|node| node.parents.iter().all(exists)) {
            return false;
        }
        let parents = layer.nodes().iter().flat_map(|node| &node.parents);
        parents.for_each(|parent| {
            self.heads.remove(parent);
        });
        self.heads.extend(layer.heads());
        self.layers.insert(number, layer);
        true
    }

    /// Holds a stored change. Returns it if its dependencies are not loaded yet: they can have
    /// later row numbers if they were damaged once and received again.
    fn load_change(&mut self, number: u32, change: ValidChange) -> Option<(u32, ValidChange)> {
        if self.has(&change.hash) {
            return None;
        }
        let below = change.below.iter().all(|parent| self.may_be_held(parent));
        if !below || !change.deps.iter().all(|parent| self.has(parent)) {
            return Some((number, change));
        }
        self.hold(change, Some(number));
        None
    }

    /// Returns whether a parent is held, or could be in a cold layer.
    fn may_be_held(&self, parent: &ChangeHash) -> bool {
        self.base.first > 0 || self.has(parent)
    }

    /// Loads deferred changes for as long as their dependencies turn up. Returns whether all were
    /// loaded.
    fn load_deferred(&mut self, mut deferred: Vec<(u32, ValidChange)>) -> bool {
        loop {
            let before = deferred.len();
            for (number, change) in std::mem::take(&mut deferred) {
                deferred.extend(self.load_change(number, change));
            }
            if deferred.len() == before {
                return deferred.is_empty();
            }
        }
    }

    /// Unloads layers that have become cold, and combines changes into chunks where there are
    /// enough of them.
    pub fn compact(&mut self) -> Compaction {
        self.compact_beyond(self.layering.max_unchunked)
    }

    /// Like [`Document::compact`], but lets more changes wait for their chunk.
    pub(crate) fn compact_in_haste(&mut self) -> Compaction {
        self.compact_beyond(self.layering.max_unchunked.saturating_mul(BACKLOG_FACTOR))
    }

    /// Returns whether [`Document::compact`] would rewrite the chunk of a loaded layer.
    pub(crate) fn is_chunk_due(&self) -> bool {
        self.layers.values().any(|layer| layer.is_chunk_due(self.layering.max_unchunked))
    }

    fn compact_beyond(&mut self, max_unchunked: usize) -> Compaction {
        let mut compaction = Compaction::default();
        if self.is_shortened() {
            return compaction;
        }
        let first = if self.grown { self.lowest_needed() } else { self.base.first };
        self.grown = false;
        if first > self.base.first {
            let base = self.base_below(first);
            let cold = self.layers.range(..first).map(|(number, _)| *number);
            for number in cold.collect::<Vec<_>>() {
                if let Some(mut layer) = self.layers.remove(&number) {
                    compaction.chunk(number, &mut layer);
                }
            }
            self.base = base;
            self.stored_first = u32::MAX;
        }
        if self.stored_first != self.base.first {
            self.stored_first = self.base.first;
            compaction.base = wire::encode(&self.base).ok().map(|bytes| (first, bytes.into()));
        }
        // Changes that replaced damaged ones go into a chunk at once, which removes the damaged
        // rows.
        let damaged = std::mem::take(&mut self.damaged);
        for (number, layer) in &mut self.layers {
            if damaged || layer.is_chunk_due(max_unchunked) {
                compaction.chunk(*number, layer);
            }
        }
        compaction
    }

    /// Returns the lowest layer that must stay in memory: the highest one with only cold layers
    /// below it. They are cold if every applied change that starts above them names all their
    /// heads.
    fn lowest_needed(&self) -> u32 {
        let is_base = |number: &u32| {
            let below = self.heads_of_lower(*number);
            let nodes = self.layers.range(number..).flat_map(|(_, layer)| layer.nodes());
            let mut begin = nodes.filter(|node| node.applied && self.begins(node, *number));
            !below.is_empty()
                && begin.all(|node| below.iter().all(|head| node.parents.contains(head)))
        };
        let candidates = self.layers.keys().copied().rev();
        let higher = candidates.take_while(|number| *number > self.base.first);
        higher.into_iter().find(is_base).unwrap_or(self.base.first)
    }

    /// Returns whether none of a change's dependencies is in the layers from `number` on.
    fn begins(&self, node: &Node, number: u32) -> bool {
        let upper =
            |parent: &ChangeHash| self.layer_of(parent).is_some_and(|layer| layer >= number);
        !node.parents.iter().any(upper)
    }

    /// Returns the heads of the layers below `number`, taken by themselves.
    fn heads_of_lower(&self, number: u32) -> BTreeSet<ChangeHash> {
        let lower = self.layers.range(..number).flat_map(|(_, layer)| layer.nodes());
        let mut heads: BTreeSet<_> = self.base.heads.iter().copied().collect();
        heads.extend(lower.clone().map(|node| node.hash));
        for parent in lower.flat_map(|node| &node.parents) {
            heads.remove(parent);
        }
        heads
    }

    fn base_below(&self, first: u32) -> ColdLayers {
        let top = first.saturating_sub(1);
        let lower = || self.layers.range(..first).map(|(_, layer)| layer);
        let keys = self.keys().into_iter();
        let written = keys.map(|key| {
            let values = self.remaining_values(&key, top);
            (key, values)
        });
        let changes = lower().map(|layer| u64::try_from(layer.len()).unwrap_or(u64::MAX));
        ColdLayers {
            first,
            heads: self.heads_of_lower(first).into_iter().collect(),
            changes: self.base.changes + changes.sum::<u64>(),
            unapplied: self.base.unapplied + lower().map(Layer::unapplied).sum::<usize>(),
            written: written.filter(|(_, values)| !values.is_empty()).collect(),
            suspended: None,
        }
    }
}

impl Compaction {
    /// Adds a chunk for a layer if it replaces any row.
    fn chunk(&mut self, number: u32, layer: &mut Layer) {
        if layer.has_rows()
            && let Some((bytes, replaces)) = layer.compact()
        {
            self.chunks.push(Chunk { layer: number, bytes, replaces });
        }
    }
}
