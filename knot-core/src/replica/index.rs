//! The committed state in memory, for readers: documents, tombstones, records and presence.

mod values;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use uuid::Uuid;

use self::values::{CACHE, Slot};
pub(super) use self::values::{Earlier, Handle};
use super::{
    erasure,
    recent::Recent,
    shared_view::SharedView,
    witness::{self, Witness},
};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, DocId, Kind, ServerId},
    record::{Record, Tombstone},
    schema::{ChangedKeys, DEFAULT_RETENTION, Entity, Schema, View},
    store::StoredDocument,
};

/// A live document as last committed.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) heads: Arc<[ChangeHash]>,
    pub(crate) view: SharedView,
    /// The place for the typed value; `None` if the schema does not know the kind.
    value: Option<Arc<Slot>>,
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

    /// Returns the state from which the typed value follows once these keys have changed.
    pub(super) fn before(&self, keys: &ChangedKeys) -> Option<Earlier> {
        Some(self.value.as_ref()?.before(&self.view.to_arc().fields, keys))
    }

    /// Lets the typed value follow from an earlier state.
    pub(super) fn after(self, earlier: Option<Earlier>) -> Self {
        Self { value: earlier.map(|earlier| Arc::new(Slot::after(earlier))).or(self.value), ..self }
    }

    /// Returns the same entry in its smallest form, for a document that is not being edited.
    pub(super) fn packed(self) -> Self {
        Self { view: self.view.packed(), ..self }
    }

    /// Returns whether readers can get the document. It has no heads if its first change is damaged.
    pub(super) fn is_readable(&self) -> bool {
        self.value.is_some() && !self.heads.is_empty()
    }

    /// Returns the document as a value of its type.
    pub(super) fn read<E: Entity>(&self) -> Arc<Handle<E>> {
        self.in_memory().unwrap_or_else(|| {
            CACHE.read(&self.value.clone().unwrap_or_default(), &self.view.to_arc().fields)
        })
    }

    /// Returns the typed value if the cache or a reader holds it.
    pub(super) fn in_memory<E: Entity>(&self) -> Option<Arc<Handle<E>>> {
        self.value.as_ref()?.get()
    }

    /// Like [`Entry::in_memory`], for a use that is too short to share the value with later readers. A value with a
    /// text is read in any case, because the next one follows from it.
    pub(super) fn cached<E: Entity>(&self) -> Option<Arc<E>> {
        let handle = if self.value.as_ref()?.follows() { self.read() } else { self.in_memory()? };
        Some(Arc::clone(&handle.0))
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
    /// The time of the last deletion whose content has expired early.
    expired_early: Option<Timestamp>,
    /// Deleted documents that have all changes which their witnesses name, though not as their heads.
    pub(super) verified: BTreeSet<DocId>,
    pub(super) tombstones: BTreeMap<DocId, Tombstone>,
    /// When this server learned of deletions of documents that it never held.
    learned_deletions: HashMap<DocId, Timestamp>,
    /// The keys of `learned_deletions`, oldest first.
    learned_order: VecDeque<DocId>,
    /// The number of deletions and of changes to deleted content since the start, and the last ones,
    /// newest last.
    pub(super) deletions: u64,
    pub(super) last_deleted: VecDeque<DocId>,
    pub(super) records: Records,
    pub(super) presence: Records,
    /// The records that were damaged when the store was opened.
    pub(super) damaged_records: BTreeSet<(DocId, ServerId)>,
    /// The last edit that was made on this server.
    pub(super) last_edit: Option<(DocId, Arc<[ChangeHash]>)>,
    pub(super) recent: Recent,
    /// The kinds that do not have the default retention.
    retentions: BTreeMap<Kind, Duration>,
}

impl Index {
    pub(super) fn new(schema: &Schema) -> Self {
        Self { retentions: schema.retentions(), ..Self::default() }
    }

    /// Returns how long the content of deleted documents of a kind stays readable.
    pub(super) fn retention(&self, kind: Kind) -> Duration {
        self.retentions.get(&kind).copied().unwrap_or(DEFAULT_RETENTION)
    }

    /// Returns whether some server has published that a document is erased.
    pub(super) fn has_erasure(&self, doc: DocId) -> bool {
        // Most replicas have none, and save the hash.
        self.records_of(erasure::KIND).next().is_some()
            && self.records_about(erasure::subject(doc)).next().is_some()
    }

    /// Returns whether nothing may stay of a document once it is deleted.
    pub(super) fn must_erase(&self, doc: DocId) -> bool {
        self.retention(doc.kind).is_zero() || self.has_erasure(doc)
    }

    fn records_about(&self, subject: DocId) -> impl Iterator<Item = &Record> {
        let [first, last] = [Uuid::nil(), Uuid::max()].map(|end| (subject, ServerId(end)));
        self.records.range(first..=last).map(|(_, record)| record)
    }

    fn records_of(&self, kind: Kind) -> impl Iterator<Item = &Record> {
        let ends = [Uuid::nil(), Uuid::max()];
        let [first, last] = ends.map(|uuid| (DocId { kind, uuid }, ServerId(uuid)));
        self.records.range(first..=last).map(|(_, record)| record)
    }

    /// Returns whether the deleted documents are within their limit.
    #[cfg(feature = "sim")]
    pub(super) fn is_bounded(&self) -> bool {
        self.by_deletion_time.len() <= MAX_DELETED_DOCUMENTS
            && self.deleted.len() <= self.by_deletion_time.len()
    }

