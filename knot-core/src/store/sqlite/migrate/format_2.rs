//! The step from format 2, which release `0fe145f` wrote, to format 4.
//!
//! It copies the rows, and [`crate::migrations::format_2`] translates their content.

mod tables;
#[cfg(test)]
mod tests;

use std::{mem, path::Path};

use rusqlite::{Connection, params};
use uuid::Uuid;

use super::{
    super::{FORMAT, SqliteStore, write::Failure},
    SUCCESSORS,
};
use crate::{
    clock::Timestamp,
    doc::{Document, LayerPolicy, history::rewrite::Rewrite, validate::ValidChange},
    id::{ChangeHash, DocId, ServerId},
    migrations::format_2::{
        documents::{self, Translator},
        foreign_kinds, records,
    },
    record::Tombstone,
    schema::Schema,
    store::{Store as _, StoredDocument, Transaction},
};

const _: () = assert!(FORMAT == 4, "this step needs its own copy of the code that writes format 4");

/// Number of documents between two commits, and between two lines in the log.
const BATCH_LEN: usize = 500;

pub(super) fn migrate(old: &Connection, path: &Path, schema: &Schema) -> Result<(), Failure> {
    let documents = tables::documents(old)?;
    let mut tombstones = tables::tombstones(old)?;
    for (doc, deleted_since) in &documents {
        let replacement = |since| Tombstone::replacement(*doc, since, ServerId(Uuid::nil()));
        if let Some(replacement) = deleted_since.and_then(replacement) {
            tombstones.entry(*doc).or_insert(replacement);
        }
    }
    let foreign = foreign_kinds(schema);
    let mut translator = Translator::new(&documents, &tombstones);
    let mut writer = Writer::create(path)?;
    let mut order: Vec<_> = documents.keys().copied().collect();
    order.sort_by_key(|doc| documents::receives_changes(doc.kind));
    for (done, doc) in order.iter().copied().enumerate() {
        if done.is_multiple_of(BATCH_LEN) {
            writer.commit()?;
            tracing::info!(done, total = order.len(), "migrating documents");
        }
        let history = tables::history(old, doc)?;
        let translated = match foreign.contains(&doc.kind) {
            true => history.rewrite(|_| Rewrite::default()),
            false => translator.translate(doc, &history),
        };
        let changes = translated.map_err(|error| format!("cannot convert {doc}: {error}"))?;
        let rewritten = changes.iter().map(|(old, new)| (*old, new.hash));
        writer.successors.extend(rewritten.filter(|(old, new)| old != new));
        let changes = changes.into_iter().map(|(_, change)| change);
        writer.add(doc, changes.chain(translator.take_derived(doc)).collect());
    }
    for (doc, changes) in translator.into_derived() {
        writer.add(doc, changes);
    }
    let since = |doc| documents.get(&doc).copied().flatten().unwrap_or_else(Timestamp::now);
    writer.batch.tombstones = tombstones.into_values().map(|one| (one, since(one.doc))).collect();
    for record in tables::records(old)? {
        let is_foreign = foreign.contains(&record.subject.kind);
        writer.batch.records.push(if is_foreign { record } else { records::translate(record) });
    }
    writer.finish(tables::run(old)?)
}

/// Writes the new database.
struct Writer {
    store: SqliteStore,
    batch: Transaction,
    successors: Vec<(ChangeHash, ChangeHash)>,
}

impl Writer {
    fn create(path: &Path) -> Result<Self, Failure> {
        let store = SqliteStore::open(path)?;
        store.connection.execute_batch(SUCCESSORS)?;
        Ok(Self { store, batch: Transaction::default(), successors: Vec::new() })
    }

    /// Adds a document. The replica computes its view when it starts.
    fn add(&mut self, doc: DocId, changes: Vec<ValidChange>) {
        let mut document = Document::new(LayerPolicy::default());
        let held = document.receive(changes).held;
        if held.is_empty() {
            return;
        }
        self.batch.changes.extend(held.iter().map(|change| (doc, change.into())));
        self.batch.documents.push(StoredDocument { doc, heads: Vec::new(), view: None, schema: 0 });
        self.batch.compactions.push((doc, document.compact()));
    }

    fn commit(&mut self) -> Result<(), Failure> {
        self.store.commit(&mem::take(&mut self.batch))?;
        let tx = self.store.connection.transaction()?;
        for (old, new) in self.successors.drain(..) {
            tx.prepare_cached("REPLACE INTO successors (old, new) VALUES (?1, ?2)")?
                .execute(params![old.0, new.0])?;
        }
        tx.commit()?;
        Ok(self.store.maintain()?)
    }

    /// Leaves everything in the database's main file.
    fn finish(mut self, run: i64) -> Result<(), Failure> {
        self.commit()?;
        self.store.connection.execute("UPDATE runs SET run = ?1", [run])?;
        Ok(self.store.checkpoint()?)
    }
}
