//! The documents whose changes are in memory. Loading one costs several times as much as an edit.
//!
//! The last few that were used always stay. Others stay only if they were needed again soon after they
//! had to go, so a pass over many documents takes no memory.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use crate::{doc::Document, id::DocId};

/// The number of documents that stay whatever their size.
const MAX_RECENT: usize = 256;
/// Maximum size of the documents that were needed again, in bytes.
const MAX_REUSED_BYTES: usize = 32 << 20;
/// What counts as soon, in uses of other documents. About this many small ones fit into that size.
const MAX_DISTANCE: usize = 2_048;

#[derive(Default)]
pub(super) struct Loaded {
    documents: HashMap<DocId, Slot>,
    /// The documents by their last use: those that were needed again, and the others.
    reused: BTreeMap<u64, DocId>,
    recent: BTreeMap<u64, DocId>,
    reused_bytes: usize,
    uses: u64,
    /// The documents that had to go last, oldest first.
    dropped: VecDeque<DocId>,
    is_dropped: HashSet<DocId>,
}

#[derive(Default)]
struct Slot {
    document: Document,
    used: u64,
    /// Its size at its last use, if it was needed again.
    reused_bytes: Option<usize>,
}

impl Loaded {
    /// Returns a document without counting that as a use.
    pub(super) fn peek(&self, doc: DocId) -> Option<&Document> {
        self.documents.get(&doc).map(|slot| &slot.document)
    }

    pub(super) fn shorten(&mut self, doc: DocId) {
        self.documents.get_mut(&doc).into_iter().for_each(|slot| slot.document.shorten());
    }

    /// Returns a document; an empty one if it was not inserted.
    pub(super) fn get(&mut self, doc: DocId) -> &mut Document {
        let slot = self.documents.entry(doc).or_default();
        self.uses += 1;
        let is_reused =
            slot.reused_bytes.is_some() || (slot.used == 0 && self.is_dropped.contains(&doc));
        let order = if is_reused { &mut self.reused } else { &mut self.recent };
        order.remove(&slot.used);
        order.insert(self.uses, doc);
        slot.used = self.uses;
        if is_reused {
            let bytes = slot.document.memory();
            self.reused_bytes += bytes;
            self.reused_bytes -= slot.reused_bytes.replace(bytes).unwrap_or(0);
        }
        &mut slot.document
    }

    pub(super) fn insert(&mut self, doc: DocId, document: Document) {
        self.documents.entry(doc).or_default().document = document;
        self.get(doc);
    }

    pub(super) fn remove(&mut self, doc: DocId) {
        if let Some(Slot { used, reused_bytes, .. }) = self.documents.remove(&doc) {
            self.reused.remove(&used);
            self.recent.remove(&used);
            self.reused_bytes -= reused_bytes.unwrap_or(0);
        }
    }

    /// Removes the documents that are beyond the limits, and returns them.
    pub(super) fn trim(&mut self) -> Vec<DocId> {
        let mut removed = Vec::new();
        while let Some(doc) = self.next_to_go() {
            self.remove(doc);
            removed.push(doc);
            if self.is_dropped.insert(doc) {
                self.dropped.push_back(doc);
            }
            if self.dropped.len() > MAX_DISTANCE
                && let Some(oldest) = self.dropped.pop_front()
            {
                self.is_dropped.remove(&oldest);
            }
        }
        removed
    }

    fn next_to_go(&self) -> Option<DocId> {
        let is_over = |(used, _): &(&u64, &DocId)| {
            self.reused_bytes > MAX_REUSED_BYTES || self.uses - **used > 4 * MAX_DISTANCE as u64
        };
        let recent = self.recent.first_key_value().filter(|_| self.recent.len() > MAX_RECENT);
        recent.or_else(|| self.reused.first_key_value().filter(is_over)).map(|(_, doc)| *doc)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::id::Kind;

    /// Uses documents in turn, and returns how many had to be loaded.
    fn pass(loaded: &mut Loaded, documents: std::ops::Range<u128>) -> usize {
        let is_missing = |n: &u128| {
            let doc = DocId { kind: Kind::new("note"), uuid: Uuid::from_u128(*n) };
            let is_missing = loaded.peek(doc).is_none();
            loaded.get(doc);
            loaded.trim();
            is_missing
        };
        documents.filter(is_missing).count()
    }

    #[test]
    fn documents_stay_only_while_they_are_needed_again_soon() {
        let mut loaded = Loaded::default();
        assert_eq!([(); 3].map(|()| pass(&mut loaded, 0..1_000)), [1_000, 744, 0]);
        assert_eq!([(); 2].map(|()| pass(&mut loaded, 1_000..11_000)), [10_000; 2]);
        assert_eq!((loaded.documents.len(), loaded.reused_bytes), (MAX_RECENT, 0));
    }
}
