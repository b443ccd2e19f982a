//! A bounded cache of documents in memory, and replies to peers from it.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use foldhash::HashMap;

use super::{Core, actors::Actors, into_messages, loaded::Loaded, suspended::Suspended, wire_size};
use crate::{
    doc::{
        Document, Held, LayerPolicy, LayersNotLoaded, Stored, StoredChange, validate,
        validate::ValidChange,
    },
    id::{ChangeHash, DocId, ServerId},
    record::{Record, Tombstone},
    store::{Error as StoreError, Store},
    sync::{DocChanges, ItemKey, Message, SMALL, Updates, Want},
};

/// The maximum size of the reply to one `Pull`, in bytes. The peer requests the rest again.
const MAX_PULL_REPLY: usize = 2 << 20;

/// An item of the fingerprint tree.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item {
    Document(DocId),
    Record(DocId, ServerId),
}

impl Item {
    pub(super) fn of(record: &Record) -> Self {
        Self::Record(record.subject, record.server)
    }
}

pub(super) struct DocumentCache {
    layering: LayerPolicy,
    documents: Loaded,
    pub(super) suspended: Suspended,
    actors: Actors,
    /// Documents whose stored changes are damaged, so that readers see wrong data.
    damaged: BTreeSet<DocId>,
    /// Items by key. Keys are hashes, and peers request items by key.
    document_keys: HashMap<ItemKey, DocId>,
    record_keys: HashMap<ItemKey, (DocId, ServerId)>,
}

impl DocumentCache {
    pub(super) fn new(layering: LayerPolicy, seed: [u8; 32]) -> Self {
        let actors = Actors::new(seed);
        let (documents, suspended, damaged, document_keys, record_keys) = Default::default();
        Self { layering, documents, suspended, actors, damaged, document_keys, record_keys }
    }

    /// Returns the key of an item, and remembers which item it stands for.
    pub(super) fn register(&mut self, item: Item) -> ItemKey {
        match item {
            Item::Document(doc) => {
                let key = ItemKey::document(doc);
                self.document_keys.insert(key, doc);
                key
            }
            Item::Record(subject, server) => {
                let key = ItemKey::record(subject, server);
                self.record_keys.insert(key, (subject, server));
                key
            }
        }
    }

    /// Returns a document from memory or from the store, or an empty one if nothing is stored.
    /// `shown` are the heads that readers see.
    pub(super) fn get(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        shown: Option<&[ChangeHash]>,
    ) -> Result<&mut Document, StoreError> {
        self.resume_unless(Document::needs_history_to_write, store, doc, shown)?;
        self.get_or_replay(store, doc, shown)
    }

    /// Brings a suspended document back into memory, unless it is outdated or needs its history.
    fn resume_unless(
        &mut self,
        needs_history: impl FnOnce(&Document) -> bool,
        store: &mut dyn Store,
        doc: DocId,
        shown: Option<&[ChangeHash]>,
    ) -> Result<(), StoreError> {
        let Some(heads @ [_]) = shown else { return Ok(()) };
        if self.documents.peek(doc).is_some() || self.is_damaged(doc) {
            return Ok(());
        }
        let waiting = self.suspended.get(doc);
        let is_stored = waiting.is_none();
        let base = if is_stored { store.load_base(doc)? } else { waiting };
        let resumed = base.and_then(|base| Document::resume(&base, heads, self.layering));
        let Some(document) = resumed else { return Ok(()) };
        // A repair, or a commit in doubt, can add rows without changing the heads that readers see.
        if needs_history(&document)
            || (is_stored && store.has_changes_from(doc, document.next_row())?)
        {
            return Ok(());
        }
        let document = document.continuing(|layer| self.actors.of(doc, layer));
        self.documents.insert(doc, document);
        Ok(())
    }

    /// Like [`Self::get`], but loads the history of a document that is not in memory.
    fn get_or_replay(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        shown: Option<&[ChangeHash]>,
    ) -> Result<&mut Document, StoreError> {
        if self.documents.peek(doc).is_none() {
            // A document that readers cannot see is not stored either.
            let document = match shown {
                Some(_) => self.read(store, doc, shown, false)?.reloaded(),
                None => Document::new(self.layering),
            };
            self.documents.insert(doc, document);
        }
        Ok(self.documents.get(doc))
    }

