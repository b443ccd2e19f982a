//! The tail: the newest changes, which are appended to one table, and their views, which are only
//! in memory.
//!
//! A document is in the tail if any of its changes are. Its row may then be older than its changes,
//! so after a crash the view must be computed again.
//!
//! Writing a change together with its document's view takes twice as long as a bare insert. So the
//! store merges the tail only when it is idle or the tail is full. The price is that changes are
//! written twice, and that a commit which finds the tail full is much slower than the others.
//! Revisit this if a store is slower at two small writes than at one large one.
//!
//! The cost of a durable commit follows from the number of pages that it writes before the sync.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rusqlite::{Connection, params};

use super::{
    checksum::{self, Summed},
    doc_id, read,
    write::{self, Failure},
};
use crate::{
    doc::{Stored, StoredChange},
    id::DocId,
    store::{MAX_RECENT_DOCUMENTS, StoredDocument, Transaction},
};

/// Maximum number of documents in the tail. At this size, the next commit merges it. This limits
/// how many views a start must compute.
const MAX_TAIL_DOCUMENTS: usize = 1_024;
/// The same for changes. This keeps the merge short.
const MAX_TAIL_CHANGES: usize = 4_096;
/// A merge writes a page for each document. So a tail with many documents may have this many changes
/// of each.
const CHANGES_PER_DOCUMENT: usize = 12;
/// Maximum size of the changes in the tail, in bytes. The next commit then merges it.
const MAX_TAIL_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Tail {
    changes: BTreeMap<DocId, Vec<Summed>>,
    /// States still to be written, of documents with changes in the tail and of some others.
    documents: BTreeMap<DocId, StoredDocument>,
    /// The documents that were written last, newest last, with repetitions.
    touched: Vec<DocId>,
    count: usize,
    bytes: usize,
    /// Set after a failed commit: the disk may or may not have its changes.
    in_doubt: bool,
}

impl Tail {
    /// Reads the tail from the database.
    pub(super) fn read(connection: &Connection) -> Result<Self, rusqlite::Error> {
        let mut query = connection.prepare_cached(
            "SELECT kind, uuid, number, layer, bytes, sum FROM tail ORDER BY row",
        )?;
        let mut rows = query.query([])?;
        let mut tail = Self { touched: read::recent(connection)?, ..Self::default() };
        while let Some(row) = rows.next()? {
            let Some(doc) = doc_id(row.get(0)?, row.get(1)?) else { continue };
            let bytes = Bytes::from(row.get::<_, Vec<u8>>(4)?);
            let change = StoredChange { number: row.get(2)?, layer: row.get(3)?, bytes };
            let sum = checksum::of_change(doc, &change);
            if row.get::<_, Vec<u8>>(5)? == sum {
                tail.touch([doc]);
                tail.push(doc, (change, sum));
            } else {
                tracing::error!(%doc, "damaged change, which is skipped");
            }
        }
        Ok(tail)
    }

    fn push(&mut self, doc: DocId, (change, sum): Summed) {
        self.count += 1;
        self.bytes += change.bytes.len();
        self.changes.entry(doc).or_default().push((change, sum));
    }

    fn touch(&mut self, docs: impl IntoIterator<Item = DocId>) {
        self.touched.extend(docs);
        if self.touched.len() > 2 * MAX_TAIL_DOCUMENTS {
            self.touched = self.recent();
        }
    }

    /// Returns the documents that were written last, each once, newest last.
    pub(super) fn recent(&self) -> Vec<DocId> {
        let mut seen = BTreeSet::new();
        let newest = self.touched.iter().rev().copied().filter(|doc| seen.insert(*doc));
        let mut recent: Vec<_> = newest.take(MAX_RECENT_DOCUMENTS.into()).collect();
        recent.reverse();
        recent
    }

    pub(super) fn mark_in_doubt(&mut self) {
        self.in_doubt = true;
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.in_doubt
    }

