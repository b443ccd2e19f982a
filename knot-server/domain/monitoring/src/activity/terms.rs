//! The index of the log: a row for each term of each entry.
//!
//! Indexing costs more than storing, and each commit rewrites a page for every object that its entries
//! name. So large batches wait until they fill a step, their burst is over, or a query needs them. The table
//! `unindexed` lists them.
//! So a crash loses none of them from the index.

use rusqlite::{Connection, OptionalExtension as _, params_from_iter};

use super::entry::Body;

/// Batches with fewer entries are indexed at once.
const MIN_WAITING_ENTRIES: usize = 128;
/// Maximum number of entries that wait: those of one step, which takes a fraction of a second.
pub(super) const MAX_WAITING_ENTRIES: i64 = 12_000;
/// No further batch joins a step that has this many rows: those of some 12,000 entries, in 3 MB.
const ROWS_PER_STEP: usize = 98_304;
/// The number of rows that are inserted at a time. A statement costs as much as a row.
const ROWS_PER_STATEMENT: usize = 32;

/// A term, with the time, the chain and the number of its entry.
type Row = [i64; 4];

/// Adds new entries of a chain to the index, now or later. `first` is the number of the first one.
pub(super) fn add(
    tx: &Connection,
    (chain, first): (i64, i64),
    bodies: &[Body],
) -> rusqlite::Result<()> {
    if bodies.len() < MIN_WAITING_ENTRIES {
        let numbered = bodies.iter().zip(first..);
        let new = numbered.flat_map(|(body, number)| rows(body, chain, number));
        return insert(tx, &mut Vec::from_iter(new));
    }
    tx.execute_batch(
        "CREATE TABLE IF NOT EXISTS unindexed
         (chain INTEGER NOT NULL, first INTEGER NOT NULL, last INTEGER NOT NULL)",
    )?;
    let last = first + bodies.len() as i64 - 1;
    tx.prepare_cached("INSERT INTO unindexed VALUES (?1, ?2, ?3)")?
        .execute([chain, first, last])?;
    while waiting(tx)? > MAX_WAITING_ENTRIES {
        step(tx)?;
    }
    Ok(())
}

/// Returns the number of entries that wait.
pub(super) fn waiting(connection: &Connection) -> rusqlite::Result<i64> {
    if !connection.table_exists(None, "unindexed")? {
        return Ok(0);
    }
    let count = "SELECT coalesce(sum(last - first + 1), 0) FROM unindexed";
    connection.prepare_cached(count)?.query_row([], |row| row.get(0))
}

/// Indexes the batches that have waited longest. There must be some.
pub(super) fn step(tx: &Connection) -> rusqlite::Result<()> {
    let mut take = tx.prepare_cached(
        "DELETE FROM unindexed WHERE rowid = (SELECT min(rowid) FROM unindexed)
         RETURNING chain, first, last",
    )?;
    let mut select = tx.prepare_cached(
        "SELECT time, body, number FROM entries WHERE chain = ?1 AND number BETWEEN ?2 AND ?3",
    )?;
    let mut new = Vec::new();
    while new.len() < ROWS_PER_STEP
        && let Some((chain, first, last)) =
            take.query_row([], |row| <(i64, i64, i64)>::try_from(row)).optional()?
    {
        let mut entries = select.query([chain, first, last])?;
        while let Some(entry) = entries.next()? {
            new.extend(rows(&Body::read(entry)?, chain, entry.get(2)?));
        }
    }
    insert(tx, &mut new)
}

fn rows(body: &Body, chain: i64, number: i64) -> impl Iterator<Item = Row> + use<> {
    let time = body.time.0;
    body.terms().into_iter().map(move |term| [term, time, chain, number])
}

fn insert(tx: &Connection, rows: &mut [Row]) -> rusqlite::Result<()> {
    // In the order of the table, each of its pages is read and written once.
    rows.sort_unstable();
    let (groups, rest) = rows.as_chunks::<ROWS_PER_STATEMENT>();
    insert_groups(tx, groups)?;
    insert_groups(tx, rest.as_chunks::<1>().0)
}

/// Inserts rows with one statement for each group.
fn insert_groups<const N: usize>(tx: &Connection, groups: &[[Row; N]]) -> rusqlite::Result<()> {
    let rows = ["(?, ?, ?, ?)"; N].join(", ");
    let mut insert = tx.prepare_cached(&format!("INSERT OR IGNORE INTO terms VALUES {rows}"))?;
    for group in groups {
        insert.execute(params_from_iter(group.as_flattened()))?;
    }
    Ok(())
}
