//! Turns rows into what a replica reads. Damaged rows are logged and left out.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use knot_core::{
    clock::Timestamp,
    doc::{Stored, StoredChange},
    id::DocId,
    record::Tombstone,
    store::{Contents, DeletedDocument, StoredDocument},
};

use super::{Part, Row};

/// Number of documents in [`Contents::recent`].
const MAX_RECENT_DOCUMENTS: usize = 256;

/// Returns the contents that the rows of the start table describe.
pub(crate) fn contents(rows: Vec<Row>, run: u64) -> Contents {
    let mut start = Start { contents: Contents { run, ..Contents::default() }, ..Start::default() };
    for row in sorted(rows) {
        if start.add(&row).is_none() {
            report(&row);
        }
    }
    start.finish()
}

#[derive(Default)]
struct Start {
    contents: Contents,
    documents: BTreeMap<DocId, StoredDocument>,
    deleted_since: BTreeMap<DocId, Timestamp>,
    by_commit: BTreeSet<(u64, DocId)>,
}

impl Start {
    /// Adds a row. Returns `None` if the row is damaged.
    fn add(&mut self, row: &Row) -> Option<()> {
        let doc = row.key.doc.parse().ok()?;
        match Part::parse(&row.key.part)? {
            Part::View => {
                // If the row is damaged, the replica computes the view from the changes.
                let unknown = StoredDocument { doc, heads: Vec::new(), view: None, schema: 0 };
                let document = self.documents.entry(doc).or_insert(unknown);
                let (commit, heads, view, schema) = row.decode()?;
                *document = StoredDocument { doc, heads, view, schema };
                self.by_commit.insert((commit, doc));
            }
            // Either of the next two rows keeps the document deleted if the other is damaged.
            Part::Tombstone => {
                let (commit, tombstone): (_, Tombstone) = row.decode()?;
                self.contents.tombstones.push(tombstone);
                self.deleted_since.entry(doc).or_insert(tombstone.deleted_at);
                self.by_commit.insert((commit, doc));
            }
            Part::Deleted => {
                self.deleted_since.insert(doc, row.decode()?);
            }
            Part::Record(server) => {
                let record = row.decode();
                if record.is_none() {
                    self.contents.damaged_records.push((doc, server));
                }
                self.contents.records.push(record?);
            }
            Part::Chunk(_) | Part::Base | Part::Change(_) => return None,
        }
        Some(())
    }

    fn finish(self) -> Contents {
        let Self { mut contents, documents, deleted_since, by_commit } = self;
        for (doc, document) in documents {
            match deleted_since.get(&doc) {
                Some(&since) => {
                    contents.deleted_documents.push(DeletedDocument { document, since })
                }
                None => contents.documents.push(document),
            }
        }
        let excess = by_commit.len().saturating_sub(MAX_RECENT_DOCUMENTS);
        contents.recent = by_commit.into_iter().skip(excess).map(|(_, doc)| doc).collect();
        contents
    }
}

/// Returns a document's history. With a `base`, leaves out the changes of the layers below it.
pub(crate) fn stored(rows: Vec<Row>, base: Option<(u32, Bytes)>) -> Stored {
    let mut stored = Stored::default();
    for row in sorted(rows) {
        if add_to_history(&mut stored, &row).is_none() {
            report(&row);
            stored.damaged = true;
        }
    }
    if let Some((first, summary)) = base {
        stored.changes.retain(|change| change.layer >= first);
        stored.base = Some(summary);
    }
    stored
}

/// Adds a row. Returns `None` if changes are lost because the row is damaged.
fn add_to_history(stored: &mut Stored, row: &Row) -> Option<()> {
    match Part::parse(&row.key.part)? {
        Part::Chunk(layer) => {
            stored.chunks.insert(layer, row.decode()?);
        }
        // A damaged base loses nothing: all layers are then needed.
        Part::Base => stored.first = row.decode::<(u32, Bytes)>().map_or(0, |(first, _)| first),
        Part::Change(number) => {
            let (layer, bytes) = row.decode()?;
            stored.changes.push(StoredChange { layer, number, bytes });
        }
        Part::View | Part::Tombstone | Part::Deleted | Part::Record(_) => return None,
    }
    Some(())
}

fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_by(|a, b| (&a.key.doc, &a.key.part).cmp(&(&b.key.doc, &b.key.part)));
    rows
}

fn report(row: &Row) {
    tracing::error!(doc = row.key.doc, part = row.key.part, "damaged row, which is skipped");
}
