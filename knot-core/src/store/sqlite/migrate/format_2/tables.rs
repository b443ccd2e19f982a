//! Reads the tables of format 2. Damaged rows are logged and left out, as that release did.

use std::collections::BTreeMap;

use rusqlite::{Connection, Error, params};
use serde::Deserialize;

use crate::{
    clock::Timestamp,
    doc::{Stored, StoredChange, history::History},
    id::{Author, DocId},
    migrations::format_2::Documents,
    record::{Record, Tombstone},
    store::sqlite::{checksum, doc_id, read::bodies},
};

/// All documents with changes. Deleted ones have the time when the server learned of the deletion.
#[derive(Deserialize)]
struct Grave {
    doc: DocId,
    by: Author,
    at: Timestamp,
}

pub(super) fn documents(connection: &Connection) -> Result<Documents, Error> {
    let mut query = connection.prepare(
        "SELECT kind, uuid, dead FROM documents UNION SELECT kind, uuid, NULL FROM tail",
    )?;
    let (mut rows, mut documents) = (query.query([])?, Documents::new());
    while let Some(row) = rows.next()? {
        let Some(doc) = doc_id(row.get(0)?, row.get(1)?) else { continue };
        let since = documents.entry(doc).or_default();
        *since = since.or(row.get::<_, Option<i64>>(2)?.map(Timestamp));
    }
    Ok(documents)
}

pub(super) fn history(connection: &Connection, doc: DocId) -> Result<History, Error> {
    let id = params![doc.kind.as_str(), doc.uuid.as_bytes()];
    let mut changes = connection.prepare_cached(
        "SELECT number, layer, bytes FROM changes JOIN documents ON document = key
         WHERE kind = ?1 AND uuid = ?2
         UNION ALL SELECT number, layer, bytes FROM tail WHERE kind = ?1 AND uuid = ?2
         ORDER BY number",
    )?;
    let changes = changes.query_map(id, |row| {
        let bytes = row.get::<_, Vec<u8>>(2)?.into();
        Ok(StoredChange { number: row.get(0)?, layer: row.get(1)?, bytes })
    })?;
    let mut stored = Stored { changes: changes.collect::<Result<_, _>>()?, ..Stored::default() };
    let mut chunks = connection.prepare_cached(
        "SELECT layer, bytes, chunks.sum FROM chunks JOIN documents ON document = key
         WHERE kind = ?1 AND uuid = ?2",
    )?;
    let mut chunks = chunks.query(id)?;
    while let Some(row) = chunks.next()? {
        let bytes: Vec<u8> = row.get(1)?;
        if row.get::<_, Vec<u8>>(2)? == checksum::of_body(&bytes) {
            stored.chunks.insert(row.get(0)?, bytes.into());
        } else {
            stored.damaged = true;
        }
    }
    let history = History::read(&stored);
    if history.is_damaged() {
        tracing::error!(%doc, "damaged changes, which are skipped: peers may still have them");
    }
    Ok(history)
}

pub(super) fn tombstones(connection: &Connection) -> Result<BTreeMap<DocId, Tombstone>, Error> {
    let tombstone =
        |Grave { doc, by, at }| (doc, Tombstone { doc, deleted_by: by, deleted_at: at });
    Ok(bodies(connection, "graves")?.into_iter().map(tombstone).collect())
}

pub(super) fn records(connection: &Connection) -> Result<Vec<Record>, Error> {
    bodies(connection, "records")
}

/// Returns the number of the last run.
pub(super) fn run(connection: &Connection) -> Result<i64, Error> {
    connection.query_row("SELECT run FROM runs", [], |row| row.get(0))
}