    /// Like [`Self::get`], with the history of the loaded layers. The store must have all changes.
    pub(super) fn get_whole(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        shown: Option<&[ChangeHash]>,
    ) -> Result<&mut Document, StoreError> {
        // One message can ask for the histories of a thousand documents.
        self.documents.forget_histories();
        self.restore_history_if(Document::is_shortened, store, doc, &[])?;
        self.get_or_replay(store, doc, shown)
    }

    /// Loads a shortened document again if it needs its history. `unstored` are the changes of the
    /// current batch.
    pub(super) fn restore_history_if(
        &mut self,
        is_needed: impl FnOnce(&Document) -> bool,
        store: &mut dyn Store,
        doc: DocId,
        unstored: &[(DocId, Held)],
    ) -> Result<(), StoreError> {
        self.restore_if(is_needed, store, doc, unstored, false)
    }

    /// Loads a document of the cache again, with its cold layers and the `unstored` changes.
    pub(super) fn restore_all(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        unstored: &[(DocId, Held)],
    ) -> Result<(), StoreError> {
        self.restore_if(|_| true, store, doc, unstored, true)
    }

    fn restore_if(
        &mut self,
        is_needed: impl FnOnce(&Document) -> bool,
        store: &mut dyn Store,
        doc: DocId,
        unstored: &[(DocId, Held)],
        all_layers: bool,
    ) -> Result<(), StoreError> {
        let short = self.documents.peek(doc).filter(|document| is_needed(document));
        let Some(heads) = short.map(Document::heads) else { return Ok(()) };
        let mut stored = store.load(doc, all_layers)?;
        let own = unstored.iter().filter(|(other, _)| *other == doc);
        stored.changes.extend(own.map(|(_, held)| StoredChange::from(held)));
        let document = self.load(doc, &stored, Some(&heads));
        self.documents.insert_whole(doc, document);
        Ok(())
    }

    /// Returns a document. Loads all its layers if these changes need a cold one.
    pub(super) fn get_for(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        shown: Option<&[ChangeHash]>,
        changes: &[ValidChange],
    ) -> Result<&mut Document, StoreError> {
        self.resume_unless(|document| document.needs_history_for(changes), store, doc, shown)?;
        if !self.get_or_replay(store, doc, shown)?.can_receive(changes) {
            let document = self.read(store, doc, shown, true)?;
            self.documents.insert(doc, document);
        }
        self.get_or_replay(store, doc, shown)
    }

    /// Returns whether a document can receive these changes without loading more layers.
    pub(super) fn can_receive(&self, doc: DocId, changes: &[ValidChange]) -> bool {
        self.documents.peek(doc).is_none_or(|document| document.can_receive(changes))
    }

    /// Reads a document from the store, even if it is in memory.
    pub(super) fn read(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        shown: Option<&[ChangeHash]>,
        all_layers: bool,
    ) -> Result<Document, StoreError> {
        if shown.is_none() {
            // Nothing tells whether a change is missing.
            self.actors.renew();
        }
        Ok(self.load(doc, &store.load(doc, all_layers)?, shown))
    }

    fn load(&mut self, doc: DocId, stored: &Stored, shown: Option<&[ChangeHash]>) -> Document {
        let (document, damaged) = Document::load(stored, self.layering);
        let lost = shown.is_some_and(|shown| *shown != *document.heads());
        if damaged || lost {
            tracing::error!(%doc, "stored changes are damaged: requesting them from peers");
            self.damaged.insert(doc);
            self.suspended.remove(doc);
            self.actors.renew();
        }
        document.continuing(|layer| self.actors.of(doc, layer))
    }

    /// Checks a document for damage. If recent layers are damaged, readers will see what remains.
    ///
    /// Returns whether cold layers are damaged, which readers cannot notice.
    pub(super) fn scrub(
        &mut self,
        store: &mut dyn Store,
        doc: DocId,
        shown: &[ChangeHash],
    ) -> Result<bool, StoreError> {
        let document = self.read(store, doc, Some(shown), false)?;
        if self.damaged.contains(&doc) {
            self.insert(doc, document);
            return Ok(false);
        }
        Ok(store.load(doc, true)?.damaged)
    }

    /// Returns a document if it is in memory.
    pub(super) fn peek(&self, doc: DocId) -> Option<&Document> {
        self.documents.peek(doc)
    }

