//! Adds several writes to a commit: all of them, or none if one fails.

use std::collections::BTreeMap;

use super::{Batch, Core, EditFn};
use crate::{
    clock::Timestamp,
    doc::{Compaction, Document},
    id::{Author, ChangeHash, DocId},
    record::Tombstone,
    replica::{EditError, index::Entry},
};

/// One of several writes that are committed together.
pub(crate) enum Write {
    Edit { doc: DocId, must_exist: bool, edit: EditFn },
    Delete(DocId),
    Erase(DocId),
}

impl Write {
    pub(crate) fn doc(&self) -> DocId {
        match self {
            Self::Edit { doc, .. } | Self::Delete(doc) | Self::Erase(doc) => *doc,
        }
    }
}

/// The heads after each write, in order. A deletion has only [`ChangeHash::TOMBSTONE`].
pub(crate) type Written = Vec<(DocId, Vec<ChangeHash>)>;

/// Receives the heads of all writes once they are durable.
pub(crate) type WritesReply = Box<dyn FnOnce(Result<Written, EditError>) + Send>;

/// The state of a commit before the first write.
struct Checkpoint {
    changes: usize,
    own_changes: usize,
    own_tombstones: usize,
    erasures: usize,
    documents: BTreeMap<DocId, Before>,
}

/// A document's changes from earlier inputs of the same commit.
struct Before {
    entry: Option<Entry>,
    tombstone: Option<Tombstone>,
    compaction: Option<Compaction>,
    /// A copy of the cached document, if the store does not have all of its changes yet.
    document: Option<Document>,
}

impl Core {
    /// Adds all writes to a batch, or leaves the batch and the cache as they were.
    pub(in crate::replica::core) fn write_all(
        &mut self,
        batch: &mut Batch,
        writes: Vec<Write>,
        author: Author,
        time: Timestamp,
        reply: WritesReply,
    ) {
        let checkpoint = self.checkpoint(batch, &writes);
        let apply = |write| match write {
            Write::Edit { doc, must_exist, edit } => {
                Ok((doc, self.edit(batch, doc, must_exist, author, time, edit)?))
            }
            Write::Delete(doc) => {
                self.delete(batch, doc, author, time).map(|_| (doc, vec![ChangeHash::TOMBSTONE]))
            }
            Write::Erase(doc) => {
                batch.erasures.push(doc);
                self.delete(batch, doc, author, time).map(|_| (doc, vec![ChangeHash::TOMBSTONE]))
            }
        };
        let (written, outcome) = match writes.into_iter().map(apply).collect() {
            Ok(written) => (written, Ok(Vec::new())),
            Err(error) => {
                self.roll_back(batch, checkpoint);
                (Written::new(), Err(error))
            }
        };
        batch.reply(Box::new(move |committed| reply(committed.map(|_| written))), outcome);
    }

    fn checkpoint(&self, batch: &Batch, writes: &[Write]) -> Checkpoint {
        let mut documents = BTreeMap::new();
        for doc in writes.iter().map(Write::doc) {
            documents.entry(doc).or_insert_with(|| {
                let entry = batch.entries.get(&doc).cloned();
                Before {
                    document: entry.as_ref().and_then(|_| self.cache.peek(doc).cloned()),
                    entry,
                    tombstone: batch.tombstones.get(&doc).copied(),
                    compaction: batch.compactions.get(&doc).cloned(),
                }
            });
        }
        Checkpoint {
            changes: batch.changes.len(),
            own_changes: batch.own_changes.len(),
            own_tombstones: batch.own_tombstones.len(),
            erasures: batch.erasures.len(),
            documents,
        }
    }

    fn roll_back(&mut self, batch: &mut Batch, checkpoint: Checkpoint) {
        let Checkpoint { changes, own_changes, own_tombstones, erasures, documents } = checkpoint;
        // The cache has applied these changes, and the next edit would depend on them.
        for (doc, _) in batch.changes.drain(changes..) {
            self.cache.evict(doc);
        }
        batch.own_changes.truncate(own_changes);
        batch.own_tombstones.truncate(own_tombstones);
        batch.erasures.truncate(erasures);
        for (doc, Before { entry, tombstone, compaction, document }) in documents {
            restore(&mut batch.entries, doc, entry);
            restore(&mut batch.tombstones, doc, tombstone);
            restore(&mut batch.compactions, doc, compaction);
            if let Some(document) = document {
                self.cache.insert(doc, document);
            }
        }
    }
}

fn restore<T>(map: &mut BTreeMap<DocId, T>, doc: DocId, value: Option<T>) {
    match value {
        Some(value) => map.insert(doc, value),
        None => map.remove(&doc),
    };
}
