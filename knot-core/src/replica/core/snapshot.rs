//! Snapshots of a core, which the simulator checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Core, Index};
use crate::{
    id::{ChangeHash, DocId, ServerId},
    record::Record,
    schema::View,
    sync::Fingerprint,
};

/// Everything that a core holds, as readers and peers see it.
#[derive(Debug, PartialEq)]
pub(crate) struct CoreSnapshot {
    pub(crate) documents: BTreeMap<DocId, (Vec<ChangeHash>, View)>,
    pub(crate) deleted: BTreeMap<DocId, (Vec<ChangeHash>, View)>,
    pub(crate) tombstones: BTreeSet<DocId>,
    pub(crate) records: BTreeMap<(DocId, ServerId), Record>,
    pub(crate) root: Fingerprint,
}

impl Core {
    pub(crate) fn snapshot(&self) -> CoreSnapshot {
        let root = self.root();
        self.read(|index| CoreSnapshot {
            documents: index
                .documents
                .iter()
                .map(|(doc, entry)| (*doc, (entry.heads.to_vec(), (*entry.view).clone())))
                .collect(),
            deleted: index
                .deleted
                .iter()
                .map(|(doc, (entry, _))| (*doc, (entry.heads.to_vec(), (*entry.view).clone())))
                .collect(),
            tombstones: index.tombstones.keys().copied().collect(),
            records: index.records.clone(),
            root,
        })
    }

    /// Returns the heads and view of a live document.
    pub(crate) fn document(&self, doc: DocId) -> Option<(Vec<ChangeHash>, View)> {
        self.read(|index| {
            let entry = index.documents.get(&doc)?;
            Some((entry.heads.to_vec(), (*entry.view).clone()))
        })
    }

    /// Returns the heads and view of a deleted document.
    pub(crate) fn deleted(&self, doc: DocId) -> Option<(Vec<ChangeHash>, View)> {
        self.read(|index| {
            let (entry, _) = index.deleted.get(&doc)?;
            Some((entry.heads.to_vec(), (*entry.view).clone()))
        })
    }

    /// Returns the heads of all deleted documents.
    pub(crate) fn deleted_heads(&self) -> BTreeMap<DocId, Arc<[ChangeHash]>> {
        self.read(|index| {
            index.deleted.iter().map(|(doc, (entry, _))| (*doc, Arc::clone(&entry.heads))).collect()
        })
    }

    /// Returns whether the retention of a document has passed since the time in its tombstone.
    pub(crate) fn is_past_retention(&self, doc: DocId) -> bool {
        self.read(|index| {
            let end = index
                .tombstones
                .get(&doc)
                .map(|one| one.deleted_at.plus(index.retention(doc.kind)));
            end.is_some_and(|end| end <= self.wall)
        })
    }

    /// Returns whether these changes are held, or the document was deleted.
    pub(crate) fn has_changes(&mut self, doc: DocId, heads: &[ChangeHash]) -> bool {
        self.holds(doc, heads)
    }

    /// Removes all live documents from the cache, as edits of many others would.
    pub(crate) fn empty_cache(&mut self) {
        for doc in self.read(|index| Vec::from_iter(index.documents.keys().copied())) {
            self.cache.displace(doc);
        }
    }

    /// Returns the fingerprint of everything held.
    pub(crate) fn root(&self) -> Fingerprint {
        self.anti_entropy.root()
    }

    /// Returns whether all queues and caches are within their limits.
    pub(crate) fn is_bounded(&self) -> bool {
        self.pending.is_bounded()
            && self.anti_entropy.is_bounded()
            && self.acks.is_bounded()
            && self.read(Index::is_bounded)
    }
}
