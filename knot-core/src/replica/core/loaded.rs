//! The documents whose changes are in memory. Loading one costs several times as much as an edit.
//!
//! The last few that were used always stay. Others stay only if they were needed again soon after they
//! had to go, so a pass over many documents takes no memory.
//!
//! A history takes the room of dozens of shortened documents. If these had to go for it, each would
//! return with its own history, and displace dozens more.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound::{Excluded, Unbounded},
};

use foldhash::{HashMap, HashSet};

use super::suspended::Suspended;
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
    /// The documents in `reused` that were loaded for their history, and still have it. They go first.
    whole: BTreeSet<DocId>,
    uses: u64,
    /// The documents that had to go last, oldest first.
    dropped: VecDeque<DocId>,
    is_dropped: HashSet<DocId>,
}

#[derive(Default)]
struct Slot {
    document: Document,
    used: u64,
    /// Its size when it was last loaded or committed, if it was needed again.
    reused_bytes: Option<usize>,
    /// Whether it was committed since it came into memory.
    is_changed: bool,
}

impl Loaded {
    /// Returns a document without counting that as a use.
    pub(super) fn peek(&self, doc: DocId) -> Option<&Document> {
        self.documents.get(&doc).map(|slot| &slot.document)
    }

    /// Notes that the store has all changes of a document, and shortens it.
    pub(super) fn committed(&mut self, doc: DocId) {
        if let Some(slot) = self.documents.get_mut(&doc) {
            slot.is_changed = true;
        }
        self.shorten(doc);
    }

    /// Lets a document forget its history, and measures it.
    fn shorten(&mut self, doc: DocId) {
        let Some(Slot { document, .. }) = self.documents.get_mut(&doc) else { return };
        document.shorten();
        if document.is_shortened() {
            self.whole.remove(&doc);
        }
        self.measure(doc);
    }

    fn measure(&mut self, doc: DocId) {
        if let Some(Slot { document, reused_bytes: Some(bytes), .. }) = self.documents.get_mut(&doc)
        {
            self.reused_bytes -= std::mem::replace(bytes, document.memory());
            self.reused_bytes += *bytes;
        }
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
            slot.reused_bytes.get_or_insert(0);
        }
        &mut slot.document
    }

    pub(super) fn insert(&mut self, doc: DocId, document: Document) {
        self.documents.entry(doc).or_default().document = document;
        self.get(doc);
        self.measure(doc);
    }

    /// Inserts a document that was loaded again because its history is needed.
    pub(super) fn insert_whole(&mut self, doc: DocId, document: Document) {
        self.insert(doc, document.keeping_history());
        if self.documents.get(&doc).is_some_and(|slot| slot.reused_bytes.is_some()) {
            self.whole.insert(doc);
        }
    }

    pub(super) fn remove(&mut self, doc: DocId) {
        if let Some(Slot { used, reused_bytes, .. }) = self.documents.remove(&doc) {
            self.reused.remove(&used);
            self.recent.remove(&used);
            self.whole.remove(&doc);
            self.reused_bytes -= reused_bytes.unwrap_or(0);
        }
    }

    /// Removes a document, and suspends it if it has changed. The store must have all its changes.
    pub(super) fn suspend(&mut self, doc: DocId, suspended: &mut Suspended) {
        if let Some(slot) = self.documents.get_mut(&doc).filter(|slot| slot.is_changed) {
            suspended.insert(doc, std::mem::take(&mut slot.document));
        }
        self.remove(doc);
    }

    /// Lets documents forget the histories that exceed the limit. The store must have all changes.
    ///
    /// If they went instead, their next edit would load them again and open a layer, for which each
    /// peer loads the history too.
    pub(super) fn forget_histories(&mut self) {
        let mut next = self.whole.first().copied();
        while let Some(doc) = next.filter(|_| self.reused_bytes > MAX_REUSED_BYTES) {
            if let Some(slot) = self.documents.get_mut(&doc) {
                slot.document.forget_history();
            }
            self.shorten(doc);
            next = self.whole.range((Excluded(doc), Unbounded)).next().copied();
        }
    }

    /// Removes the documents that are beyond the limits, and returns them.
    pub(super) fn trim(&mut self, suspended: &mut Suspended) -> Vec<DocId> {
        self.forget_histories();
        let mut removed = Vec::new();
        while let Some(doc) = self.next_to_go() {
            self.suspend(doc, suspended);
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
        let is_full = self.reused_bytes > MAX_REUSED_BYTES;
        if is_full && let Some(doc) = self.whole.first() {
            return Some(*doc);
        }
        let is_over =
            |(used, _): &(&u64, &DocId)| is_full || self.uses - **used > 4 * MAX_DISTANCE as u64;
        let recent = self.recent.first_key_value().filter(|_| self.recent.len() > MAX_RECENT);
        recent.or_else(|| self.reused.first_key_value().filter(is_over)).map(|(_, doc)| *doc)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{
        clock::Timestamp,
        doc::{LayerPolicy, Stored},
        id::{Author, Kind},
        schema::Scalar,
    };

    fn note(n: u128) -> DocId {
        DocId { kind: Kind::new("note"), uuid: Uuid::from_u128(n) }
    }

    /// Returns a document with this many changes, as it comes from the store.
    fn stored_and_loaded(count: i64) -> Document {
        let (mut document, mut stored) = (Document::default(), Stored::default());
        for n in 0..count {
            let puts = [("n".to_owned(), Scalar::Int(n))].into();
            let held = document.edit(puts, Author::User(Uuid::nil()), Timestamp(n), || [1; 16]);
            stored.changes.push((&held.unwrap().unwrap()).into());
        }
        Document::load(&stored, LayerPolicy::default()).0
    }

    fn with_changes(count: i64) -> Document {
        let mut document = stored_and_loaded(count);
        document.compact();
        document
    }

    /// Commits documents in turn, and returns how many had to be loaded as `stored`.
    fn pass(loaded: &mut Loaded, documents: std::ops::Range<u128>, stored: &Document) -> usize {
        let is_missing = |doc: &DocId| {
            let is_missing = loaded.peek(*doc).is_none();
            if is_missing {
                loaded.insert(*doc, stored.clone());
            }
            loaded.get(*doc);
            loaded.shorten(*doc);
            loaded.trim(&mut Suspended::default());
            is_missing
        };
        documents.map(note).filter(is_missing).count()
    }

    #[test]
    fn documents_stay_only_while_they_are_needed_again_soon() {
        let (mut loaded, empty) = (Loaded::default(), Document::default());
        assert_eq!([(); 3].map(|()| pass(&mut loaded, 0..1_000, &empty)), [1_000, 744, 0]);
        assert_eq!([(); 2].map(|()| pass(&mut loaded, 1_000..11_000, &empty)), [10_000; 2]);
        assert_eq!((loaded.documents.len(), loaded.reused_bytes), (MAX_RECENT, 0));
    }

    #[test]
    fn histories_displace_no_other_documents() {
        let (mut loaded, long) = (Loaded::default(), with_changes(100));
        assert_eq!([(); 3].map(|()| pass(&mut loaded, 0..1_000, &long)), [1_000, 744, 0]);
        let whole = stored_and_loaded(100);
        for n in 400..700 {
            loaded.insert_whole(note(n), whole.clone());
        }
        assert!(loaded.reused_bytes > MAX_REUSED_BYTES);
        assert_eq!(
            (loaded.trim(&mut Suspended::default()), loaded.reused_bytes <= MAX_REUSED_BYTES),
            (Vec::new(), true)
        );
        assert_eq!(pass(&mut loaded, 0..1_000, &long), 0);
    }
}
