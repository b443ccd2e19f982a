//! An in-memory store, for embedders that need no disk and for simulated disks.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::{
    Contents, DeletedDocument, Error, MAX_RECENT_DOCUMENTS, Store, StoredDocument, Transaction,
};
use crate::{
    clock::Timestamp,
    doc::{Compaction, Stored, StoredChange},
    id::{DocId, ServerId},
    record::{Record, Tombstone},
};

/// A store that keeps all committed data until it is dropped.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    documents: BTreeMap<DocId, StoredDocument>,
    deleted: BTreeMap<DocId, DeletedDocument>,
    histories: BTreeMap<DocId, History>,
    tombstones: BTreeMap<DocId, Tombstone>,
    records: BTreeMap<(DocId, ServerId), Record>,
    recent: VecDeque<DocId>,
    run: u64,
}

#[derive(Clone, Debug, Default)]
struct History {
    changes: BTreeMap<u32, StoredChange>,
    chunks: BTreeMap<u32, Bytes>,
    base: Option<(u32, Bytes)>,
}

impl MemoryStore {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self::default()
    }

    fn compact(&mut self, doc: DocId, compaction: &Compaction) {
        let history = self.histories.entry(doc).or_default();
        for chunk in &compaction.chunks {
            history.chunks.insert(chunk.layer, chunk.bytes.clone());
            history.changes.retain(|number, _| !chunk.replaces.contains(number));
        }
        if compaction.base.is_some() {
            history.base.clone_from(&compaction.base);
        }
    }

    fn delete(&mut self, tombstone: Tombstone, since: Timestamp) {
        self.tombstones.insert(tombstone.doc, tombstone);
        if let Some(document) = self.documents.remove(&tombstone.doc) {
            self.deleted.insert(tombstone.doc, DeletedDocument { document, since });
        }
    }
}

impl Store for MemoryStore {
    fn open(&mut self) -> Result<Contents, Error> {
        self.run += 1;
        Ok(Contents {
            documents: self.documents.values().cloned().collect(),
            deleted_documents: self.deleted.values().cloned().collect(),
            tombstones: self.tombstones.values().copied().collect(),
            records: self.records.values().cloned().collect(),
            recent: self.recent.iter().copied().collect(),
            run: self.run,
            damaged_records: Vec::new(),
        })
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        let Some(history) = self.histories.get(&doc) else { return Ok(Stored::default()) };
        let needed = history.base.as_ref().map_or(0, |(first, _)| *first);
        let base = history.base.clone().filter(|_| !all_layers);
        let first = base.as_ref().map_or(0, |(first, _)| *first);
        let chunks = history.chunks.range(first..);
        let changes = history.changes.values().filter(|change| change.layer >= first);
        Ok(Stored {
            first: needed,
            base: base.map(|(_, bytes)| bytes),
            chunks: chunks.map(|(layer, bytes)| (*layer, bytes.clone())).collect(),
            changes: changes.cloned().collect(),
            damaged: false,
        })
    }

    fn load_base(&mut self, doc: DocId) -> Result<Option<Bytes>, Error> {
        Ok(self
            .histories
            .get(&doc)
            .and_then(|history| history.base.clone())
            .map(|(_, bytes)| bytes))
    }

    fn has_changes_from(&mut self, doc: DocId, number: u32) -> Result<bool, Error> {
        let history = self.histories.get(&doc);
        Ok(history.is_some_and(|history| history.changes.range(number..).next().is_some()))
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        Ok(self.tombstones.contains_key(&doc))
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        for (doc, change) in &transaction.changes {
            let history = self.histories.entry(*doc).or_default();
            history.changes.insert(change.number, change.clone());
        }
        self.recent.extend(transaction.touched());
        let excess = self.recent.len().saturating_sub(MAX_RECENT_DOCUMENTS.into());
        self.recent.drain(..excess);
        for document in &transaction.documents {
            self.documents.insert(document.doc, document.clone());
        }
        for (doc, compaction) in &transaction.compactions {
            self.compact(*doc, compaction);
        }
        for (tombstone, since) in &transaction.tombstones {
            self.delete(*tombstone, *since);
        }
        for record in &transaction.records {
            self.records.insert((record.subject, record.server), record.clone());
        }
        for doc in &transaction.purges {
            self.histories.remove(doc);
            self.deleted.remove(doc);
        }
        Ok(())
    }

    fn maintain(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