    /// Deletes a document. Its last state stays readable for a while.
    pub(super) fn delete(&mut self, tombstone: Tombstone, now: Timestamp) {
        self.tombstones.insert(tombstone.doc, tombstone);
        self.count_deletion(tombstone.doc);
        if let Some(entry) = self.documents.remove(&tombstone.doc) {
            self.add_deleted(tombstone.doc, entry, now);
        } else {
            self.note_deletion(tombstone.doc, now);
        }
    }

    pub(super) fn count_deletion(&mut self, doc: DocId) {
        self.deletions += 1;
        if self.last_deleted.len() == MAX_LAST_DELETED {
            self.last_deleted.pop_front();
        }
        self.last_deleted.push_back(doc);
    }

    /// Shows the new state of a live or deleted document.
    pub(super) fn put(&mut self, doc: DocId, entry: Entry, now: Timestamp) {
        if !self.tombstones.contains_key(&doc) {
            self.documents.insert(doc, entry);
            return;
        }
        self.count_deletion(doc);
        self.add_deleted(doc, entry.packed(), self.deletion_learned(&doc).unwrap_or(now));
    }

    /// Returns a live document, or the content of a deleted one.
    pub(super) fn held(&self, doc: DocId) -> Option<&Entry> {
        self.documents.get(&doc).or_else(|| Some(&self.deleted.get(&doc)?.0))
    }

    /// Returns whether these changes are among the heads of a live or deleted document.
    pub(super) fn has_heads(&self, doc: DocId, heads: &[ChangeHash]) -> bool {
        let held = self.held(doc).map(|entry| &*entry.heads).unwrap_or_default();
        heads.iter().all(|head| held.contains(head))
    }

    /// Returns whether this server stores changes of a document. It refuses them if it may have purged
    /// the document: peers would otherwise return it to each other for ever.
    pub(super) fn takes_changes(&self, doc: DocId, now: Timestamp) -> bool {
        let Some(Tombstone { deleted_at, .. }) = self.tombstones.get(&doc) else { return true };
        self.deleted.contains_key(&doc)
            || (now < deleted_at.plus(self.retention(doc.kind))
                && self.expired_early < Some(*deleted_at)
                && !self.must_erase(doc))
    }

    /// Returns the records of the witnesses of a deleted document.
    pub(super) fn witness_records(&self, doc: DocId) -> impl Iterator<Item = &Record> {
        self.records_about(Witness::subject(doc))
    }

    /// Returns the witnesses of a deleted document, by their servers.
    pub(super) fn witnesses(&self, doc: DocId) -> BTreeMap<ServerId, Witness> {
        let records = self.witness_records(doc);
        records.filter_map(|record| Some((record.server, Witness::of(record)?))).collect()
    }

    /// Returns the documents that have a witness.
    pub(super) fn witnessed(&self) -> Vec<DocId> {
        self.records_of(witness::KIND).filter_map(|one| Some(Witness::of(one)?.doc)).collect()
    }

    /// If several servers have deleted a document, shows the same tombstone as all others: the earliest.
    pub(super) fn agree_on_tombstone(&mut self, doc: DocId) {
        let all = self.witnesses(doc).into_values().filter_map(|witness| witness.tombstone());
        let earliest = all.min_by_key(|tombstone| tombstone.deleted_at);
        if let Some((shown, earliest)) = self.tombstones.get_mut(&doc).zip(earliest) {
            *shown = earliest;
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
            && let Some((since, oldest)) = self.by_deletion_time.pop_first()
        {
            self.deleted.remove(&oldest);
            self.verified.remove(&oldest);
            self.expired_early = Some(since);
        }
    }

    /// Returns the deleted documents whose retention has ended. `before` returns the latest time since which a
    /// period has certainly passed.
    pub(super) fn expired(&self, before: impl Fn(Duration) -> Option<Timestamp>) -> Vec<DocId> {
        let periods = self.retentions.values().chain([&DEFAULT_RETENTION]);
        let ends = BTreeMap::from_iter(periods.map(|period| (*period, before(*period))));
        let latest = ends.values().copied().max().flatten();
        let old = self.by_deletion_time.iter().take_while(|(since, _)| Some(*since) < latest);
        let end = |doc: &DocId| ends.get(&self.retention(doc.kind)).copied().flatten();
        // After a machine has slept, it takes a while to believe its clock, and dates a deletion too early.
        let now = before(Duration::ZERO);
        let is_recent = |doc: &DocId| {
            let time = self.tombstones.get(doc).map(|tombstone| tombstone.deleted_at);
            (end(doc)..=now).contains(&time)
        };
        let expired = old.filter(|(since, doc)| Some(*since) < end(doc) && !is_recent(doc));
        expired.map(|(_, doc)| *doc).collect()
    }

    /// Removes the content of a deleted document.
    pub(super) fn purge(&mut self, doc: &DocId) {
        self.verified.remove(doc);
        if let Some((_, since)) = self.deleted.remove(doc) {
            self.by_deletion_time.remove(&(since, *doc));
        }
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_deletion_after_a_long_sleep_gets_its_whole_retention() {
        let doc = DocId { kind: Kind::new("space"), uuid: Uuid::from_u128(1) };
        let deleted_by = Author::Server(ServerId(Uuid::from_u128(2)));
        let day = |number: u32| Timestamp(0).plus(DEFAULT_RETENTION * number / 30);
        // A time that is still to come is that of a wrong clock.
        for (deleted, today, is_expired) in [(90, 91, false), (90, 121, true), (900, 31, true)] {
            let mut index = Index::default();
            index.delete(Tombstone { doc, deleted_by, deleted_at: day(deleted) }, day(0));
            index.by_deletion_time.insert((day(0), doc));
            let expired = index.expired(|age| Some(day(today).minus(age)));
            assert_eq!(expired.contains(&doc), is_expired, "{deleted}, {today}");
        }
    }
}
