//! The committed state in memory, for readers: documents, tombstones, records and presence.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{Arc, OnceLock},
};

use super::{recent::Recent, shared_view::SharedView};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, DocId, Kind, ServerId},
    record::{Record, Tombstone},
    schema::{Entity, Schema, View},
    store::StoredDocument,
};

/// A live document as last committed.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) heads: Arc<[ChangeHash]>,
    pub(crate) view: SharedView,
    /// The typed value, cached on first read; `None` if the schema does not know the kind.
    value: Option<Arc<OnceLock<Arc<dyn Any + Send + Sync>>>>,
}

impl Entry {
    pub(super) fn new(
        kind: Kind,
        schema: &Schema,
        heads: Vec<ChangeHash>,
        view: impl Into<Arc<View>>,
    ) -> Self {
        let value = schema.knows(kind).then(Arc::default);
        Self { heads: heads.into(), view: SharedView::Plain(view.into()), value }
    }

    /// Returns the same entry in its smallest form, for a document that is not being edited.
    pub(super) fn packed(self) -> Self {
        Self { view: self.view.packed(), ..self }
    }

    /// Returns the document as a value of its type.
    pub(super) fn read<E: Entity>(&self) -> Option<Arc<E>> {
        let read = || Arc::new(E::read(&self.view.to_arc().fields)) as Arc<dyn Any + Send + Sync>;
        let value = self.value.as_ref()?.get_or_init(read);
        // The cache holds the type of the first reader, and two types can share a kind.
        let cached = Arc::downcast(Arc::clone(value));
        Some(cached.unwrap_or_else(|_| Arc::new(E::read(&self.view.to_arc().fields))))
    }

    /// Returns the typed value if a reader has needed it already.
    pub(super) fn cached<E: Entity>(&self) -> Option<Arc<E>> {
        Arc::downcast(Arc::clone(self.value.as_ref()?.get()?)).ok()
    }

    pub(super) fn to_stored(&self, doc: DocId, schema: &Schema) -> StoredDocument {
        StoredDocument {
            doc,
            heads: self.heads.to_vec(),
            view: Some(self.view.to_arc()),
            schema: schema.version(doc.kind),
        }
    }
}

/// Deleted documents whose content stays readable. Beyond this, the earliest deletions expire
/// early.
const MAX_DELETED_DOCUMENTS: usize = 65_536;

/// Deletions of documents never held here whose time is remembered.
const MAX_LEARNED_DELETIONS: usize = 1_024;

/// Deletions whose order is remembered.
const MAX_LAST_DELETED: usize = 256;

/// Records by subject and publishing server.
pub(super) type Records = BTreeMap<(DocId, ServerId), Record>;

#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) documents: BTreeMap<DocId, Entry>,
    /// The last states of deleted documents until they are purged, with the time of deletion.
    pub(super) deleted: BTreeMap<DocId, (Entry, Timestamp)>,
    by_deletion_time: BTreeSet<(Timestamp, DocId)>,
    pub(super) tombstones: BTreeMap<DocId, Tombstone>,
    /// When this server learned of deletions of documents that it never held.
    learned_deletions: HashMap<DocId, Timestamp>,
    /// The keys of `learned_deletions`, oldest first.
    learned_order: VecDeque<DocId>,
    /// The number of deletions since the start, and the last ones, newest last.
    pub(super) deletions: u64,
    pub(super) last_deleted: VecDeque<DocId>,
    pub(super) records: Records,
    pub(super) presence: Records,
    /// The records that were damaged when the store was opened.
    pub(super) damaged_records: BTreeSet<(DocId, ServerId)>,
    /// The last edit that was made on this server.
    pub(super) last_edit: Option<(DocId, Arc<[ChangeHash]>)>,
    pub(super) recent: Recent,
}

impl Index {
    /// Returns whether the deleted documents are within their limit.
    #[cfg(feature = "sim")]
    pub(super) fn is_bounded(&self) -> bool {
        self.by_deletion_time.len() <= MAX_DELETED_DOCUMENTS
            && self.deleted.len() <= self.by_deletion_time.len()
    }

    /// Deletes a document. Its last state stays readable for a while.
    pub(super) fn delete(&mut self, tombstone: Tombstone, now: Timestamp) {
        self.tombstones.insert(tombstone.doc, tombstone);
        self.deletions += 1;
        if self.last_deleted.len() == MAX_LAST_DELETED {
            self.last_deleted.pop_front();
        }
        self.last_deleted.push_back(tombstone.doc);
        if let Some(entry) = self.documents.remove(&tombstone.doc) {
            self.add_deleted(tombstone.doc, entry, now);
        } else {
            self.note_deletion(tombstone.doc, now);
        }
    }

    /// Records when this server learned of the deletion of a document that it never held.
    pub(super) fn note_deletion(&mut self, doc: DocId, now: Timestamp) {
        if self.learned_order.len() == MAX_LEARNED_DELETIONS
            && let Some(oldest) = self.learned_order.pop_front()
        {
            self.learned_deletions.remove(&oldest);
        }
        self.learned_deletions.insert(doc, now);
        self.learned_order.push_back(doc);
    }

    /// Returns when this server learned that a document was deleted, by its own clock.
    pub(super) fn deletion_learned(&self, doc: &DocId) -> Option<Timestamp> {
        let held = self.deleted.get(doc).map(|(_, since)| *since);
        held.or_else(|| self.learned_deletions.get(doc).copied())
    }

    /// Adds the last state of a deleted document.
    pub(super) fn add_deleted(&mut self, doc: DocId, entry: Entry, since: Timestamp) {
        self.deleted.insert(doc, (entry, since));
        self.by_deletion_time.insert((since, doc));
        if self.by_deletion_time.len() > MAX_DELETED_DOCUMENTS
            && let Some((_, oldest)) = self.by_deletion_time.pop_first()
        {
            self.deleted.remove(&oldest);
        }
    }

    /// Returns the documents deleted before `time` whose content is still readable.
    pub(super) fn deleted_before(&self, time: Timestamp) -> Vec<DocId> {
        let expired = self.by_deletion_time.iter().take_while(|(since, _)| *since < time);
        expired.map(|(_, doc)| *doc).collect()
    }

    /// Removes the content of a deleted document.
    pub(super) fn purge(&mut self, doc: &DocId) {
        if let Some((_, since)) = self.deleted.remove(doc) {
            self.by_deletion_time.remove(&(since, *doc));
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::id::Author;

    #[test]
    fn the_clock_of_the_deleting_server_does_not_say_when_a_deletion_was_learned() {
        let doc = DocId { kind: Kind::new("space"), uuid: Uuid::from_u128(1) };
        let deleted_by = Author::Server(ServerId(Uuid::from_u128(2)));
        let hours_behind = Tombstone { doc, deleted_by, deleted_at: Timestamp(0) };
        let mut index = Index::default();
        assert_eq!(index.deletion_learned(&doc), None);
        index.delete(hours_behind, Timestamp(10_000_000));
        assert_eq!(index.deletion_learned(&doc), Some(Timestamp(10_000_000)));
    }
}
