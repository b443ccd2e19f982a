//! Reads rows. Damaged rows are logged and left out.

use std::collections::BTreeMap;

use bytes::Bytes;
use rusqlite::{Connection, OptionalExtension as _, Row, params};
use serde::de::DeserializeOwned;

use super::{checksum, write::key};
use crate::{
    doc::{Stored, StoredChange},
    id::DocId,
    wire,
};

/// Returns the documents that had been written last when the tail was last merged.
pub(super) fn recent(connection: &Connection) -> Result<Vec<DocId>, rusqlite::Error> {
    Ok(bodies::<Vec<DocId>>(connection, "recent")?.pop().unwrap_or_default())
}

/// Returns the decoded bodies of a table. Damaged rows are logged and left out.
pub(super) fn bodies<T: DeserializeOwned>(
    connection: &Connection,
    table: &'static str,
) -> Result<Vec<T>, rusqlite::Error> {
    let mut query = connection.prepare(&format!("SELECT body, sum FROM {table}"))?;
    let mut rows = query.query([])?;
    let mut bodies = Vec::new();
    while let Some(row) = rows.next()? {
        bodies.extend(body(row, table)?);
    }
    Ok(bodies)
}

/// Decodes a row that begins with a body and its checksum. Returns `None` if it is damaged.
pub(super) fn body<T: DeserializeOwned>(
    row: &Row<'_>,
    table: &str,
) -> Result<Option<T>, rusqlite::Error> {
    let (body, sum): (Vec<u8>, Vec<u8>) = (row.get(0)?, row.get(1)?);
    let decoded = wire::decode(&body).ok().filter(|_| sum == checksum::of_body(&body));
    if decoded.is_none() {
        tracing::error!(table, "damaged row, which is skipped");
    }
    Ok(decoded)
}

pub(super) fn has_tombstone(connection: &Connection, doc: DocId) -> Result<bool, rusqlite::Error> {
    connection
        .prepare_cached("SELECT 1 FROM tombstones WHERE kind = ?1 AND uuid = ?2")?
        .exists(params![doc.kind.as_str(), doc.uuid.as_bytes()])
}

/// Returns a document's changes from the tables that are indexed by document.
pub(super) fn stored(
    connection: &Connection,
    doc: DocId,
    all_layers: bool,
) -> Result<Stored, rusqlite::Error> {
    let mut stored = Stored::default();
    let Some(key) = key(connection, &doc)? else { return Ok(stored) };
    let base = base(connection, doc, key)?;
    stored.first = base.as_ref().map_or(0, |(first, _)| *first);
    let base = base.filter(|_| !all_layers);
    let first = base.as_ref().map_or(0, |(first, _)| *first);
    stored.base = base.map(|(_, bytes)| bytes);
    (stored.chunks, stored.damaged) = chunks(connection, doc, key, first)?;
    let mut query = connection.prepare_cached(
        "SELECT number, layer, bytes, sum FROM changes WHERE document = ?1 AND layer >= ?2
         ORDER BY number",
    )?;
    let rows = query.query_map(params![key, first], |row| {
        let bytes = Bytes::from(row.get::<_, Vec<u8>>(2)?);
        let mut change = StoredChange { number: row.get(0)?, layer: row.get(1)?, bytes };
        if row.get::<_, Vec<u8>>(3)? != checksum::of_change(doc, &change) {
            // An empty change is invalid, but keeps its number in use.
            change.bytes.clear();
        }
        Ok(change)
    })?;
    stored.changes = rows.collect::<Result<_, _>>()?;
    Ok(stored)
}

/// Returns whether a change outside the tail has this row number or a higher one.
pub(super) fn has_changes_from(
    connection: &Connection,
    doc: DocId,
    number: u32,
) -> Result<bool, rusqlite::Error> {
    let Some(key) = key(connection, &doc)? else { return Ok(false) };
    connection
        .prepare_cached("SELECT 1 FROM changes WHERE document = ?1 AND number >= ?2")?
        .exists(params![key, number])
}

pub(super) fn base_of(
    connection: &Connection,
    doc: DocId,
) -> Result<Option<Bytes>, rusqlite::Error> {
    let Some(key) = key(connection, &doc)? else { return Ok(None) };
    Ok(base(connection, doc, key)?.map(|(_, bytes)| bytes))
}

/// Returns the summary of the cold layers. If it is missing or damaged, all layers must be read.
fn base(
    connection: &Connection,
    doc: DocId,
    key: i64,
) -> Result<Option<(u32, Bytes)>, rusqlite::Error> {
    let row = connection
        .prepare_cached("SELECT first, bytes, sum FROM bases WHERE document = ?1")?
        .query_row([key], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))
        .optional()?;
    let intact = row.filter(|(first, bytes, stored): &(u32, Vec<u8>, Vec<u8>)| {
        *stored == checksum::of_base(doc, *first, bytes)
    });
    Ok(intact.map(|(first, bytes, _)| (first, bytes.into())))
}

/// Returns the chunks of the layers from `first` on, and whether any chunk is damaged.
fn chunks(
    connection: &Connection,
    doc: DocId,
    key: i64,
    first: u32,
) -> Result<(BTreeMap<u32, Bytes>, bool), rusqlite::Error> {
    let mut query = connection.prepare_cached(
        "SELECT layer, bytes, sum FROM chunks WHERE document = ?1 AND layer >= ?2",
    )?;
    let mut rows = query.query(params![key, first])?;
    let (mut chunks, mut damaged) = (BTreeMap::new(), false);
    while let Some(row) = rows.next()? {
        let (bytes, stored): (Vec<u8>, Vec<u8>) = (row.get(1)?, row.get(2)?);
        if stored == checksum::of_chunk(doc, row.get(0)?, &bytes) {
            chunks.insert(row.get(0)?, bytes.into());
        } else {
            damaged = true;
        }
    }
    Ok((chunks, damaged))
}