    /// Lets a document forget its history. Call it after each commit of the document.
    pub(super) fn shorten(&mut self, doc: DocId) {
        self.suspended.remove(doc);
        self.documents.committed(doc);
    }

    /// Puts a document into the cache.
    pub(super) fn insert(&mut self, doc: DocId, document: Document) {
        self.documents.insert(doc, document);
    }

    /// Returns whether a document was found damaged since [`Self::take_damaged`].
    pub(super) fn is_damaged(&self, doc: DocId) -> bool {
        self.damaged.contains(&doc)
    }

    /// Returns the documents found damaged since the last call.
    pub(super) fn take_damaged(&mut self) -> BTreeSet<DocId> {
        std::mem::take(&mut self.damaged)
    }

    /// Removes a document from the cache.
    pub(super) fn evict(&mut self, doc: DocId) {
        self.suspended.remove(doc);
        self.documents.remove(doc);
    }

    /// Removes a document as [`Self::trim`] would.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn displace(&mut self, doc: DocId) {
        self.documents.suspend(doc, &mut self.suspended);
    }

    /// Removes the documents that are beyond the cache's limits, and returns them.
    pub(super) fn trim(&mut self) -> Vec<DocId> {
        self.documents.trim(&mut self.suspended)
    }

    /// Returns the item with a key.
    fn item(&self, key: ItemKey) -> Option<Item> {
        let record = || self.record_keys.get(&key).map(|(doc, server)| Item::Record(*doc, *server));
        self.document_keys.get(&key).copied().map(Item::Document).or_else(record)
    }
}

impl Core {
    /// Returns the requests for these items, with what this server already holds of each.
    pub(super) fn wants(&mut self, keys: Vec<ItemKey>) -> Vec<Want> {
        let want = |key| {
            let have = match self.cache.item(key) {
                Some(Item::Document(doc)) => self.have(doc),
                Some(Item::Record(..)) | None => Vec::new(),
            };
            Want { key, have }
        };
        keys.into_iter().map(want).collect()
    }

    /// Returns a sample of the hashes that this server holds of a document.
    pub(super) fn have(&mut self, doc: DocId) -> Vec<ChangeHash> {
        let Some(shown) = self.heads_shown(doc) else { return Vec::new() };
        self.cache
            .get_whole(&mut *self.store, doc, Some(&shown))
            .map(|document| document.sample())
            .unwrap_or_default()
    }

    fn heads_shown(&self, doc: DocId) -> Option<Arc<[ChangeHash]>> {
        self.read(|index| Some(Arc::clone(&index.held(doc)?.heads)))
    }

    /// Returns whether this server holds all of these changes, or the document was deleted.
    pub(super) fn holds(&mut self, doc: DocId, heads: &[ChangeHash]) -> bool {
        heads.is_empty()
            || self.read(|index| index.tombstones.contains_key(&doc))
            || self.holds_changes(doc, heads)
    }

    /// Returns whether this server holds all of these changes of a live or deleted document.
    pub(super) fn holds_changes(&mut self, doc: DocId, heads: &[ChangeHash]) -> bool {
        let Some(shown) = self.heads_shown(doc) else { return false };
        if heads.iter().all(|head| shown.contains(head)) {
            return true;
        }
        let heads: Vec<_> =
            heads.iter().map(|head| self.store.successor(*head).unwrap_or(*head)).collect();
        let all = |document: &Document| -> Result<bool, LayersNotLoaded> {
            heads.iter().try_fold(true, |all, head| Ok(all && document.holds(head)?))
        };
        let Self { cache, store, .. } = self;
        // Even a shortened document has its last few changes.
        if cache.peek(doc).is_some_and(|document| all(document) == Ok(true)) {
            return true;
        }
        let Ok(document) = cache.get_whole(&mut **store, doc, Some(&shown)) else { return false };
        all(document).unwrap_or_else(|LayersNotLoaded| {
            let complete = cache.read(&mut **store, doc, Some(&shown), true);
            complete.is_ok_and(|document| all(&document) == Ok(true))
        })
    }

