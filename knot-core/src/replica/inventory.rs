//! Inventories: lists of what a replica holds, with which another one finds out whether it has
//! caught up. Under constant edits, the roots of two replicas are almost never equal.

use std::sync::atomic::Ordering::Relaxed;

use serde::{Deserialize, Serialize};

use super::{EditError, Replica};
use crate::id::{ChangeHash, DocId, ServerId};

/// A document, tombstone or record in the state in which a replica held it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InventoryItem(Item);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Item {
    Document { doc: DocId, heads: Vec<ChangeHash> },
    Record { subject: DocId, server: ServerId, number: (u64, u64) },
}

impl InventoryItem {
    /// Returns the document, or the one that the record is about.
    pub fn subject(&self) -> DocId {
        match self.0 {
            Item::Document { doc: subject, .. } | Item::Record { subject, .. } => subject,
        }
    }
}

impl Replica {
    /// Lists everything that this replica holds now.
    pub fn inventory(&self) -> Vec<InventoryItem> {
        self.shown.read(|index| {
            let live = index.documents.iter().map(|(doc, entry)| (*doc, entry.heads.to_vec()));
            let deleted = index.tombstones.keys().map(|doc| (*doc, vec![ChangeHash::TOMBSTONE]));
            let documents = live.chain(deleted).map(|(doc, heads)| Item::Document { doc, heads });
            let records = index.records.iter().map(|(&(subject, server), record)| Item::Record {
                subject,
                server,
                number: (record.run, record.n),
            });
            documents.chain(records).map(InventoryItem).collect()
        })
    }

    /// Returns whether this replica holds an item of another one, in that state or a later one.
    ///
    /// # Errors
    /// Fails if the replica has been stopped.
    pub async fn holds_item(&self, item: &InventoryItem) -> Result<bool, EditError> {
        match &item.0 {
            Item::Document { doc, heads } => self.holds(*doc, heads).await,
            Item::Record { subject, server, number } => Ok(self.shown.read(|index| {
                let held = index.records.get(&(*subject, *server));
                held.is_some_and(|held| (held.run, held.n) >= *number)
            })),
        }
    }

    /// Marks this replica as one that has lost data and not yet caught up, or removes the mark.
    /// Until then, it acknowledges no edits to its peers, and none of them relies on its inventory.
    pub fn set_rebuilding(&self, rebuilding: bool) {
        self.shown.rebuilding.store(rebuilding, Relaxed);
    }

    /// Turns this replica into a mirror of its peers, for a run in which the server's real store is
    /// unavailable. Call this before it has a link.
    ///
    /// A mirror counts as [rebuilding](Replica::set_rebuilding). It refuses all writes, and does not
    /// publish the server's records again: the real store may have newer ones.
    pub fn make_mirror(&self) {
        self.shown.mirror.store(true, Relaxed);
        self.set_rebuilding(true);
    }

    /// Returns whether [`Replica::make_mirror`] was called.
    pub fn is_mirror(&self) -> bool {
        self.shown.mirror.load(Relaxed)
    }

    /// Marks this replica as one whose data is from a backup, or removes the mark. A peer that has
    /// caught up with such a replica may still be out of date.
    pub fn set_restored(&self, restored: bool) {
        self.shown.restored.store(restored, Relaxed);
    }

    /// Returns the mark of [`Replica::set_restored`].
    pub fn is_restored(&self) -> bool {
        self.shown.restored.load(Relaxed)
    }

    /// Returns the mark of [`Replica::set_rebuilding`].
    pub fn is_rebuilding(&self) -> bool {
        self.shown.rebuilding.load(Relaxed)
    }
}
