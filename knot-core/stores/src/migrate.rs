//! Copies everything from one store to another, and verifies the copy.

use std::collections::BTreeMap;

use knot_core::{
    clock::Timestamp,
    doc::{Chunk, Compaction, Stored},
    id::{DocId, ServerId},
    record::{Record, Tombstone},
    store::{self, Contents, DeletedDocument, Store, StoredDocument, Transaction},
};

/// Maximum number of documents, tombstones or records in one commit.
const BATCH_ITEMS: usize = 256;
/// Size of the copied history, in bytes, that triggers a commit.
const BATCH_BYTES: usize = 1 << 20;

/// The amount of data that a migration copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migrated {
    /// Number of documents, including deleted ones whose content is still readable.
    pub documents: usize,
    /// Number of tombstones.
    pub tombstones: usize,
    /// Number of records.
    pub records: usize,
}

/// A failed migration. The source still has all its data.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The target already has data. Nothing was copied.
    #[error("cannot migrate: the target is not empty; use an empty database")]
    NotEmpty,
    /// Reading the source failed.
    #[error("cannot read the source of the migration")]
    Source(#[source] store::Error),
    /// Writing or reading the target failed.
    #[error("cannot copy to the target of the migration")]
    Target(#[source] store::Error),
    /// The target returned other data than it received.
    #[error("cannot verify the migration: the target differs in {0}; keep using the source")]
    Differs(String),
}

/// Copies all data from one store to an empty one, then reads it back and compares it. Damaged rows
/// of the source are left out. The run number is not copied.
///
/// `progress` receives the number of completed steps and their total. Each document takes two
/// steps, copying and verifying, and all other data takes one.
///
/// # Errors
/// The target is not empty, a store fails, or the copy differs. The target may then hold a partial
/// copy, and must be emptied before the next attempt.
pub fn migrate(
    from: &mut dyn Store,
    to: &mut dyn Store,
    mut progress: impl FnMut(usize, usize),
) -> Result<Migrated, MigrateError> {
    if Inventory::of(to.open().map_err(MigrateError::Target)?) != Inventory::default() {
        return Err(MigrateError::NotEmpty);
    }
    let source = Inventory::of(from.open().map_err(MigrateError::Source)?);
    let (mut done, total) = (0, 2 * source.documents.len() + 1);
    let mut step = || {
        done += 1;
        progress(done, total);
    };
    copy_documents(&source, from, to, &mut step)?;
    copy_tombstones_and_records(&source, to).map_err(MigrateError::Target)?;
    source.verify(&Inventory::of(to.open().map_err(MigrateError::Target)?))?;
    step();
    for doc in source.documents.keys() {
        let original = history(from, *doc).map_err(MigrateError::Source)?;
        if history(to, *doc).map_err(MigrateError::Target)? != original {
            return Err(MigrateError::Differs(format!("the history of {doc}")));
        }
        step();
    }
    let Inventory { documents, tombstones, records, .. } = source;
    Ok(Migrated {
        documents: documents.len(),
        tombstones: tombstones.len(),
        records: records.len(),
    })
}

/// The contents of a store, in a form that does not depend on the kind of store.
#[derive(Default, PartialEq)]
struct Inventory {
    documents: BTreeMap<DocId, StoredDocument>,
    deleted_since: BTreeMap<DocId, Timestamp>,
    tombstones: BTreeMap<DocId, Tombstone>,
    records: BTreeMap<(DocId, ServerId), Record>,
}

impl Inventory {
    fn of(contents: Contents) -> Self {
        let records = contents.records.into_iter();
        let mut inventory = Self {
            tombstones: contents.tombstones.into_iter().map(|each| (each.doc, each)).collect(),
            records: records.map(|each| ((each.subject, each.server), each)).collect(),
            ..Self::default()
        };
        for document in contents.documents {
            inventory.add(document);
        }
        for DeletedDocument { document, since } in contents.deleted_documents {
            // If the tombstone is damaged, a copy of the content would be a live document.
            if inventory.tombstones.contains_key(&document.doc) {
                inventory.deleted_since.insert(document.doc, since);
                inventory.add(document);
            }
        }
        inventory
    }

    fn add(&mut self, mut document: StoredDocument) {
        if document.view.is_none() {
            // Stores differ in what else they return for such a document.
            (document.heads, document.schema) = (Vec::new(), 0);
        }
        self.documents.insert(document.doc, document);
    }

    fn verify(&self, copy: &Self) -> Result<(), MigrateError> {
        let parts = [
            ("its documents", self.documents == copy.documents),
            ("its deleted documents", self.deleted_since == copy.deleted_since),
            ("its tombstones", self.tombstones == copy.tombstones),
            ("its records", self.records == copy.records),
        ];
        let different = parts.into_iter().find(|(_, is_equal)| !is_equal);
        different.map_or(Ok(()), |(part, _)| Err(MigrateError::Differs(part.to_owned())))
    }
}

fn copy_documents(
    source: &Inventory,
    from: &mut dyn Store,
    to: &mut dyn Store,
    step: &mut impl FnMut(),
) -> Result<(), MigrateError> {
    let (mut batch, mut bytes) = (Transaction::default(), 0);
    for (doc, document) in &source.documents {
        let history = history(from, *doc).map_err(MigrateError::Source)?;
        bytes += history.chunks.values().map(|chunk| chunk.len()).sum::<usize>();
        bytes += history.changes.iter().map(|change| change.bytes.len()).sum::<usize>();
        add_document(&mut batch, document, history);
        if bytes >= BATCH_BYTES || batch.documents.len() >= BATCH_ITEMS {
            to.commit(&batch).map_err(MigrateError::Target)?;
            (batch, bytes) = (Transaction::default(), 0);
        }
        step();
    }
    to.commit(&batch).map_err(MigrateError::Target)
}

fn add_document(batch: &mut Transaction, document: &StoredDocument, history: Stored) {
    let chunk = |(layer, bytes)| Chunk { layer, bytes, replaces: Vec::new() };
    let compaction = Compaction {
        chunks: history.chunks.into_iter().map(chunk).collect(),
        base: history.base.map(|base| (history.first, base)),
    };
    batch.changes.extend(history.changes.into_iter().map(|change| (document.doc, change)));
    batch.documents.push(document.clone());
    batch.compactions.push((document.doc, compaction));
}

fn copy_tombstones_and_records(source: &Inventory, to: &mut dyn Store) -> Result<(), store::Error> {
    let with_time = |tombstone: &Tombstone| {
        (*tombstone, *source.deleted_since.get(&tombstone.doc).unwrap_or(&tombstone.deleted_at))
    };
    let tombstones: Vec<_> = source.tombstones.values().map(with_time).collect();
    for batch in tombstones.chunks(BATCH_ITEMS) {
        to.commit(&Transaction { tombstones: batch.to_vec(), ..Transaction::default() })?;
    }
    let records: Vec<_> = source.records.values().cloned().collect();
    for batch in records.chunks(BATCH_ITEMS) {
        to.commit(&Transaction { records: batch.to_vec(), ..Transaction::default() })?;
    }
    // A store may have deferred the views.
    to.maintain()
}

/// Returns the intact rows of all layers of a document, together with its base.
fn history(store: &mut dyn Store, doc: DocId) -> Result<Stored, store::Error> {
    let mut history = store.load(doc, false)?;
    if history.base.is_some() {
        history = Stored { base: history.base, ..store.load(doc, true)? };
    }
    if std::mem::take(&mut history.damaged) {
        tracing::warn!(%doc, "the document has damaged rows, which the migration leaves out");
    }
    // A later row replaces an earlier one with the same number.
    let changes = history.changes.into_iter().map(|change| (change.number, change));
    history.changes = changes.collect::<BTreeMap<_, _>>().into_values().collect();
    Ok(history)
}
