//! A deletion beats only the document that it has seen.
//!
//! Nodes that create one natural key independently write to one id, and so share its tombstone. The deleter's witness names
//! the creations that it had. Every server copies the changes of any other creation to the key's next document. All of them
//! copy the same changes, so the result is that of a concurrent creation there.
//!
//! The commit that learns of the deletion makes the copy, because an erasure leaves no time after it. So a tombstone never
//! travels without its witness.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed};

use super::{Batch, Core, Effects};
use crate::{
    doc::{Stored, StoredChange},
    id::{ChangeHash, DocId},
    record::Record,
    replica::{keys, witness::Witness},
    store,
    sync::Message,
};

impl Core {
    /// Returns the creations of a document that this server deletes in a batch, if it has a natural key.
    pub(super) fn creations(&mut self, batch: &Batch, doc: DocId) -> Option<Vec<ChangeHash>> {
        let has_key = self.entry(batch, doc)?.view.to_arc().fields.contains_key(keys::KEY);
        let stored = (has_key && keys::is_derived(doc.uuid)).then(|| self.all_changes(batch, doc));
        Some(stored?.ok()?.creations())
    }

    /// Returns the stored changes of a document, and those of the batch.
    fn all_changes(&mut self, batch: &Batch, doc: DocId) -> Result<Stored, store::Error> {
        let mut stored = self.store.load(doc, true).inspect_err(|error| self.outage.note(error))?;
        let unstored = batch.changes.iter().filter(|(other, _)| *other == doc);
        stored.changes.extend(unstored.map(|(_, held)| StoredChange::from(held)));
        Ok(stored)
    }

    /// Returns the witnesses of the servers that have deleted a document.
    fn deleters(&self, batch: &Batch, doc: DocId) -> Vec<Witness> {
        let mut all = self.read(|index| index.witnesses(doc));
        let new = batch.witness_records(doc);
        all.extend(new.filter_map(|(record, _)| Some((record.server, Witness::of(record)?))));
        all.into_values().filter(|witness| witness.deletion.is_some()).collect()
    }

    /// Adds the witnesses of the deleters to each tombstone with a natural key that a step sends.
    pub(super) fn attach_witnesses(&self, effects: &mut Effects) {
        for (_, message) in &mut effects.sends {
            let Message::Updates(updates) = message else { continue };
            let docs = updates.tombstones.iter().map(|tombstone| tombstone.doc);
            let docs = Vec::from_iter(docs.filter(|doc| keys::is_derived(doc.uuid)));
            if docs.is_empty() {
                continue;
            }
            let key = |record: &Record| (record.subject, record.server);
            let sent = BTreeSet::from_iter(updates.records.iter().map(key));
            let is_due = |record: &&Record| {
                !sent.contains(&key(record))
                    && Witness::of(record).is_some_and(|one| one.creations.is_some())
            };
            self.read(|index| {
                let witnesses = docs.iter().flat_map(|doc| index.witness_records(*doc));
                updates.records.extend(witnesses.filter(is_due).cloned());
            });
        }
    }

    /// Keeps the unseen creations of the deleted documents that a batch changes, so that their keys never seem to be free.
    pub(super) fn keep_new_unseen_creations(&mut self, batch: &mut Batch) {
        let changed = batch.entries.keys().filter(|doc| keys::is_derived(doc.uuid));
        let deleted = changed.filter(|doc| self.is_deleted(batch, **doc));
        for doc in BTreeSet::from_iter(deleted.chain(batch.tombstones.keys()).copied()) {
            self.keep_unseen_creations(batch, doc);
        }
    }

    /// Copies the creations of a deleted document that none of its deleters has seen. Returns `false` if a later step
    /// must try again.
    pub(super) fn keep_unseen_creations(&mut self, batch: &mut Batch, doc: DocId) -> bool {
        if !keys::is_derived(doc.uuid) || self.shown.mirror.load(Relaxed) {
            return true;
        }
        let Some(entry) = self.entry(batch, doc).filter(|_| self.is_deleted(batch, doc)) else {
            return true;
        };
        let deleters = self.deleters(batch, doc);
        let mut seen = deleters.iter().filter_map(Witness::seen_by_deletion);
        if seen.any(|seen| entry.heads.iter().all(|head| seen.contains(head))) {
            return true;
        }
        let Some((seen, next)) = self.successor(batch, doc) else { return true };
        let Ok(stored) = self.all_changes(batch, doc) else { return false };
        let (changes, before) = (stored.apart_from(&seen), batch.changes.len());
        let held = if changes.is_empty() { Ok(()) } else { self.hold_own(batch, next, changes) };
        // The commit may fail.
        if held.is_err() || batch.changes.len() > before {
            self.unsettled.note(doc);
        }
        held.inspect_err(|error| self.outage.note(error)).is_ok()
    }

    /// Returns the first id after a deleted document that has no tombstone, and all creations that the deleters up to there have
    /// seen. Returns `None` if the creations of one of the documents are unknown.
    fn successor(&self, batch: &Batch, mut doc: DocId) -> Option<(BTreeSet<ChangeHash>, DocId)> {
        let mut seen = BTreeSet::new();
        while self.is_deleted(batch, doc) {
            let (deleters, next) =
                (self.deleters(batch, doc), DocId { uuid: keys::next(doc.uuid), ..doc });
            if deleters.is_empty() || next == doc {
                return None;
            }
            for witness in deleters {
                seen.extend(witness.creations?);
            }
            doc = next;
        }
        Some((seen, doc))
    }
}
