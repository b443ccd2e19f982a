//! Turns a transaction into writes of rows.

use knot_core::{
    doc::Compaction,
    id::DocId,
    store::{StoredDocument, Transaction},
    wire,
};
use serde::Serialize;

use super::{Key, Part, Row, Table, Write};

/// Returns the writes of the commit with the given number, in the order in which they apply.
pub(crate) fn transaction(
    transaction: &Transaction,
    commit: u64,
) -> Result<Vec<Write>, wire::Error> {
    let Transaction { changes, documents, compactions, tombstones, records, purges } = transaction;
    let mut writes = Vec::with_capacity(changes.len() + documents.len() + records.len());
    for (doc, change) in changes {
        writes.push(put(Part::Change(change.number).of(*doc), &(change.layer, &change.bytes))?);
    }
    for StoredDocument { doc, heads, view, schema } in documents {
        writes.push(put(Part::View.of(*doc), &(commit, heads, view, schema))?);
    }
    for (doc, compaction) in compactions {
        compact(&mut writes, *doc, compaction)?;
    }
    for (tombstone, since) in tombstones {
        writes.push(put(Part::Tombstone.of(tombstone.doc), &(commit, tombstone))?);
        writes.push(Write::PutIfAbsent(Row::encode(Part::Deleted.of(tombstone.doc), since)?));
    }
    for record in records {
        writes.push(put(Part::Record(record.server).of(record.subject), record)?);
    }
    for doc in purges {
        writes.extend([Part::View, Part::Deleted].map(|part| Write::Delete(part.of(*doc))));
        writes.push(Write::DeleteHistory(doc.to_string()));
    }
    Ok(writes)
}

/// Returns the writes that begin a run.
pub(crate) fn run(run: u64) -> Result<Vec<Write>, wire::Error> {
    Ok(vec![put(Key::run(), &run)?])
}

/// Returns writes that change nothing, but fail unless each table has free space.
pub(crate) fn probe() -> Vec<Write> {
    let put_and_delete = |table| {
        let key = Key::own(table, "probe");
        [Write::Put(Row { key: key.clone(), value: vec![0; 64 << 10].into() }), Write::Delete(key)]
    };
    [Table::Start, Table::History].into_iter().flat_map(put_and_delete).collect()
}

fn compact(
    writes: &mut Vec<Write>,
    doc: DocId,
    compaction: &Compaction,
) -> Result<(), wire::Error> {
    for chunk in &compaction.chunks {
        writes.push(put(Part::Chunk(chunk.layer).of(doc), &chunk.bytes)?);
        let replaced = chunk.replaces.iter().map(|number| Part::Change(*number).of(doc));
        writes.extend(replaced.map(Write::Delete));
    }
    if let Some(base) = &compaction.base {
        writes.push(put(Part::Base.of(doc), base)?);
    }
    Ok(())
}

fn put(key: Key, body: &impl Serialize) -> Result<Write, wire::Error> {
    Row::encode(key, body).map(Write::Put)
}
