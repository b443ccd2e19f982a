//! Commits a batch, and only then shows it to readers, watches and peers.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{Batch, Changed, CommitError, Core, Effects, Item, SyncInput};
use crate::sync::{Message, heads_digest, record_digest, tombstone_digest};

impl Core {
    /// Commits a batch and publishes it, or discards it if the commit fails.
    pub(super) fn commit(&mut self, now: Duration, batch: Batch, effects: &mut Effects) {
        let transaction = batch.transaction(&self.schema, self.wall);
        self.memos.stage(&mut *self.store, &batch.memos);
        let result = if transaction.is_empty() { Ok(()) } else { self.store.commit(&transaction) };
        match result {
            Ok(()) => {
                self.memos.committed(&batch.memos);
                self.publish(now, &batch, effects);
                for doc in batch.entries.keys().chain(batch.compactions.keys()) {
                    self.cache.shorten(*doc);
                }
                batch.reply_all(Ok(()));
            }
            Err(error) => {
                self.outage.note(&error);
                let error = CommitError::Store(Arc::new(error));
                self.recover(now, &batch, effects);
                batch.reply_all(Err(error));
            }
        }
    }

    /// Shows a committed batch to readers and watches, and sends its updates to peers.
    pub(super) fn publish(&mut self, now: Duration, batch: &Batch, effects: &mut Effects) {
        let mut changed = BTreeSet::new();
        self.write(|index| {
            for doc in &batch.purges {
                index.purge(doc);
            }
            for doc in batch.tombstones.keys().chain(batch.entries.keys()) {
                index.recent.note(now, *doc);
            }
            for tombstone in batch.tombstones.values() {
                index.delete(*tombstone, self.wall);
                changed.insert(Changed::Document(tombstone.doc));
            }
            for (doc, entry) in &batch.entries {
                index.documents.insert(*doc, entry.clone());
                changed.insert(Changed::Document(*doc));
            }
            self.shown.marks.add(&batch.tombstones.keys().chain(batch.entries.keys()).copied());
            if let Some((doc, _)) = batch.own_changes.last()
                && let Some(entry) = batch.entries.get(doc)
            {
                index.last_edit = Some((*doc, Arc::clone(&entry.heads)));
            }
            for (record, _) in batch.records.values() {
                index.records.insert((record.subject, record.server), record.clone());
                changed.insert(Changed::Record(record.subject));
            }
        });
        for tombstone in batch.tombstones.values() {
            self.put_item(Item::Document(tombstone.doc), tombstone_digest());
            self.cache.evict(tombstone.doc);
            self.views.forget(tombstone.doc);
            self.pending.remove(tombstone.doc);
        }
        for (doc, entry) in &batch.entries {
            self.put_item(Item::Document(*doc), heads_digest(&entry.heads));
        }
        for (record, _) in batch.records.values() {
            self.put_item(Item::of(record), record_digest(record));
        }
        self.show_root();
        self.acks.committed(batch.entries.keys().chain(batch.tombstones.keys()));
        self.shown.watches.notify_with(&changed, &batch.plain_edits);
        self.send_updates(now, batch, effects);
        self.forward(now, batch, effects);
    }

    /// Sends this server's own updates to every peer, or along the tree if there are many peers.
    fn send_updates(&mut self, now: Duration, batch: &Batch, effects: &mut Effects) {
        let peers: Vec<_> = self.anti_entropy.peers().collect();
        if !self.gossip.is_direct() {
            return self.push_own_updates(now, batch, effects);
        }
        if peers.is_empty() {
            return;
        }
        for updates in batch.own_updates() {
            effects.sends.push((peers.clone(), Message::Updates(updates)));
            for peer in &peers {
                self.sync_input(now, SyncInput::Updates(*peer), effects);
            }
        }
    }
}
