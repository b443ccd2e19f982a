//! Commits a batch, and only then shows it to readers, watches and peers.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{Batch, Changed, CommitError, Core, Effects, Item, SyncInput};
use crate::{
    replica::witness::Witness,
    sync::{Message, heads_digest, record_digest, tombstone_digest},
};

impl Core {
    /// Commits a batch and publishes it, or discards it if the commit fails.
    pub(super) fn commit(&mut self, now: Duration, mut batch: Batch, effects: &mut Effects) {
        let mut plain_edits = std::mem::take(&mut batch.plain_edits);
        plain_edits.retain(|doc, _| !self.is_deleted(&batch, *doc));
        batch.plain_edits = plain_edits;
        let transaction = self.read(|index| batch.transaction(&self.schema, index, self.wall));
        self.memos.stage(&mut *self.store, &batch.memos);
        let result = if transaction.is_empty() { Ok(()) } else { self.store.commit(&transaction) };
        match result {
            Ok(()) => {
                self.memos.committed(&batch.memos);
                batch.withhold_purged();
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
        let (deleted, live): (Vec<_>, Vec<_>) =
            batch.entries.iter().partition(|(doc, _)| self.is_deleted(batch, **doc));
        let witnessed = batch.records.values().filter_map(|(record, _)| Witness::of(record));
        let unsettled: Vec<_> = (witnessed.map(|witness| witness.doc))
            .chain(deleted.iter().map(|(doc, _)| **doc))
            .chain(batch.tombstones.keys().copied())
            .collect();
        self.write(|index| {
            for doc in batch.tombstones.keys().chain(live.iter().map(|(doc, _)| *doc)) {
                index.recent.note(now, *doc);
            }
            for tombstone in batch.tombstones.values() {
                index.delete(*tombstone, self.wall);
                changed.insert(Changed::Document(tombstone.doc));
            }
            for (doc, entry) in &batch.entries {
                #[cfg(feature = "net")]
                self.shown.trail.note(*doc, index.documents.get(doc), entry, &self.views);
                index.put(*doc, entry.clone(), self.wall);
                changed.insert(Changed::Document(*doc));
            }
            self.shown.marks.add(&batch.tombstones.keys().chain(batch.entries.keys()).copied());
            if let Some((doc, _)) = batch.own_changes.last()
                && let Some(entry) = index.documents.get(doc)
            {
                index.last_edit = Some((*doc, Arc::clone(&entry.heads)));
            }
            for (record, _) in batch.records.values() {
                index.records.insert((record.subject, record.server), record.clone());
                changed.insert(Changed::Record(record.subject));
            }
            for doc in &batch.purges {
                index.purge(doc);
            }
            for doc in &batch.erasures {
                index.count_deletion(*doc);
                changed.insert(Changed::Document(*doc));
            }
            for doc in &unsettled {
                index.verified.remove(doc);
                let before = index.tombstones.get(doc).copied();
                index.agree_on_tombstone(*doc);
                if index.tombstones.get(doc) != before.as_ref() {
                    changed.insert(Changed::Document(*doc));
                }
            }
        });
        unsettled.into_iter().for_each(|doc| self.unsettled.note(doc));
        for tombstone in batch.tombstones.values() {
            self.put_item(Item::Document(tombstone.doc), tombstone_digest());
        }
        for doc in batch.tombstones.keys().chain(&batch.purges) {
            self.cache.evict(*doc);
            self.views.forget(*doc);
        }
        batch.purges.iter().for_each(|doc| self.pending.remove(*doc));
        for (doc, entry) in live {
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