    /// Returns whether there is anything to merge.
    pub(super) fn is_due(&self) -> bool {
        self.count > 0 || !self.documents.is_empty()
    }

    /// Returns whether the tail must be merged with this transaction.
    pub(super) fn must_merge(&self, transaction: &Transaction) -> bool {
        self.count >= MAX_TAIL_CHANGES.max(CHANGES_PER_DOCUMENT * self.changes.len())
            || self.bytes >= MAX_TAIL_BYTES
            || self.documents.len() >= MAX_TAIL_DOCUMENTS
            || transaction.documents.len() >= MAX_TAIL_DOCUMENTS
            || transaction.changes.len() >= MAX_TAIL_CHANGES
            || !transaction.compactions.is_empty()
            || !transaction.tombstones.is_empty()
            || !transaction.purges.is_empty()
    }

    /// Returns whether the document has changes in the tail, so that its row is out of date.
    pub(super) fn holds(&self, doc: &DocId) -> bool {
        self.changes.contains_key(doc)
    }

    /// Returns whether a change of the document has this row number or a higher one.
    pub(super) fn has_changes_from(&self, doc: DocId, number: u32) -> bool {
        self.changes.get(&doc).into_iter().flatten().any(|(change, _)| change.number >= number)
    }

    pub(super) fn documents(&self) -> impl Iterator<Item = DocId> {
        self.changes.keys().copied()
    }

    /// Adds the tail's changes of a document to `stored`.
    pub(super) fn add_to(&self, doc: DocId, stored: &mut Stored) {
        let changes = self.changes.get(&doc).into_iter().flatten();
        stored.changes.extend(changes.map(|(change, _)| change.clone()));
    }

    /// Appends new changes to the table.
    pub(super) fn append(tx: &Connection, changes: &[(DocId, Summed)]) -> Result<(), Failure> {
        let mut insert = tx.prepare_cached(
            "INSERT INTO tail (kind, uuid, number, layer, bytes, sum)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
        )?;
        for (doc, (change, sum)) in changes {
            insert.execute(params![
                doc.kind.as_str(),
                doc.uuid.as_bytes(),
                change.number,
                change.layer,
                change.bytes.as_ref(),
                sum
            ])?;
        }
        Ok(())
    }

    /// Merges the tail and a transaction's changes into the tables that are indexed by document.
    pub(super) fn merge_into(
        &self,
        tx: &Connection,
        transaction: &Transaction,
        changes: &[(DocId, Summed)],
    ) -> Result<(), Failure> {
        let written: BTreeSet<_> = transaction.documents.iter().map(|one| one.doc).collect();
        let newer = |doc: &DocId| written.contains(doc);
        let older = self.documents.values().filter(|document| !newer(&document.doc));
        for document in older.chain(&transaction.documents) {
            write::document(tx, document)?;
        }
        for doc in self.changes.keys() {
            if !self.documents.contains_key(doc) && !newer(doc) {
                write::mark_stale(tx, doc)?;
            }
        }
        for (doc, changes) in &self.changes {
            write::changes(tx, doc, changes)?;
        }
        for run in changes.chunk_by(|(a, _), (b, _)| a == b) {
            let Some((doc, _)) = run.first() else { continue };
            write::changes(tx, doc, run.iter().map(|(_, change)| change))?;
        }
        tx.prepare_cached("DELETE FROM tail")?.execute([])?;
        let recent = self.recent().into_iter().chain(transaction.touched());
        write::recent(tx, &recent.collect::<Vec<_>>())
    }

    /// Updates the tail after a transaction became durable.
    pub(super) fn committed(
        &mut self,
        transaction: &Transaction,
        changes: Vec<(DocId, Summed)>,
        merged: bool,
    ) {
        self.touch(transaction.touched());
        if merged {
            *self = Self { touched: std::mem::take(&mut self.touched), ..Self::default() };
            return;
        }
        for (doc, change) in changes {
            self.push(doc, change);
        }
        for document in &transaction.documents {
            self.documents.insert(document.doc, document.clone());
        }
    }
}