    /// Returns the messages that answer a `Pull`.
    pub(super) fn answer_pull(&mut self, number: u32, wants: Vec<Want>) -> Vec<Message> {
        let (mut replies, mut rest, mut sent) = (Vec::new(), Vec::new(), 0);
        let (large, small): (Vec<_>, Vec<_>) =
            wants.into_iter().partition(|want| self.is_large(want));
        for want in small.into_iter().chain(large) {
            if sent >= MAX_PULL_REPLY {
                rest.push(want.key);
                continue;
            }
            for (size, updates) in self.updates_for(&want) {
                sent += size;
                replies.push((size, updates));
            }
        }
        let mut messages: Vec<_> =
            into_messages(replies).into_iter().map(Message::Updates).collect();
        messages.push(Message::Pulled { number, rest });
        messages
    }

    /// Returns whether the requester lacks all of a large document, which must not delay the others.
    fn is_large(&self, want: &Want) -> bool {
        let Some(Item::Document(doc)) = self.cache.item(want.key) else { return false };
        want.have.is_empty()
            && self.read(|index| index.held(doc).is_some_and(|entry| entry.view.exceeds(SMALL)))
    }

    /// Returns what the requester lacks of an item, as updates with their sizes.
    ///
    /// Does not request what this server lacks in return; anti-entropy finds that. Otherwise, two
    /// servers that fail to store what they receive would send each other requests forever.
    fn updates_for(&mut self, want: &Want) -> Vec<(usize, Updates)> {
        let doc = match self.cache.item(want.key) {
            Some(Item::Document(doc)) => doc,
            Some(Item::Record(subject, server)) => {
                let record = self.read(|index| index.records.get(&(subject, server)).cloned());
                let updates = |record| {
                    let size = wire_size(&record);
                    (size, Updates { records: vec![record], ..Updates::default() })
                };
                return record.map(updates).into_iter().collect();
            }
            None => return Vec::new(),
        };
        let (deletion, is_held) = self.read(|index| {
            let is_held = index.held(doc).is_some();
            let with_witnesses = |tombstone: &Tombstone| {
                let records = index.witness_records(doc).filter(|_| is_held).cloned().collect();
                Updates { tombstones: vec![*tombstone], records, ..Updates::default() }
            };
            (index.tombstones.get(&doc).map(with_witnesses), is_held)
        });
        // The tombstone comes first, so that the document does not appear to be alive meanwhile.
        let mut parts = Vec::from_iter(deletion.map(|updates| (wire_size(&updates), updates)));
        match is_held.then(|| self.changes_since(doc, &want.have)) {
            Some(Ok(changes)) => parts.extend(changes.into_iter().map(|bytes| {
                let size = bytes.len() + 64;
                let changes = vec![DocChanges { doc, changes: vec![bytes] }];
                (size, Updates { changes, ..Updates::default() })
            })),
            Some(Err(error)) => self.outage.note(&error),
            None => {}
        }
        parts
    }

    /// Returns the held changes of a document that a peer with the changes `have` lacks.
    fn changes_since(&mut self, doc: DocId, have: &[ChangeHash]) -> Result<Vec<Bytes>, StoreError> {
        let shown = self.heads_shown(doc);
        let has_all = |shown: &[ChangeHash]| shown.iter().all(|head| have.contains(head));
        if !have.is_empty() && shown.as_deref().is_some_and(has_all) {
            return Ok(Vec::new());
        }
        let Self { cache, store, .. } = self;
        if have.is_empty()
            && cache.peek(doc).is_none()
            && let Some(changes) = single_changes(store.load(doc, true)?)
        {
            return Ok(changes);
        }
        let document = cache.get_whole(&mut **store, doc, shown.as_deref())?;
        document.changes_since(have).or_else(|LayersNotLoaded| {
            let complete = cache.read(&mut **store, doc, shown.as_deref(), true)?;
            Ok(complete.changes_since(have).unwrap_or_default())
        })
    }
}

/// Returns all stored changes of a document, if they are stored one by one and undamaged. A peer
/// without the document can receive them as they are, which saves loading them into automerge.
fn single_changes(stored: Stored) -> Option<Vec<Bytes>> {
    let intact = |change: &StoredChange| validate::is_intact(&change.bytes);
    if !stored.chunks.is_empty() || stored.damaged || !stored.changes.iter().all(intact) {
        return None;
    }
    Some(stored.changes.into_iter().map(|change| change.bytes).collect())
}

#[cfg(test)]
mod tests;
