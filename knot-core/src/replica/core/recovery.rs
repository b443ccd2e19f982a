//! Recovery from failed commits and damaged documents: rereads their state from the store.

use std::{
    ops::Bound,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use super::{Batch, Core, Effects, Entry};
use crate::{
    id::DocId,
    store::Error as StoreError,
    sync::{ItemKey, Message, Want},
};

/// How often to check a document for damage while idle. With 10,000 documents, each is checked
/// every three hours.
const SCRUB_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the replica is busy.
const BUSY_SCRUB_INTERVAL: Duration = Duration::from_secs(10);

impl Core {
    /// Rereads the documents of a batch whose commit failed or is in doubt. Their state in memory
    /// is discarded, including their actor ids, and so is the writer.
    pub(super) fn recover(&mut self, now: Duration, batch: &Batch, effects: &mut Effects) {
        self.writer = None;
        let mut found = Batch::default();
        for doc in
            batch.entries.keys().chain(batch.tombstones.keys()).chain(batch.compactions.keys())
        {
            self.cache.evict(*doc);
        }
        for tombstone in batch.tombstones.values() {
            match self.store.has_tombstone(tombstone.doc) {
                Ok(true) => found.take_deletion(batch, *tombstone),
                Ok(false) => {}
                // Unknown: the next commit writes the tombstone again.
                Err(_) => self.in_doubt.take_deletion(batch, *tombstone),
            }
        }
        for doc in batch.entries.keys() {
            match self.reread(*doc) {
                Ok(entry) if !entry.heads.is_empty() => {
                    found.entries.insert(*doc, entry);
                }
                Ok(_) => {}
                Err(error) => {
                    self.outage.note(&error);
                    self.unread.insert(*doc);
                }
            }
        }
        self.recover_purges(batch, &mut found);
        self.publish(now, &found, effects);
    }

    /// Shows the stored state of the documents that are due to be read again, as far as the store
    /// responds.
    pub(super) fn show_unread(&mut self, batch: &mut Batch) {
        while let Some(&doc) = self.unread.first() {
            let Ok(entry) = self.reread(doc) else { return };
            self.unread.remove(&doc);
            let shown = self.entry(batch, doc).map(|shown| shown.heads).unwrap_or_default();
            if shown != entry.heads && self.takes_changes(batch, doc) {
                batch.outdate(doc, None);
                batch.entries.insert(doc, entry);
            }
        }
    }

    /// Shows what remains of damaged documents. Their fingerprints then differ from those of peers,
    /// which triggers anti-entropy.
    pub(super) fn show_damaged(&mut self, batch: &mut Batch) {
        for doc in self.cache.take_damaged() {
            // A peer may hold a change of this writer that is lost here.
            self.writer = None;
            if self.is_deleted(batch, doc) && self.entry(batch, doc).is_none() {
                continue;
            }
            self.views.forget(doc);
            let Self { cache, store, schema, .. } = self;
            match cache.get(&mut **store, doc, Some(&[])) {
                Ok(document) => {
                    let (heads, view) = (document.heads(), document.view(doc.kind, schema));
                    let shown = self.entry(batch, doc);
                    let known =
                        shown.is_some_and(|shown| *shown.heads == heads && *shown.view == view);
                    if !known {
                        self.shown.rewinds.fetch_add(1, SeqCst);
                        let entry = Entry::new(doc.kind, &self.schema, heads, view);
                        batch.outdate(doc, None);
                        batch.entries.insert(doc, entry);
                    }
                }
                Err(error) => self.outage.note(&error),
            }
        }
        // Ignores the damage that the reads above have found again.
        self.cache.take_damaged();
    }

    /// Checks the next document for damage, including its cold layers, so that damage is found
    /// while peers can still repair it.
    pub(super) fn scrub(&mut self, now: Duration, idle: bool, effects: &mut Effects) {
        if now < self.scrubbed.0 + if idle { SCRUB_INTERVAL } else { BUSY_SCRUB_INTERVAL } {
            return;
        }
        let last = self.scrubbed.1;
        let next = self.read(|index| {
            let from = last.map_or(Bound::Unbounded, Bound::Excluded);
            let mut documents = index.documents.range((from, Bound::Unbounded));
            documents.next().map(|(doc, entry)| (*doc, Arc::clone(&entry.heads)))
        });
        self.scrubbed = (now, next.as_ref().map(|(doc, _)| *doc));
        let Some((doc, shown)) = next else { return };
        match self.cache.scrub(&mut *self.store, doc, &shown) {
            Ok(false) => {}
            Ok(true) => {
                tracing::error!(%doc, "old changes are damaged: requesting them from a peer");
                let wants = vec![Want { key: ItemKey::document(doc), have: Vec::new() }];
                let peer = self.anti_entropy.peers().next().into_iter().collect();
                effects.sends.push((peer, Message::Pull { number: 0, wants }));
            }
            Err(error) => self.outage.note(&error),
        }
    }

    /// Rebuilds a document's entry from its stored changes.
    pub(super) fn reread(&mut self, doc: DocId) -> Result<Entry, StoreError> {
        let mut document = self.cache.read(&mut *self.store, doc, None, false)?;
        if document.unapplied() > 0 {
            // Retry unapplied changes at each start, including those in cold layers.
            document = self.cache.read(&mut *self.store, doc, None, true)?;
        }
        let view = document.view(doc.kind, &self.schema);
        let entry = Entry::new(doc.kind, &self.schema, document.heads(), view);
        self.cache.insert(doc, document);
        Ok(entry)
    }
}
