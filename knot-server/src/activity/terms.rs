//! The index of the log: a row for each term of each entry.
//!
//! A commit rewrites a page of the index for each object that its entries name. So the rows of large
//! batches wait in memory, until there are many or a query needs them. The table `unindexed` says
//! which entries they belong to, so that a start can restore them.

use rusqlite::{Connection, params_from_iter};

use super::entry::Body;

/// The rows of batches with fewer entries are written at once.
const MIN_WAITING_ENTRIES: usize = 128;
/// Maximum number of rows that wait: those of some 12,000 entries, in 3 MB.
const MAX_WAITING_ROWS: usize = 98_304;
/// The number of rows that are inserted at a time. A statement costs as much as a row.
const ROWS_PER_STATEMENT: usize = 32;

/// A term, with the time, the chain and the number of its entry.
type Row = [i64; 4];

/// The rows that wait.
#[derive(Default)]
pub(super) struct Backlog(Vec<Row>);

/// What becomes of a [`Backlog`] once a transaction is committed.
#[must_use]
pub(super) enum Outcome {
    Grown(Vec<Row>),
    Written,
}

impl Backlog {
    /// Reads the rows that waited when the last run ended.
    pub(super) fn read(connection: &Connection) -> rusqlite::Result<Self> {
        let mut backlog = Self::default();
        if connection.table_exists(None, "unindexed")? {
            let mut select = connection.prepare(
                "SELECT e.time, e.body, e.chain, e.number
                 FROM unindexed u CROSS JOIN entries e ON e.chain = u.chain AND e.number >= u.first
                   AND e.number <= u.last",
            )?;
            let mut entries = select.query([])?;
            while let Some(entry) = entries.next()? {
                backlog.0.extend(rows(&Body::read(entry)?, entry.get(2)?, entry.get(3)?));
            }
        }
        Ok(backlog)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds new entries of a chain to the index, now or later. `first` is the number of the first one.
    pub(super) fn add(
        &mut self,
        tx: &Connection,
        (chain, first): (i64, i64),
        bodies: &[Body],
    ) -> rusqlite::Result<Outcome> {
        let numbered = bodies.iter().zip(first..);
        let mut new = Vec::from_iter(numbered.flat_map(|(body, number)| rows(body, chain, number)));
        if bodies.len() < MIN_WAITING_ENTRIES {
            return insert(tx, &mut new).map(|()| Outcome::Grown(Vec::new()));
        }
        if self.0.len() + new.len() > MAX_WAITING_ROWS {
            let written = self.write(tx)?;
            return insert(tx, &mut new).map(|()| written);
        }
        tx.execute_batch(
            "CREATE TABLE IF NOT EXISTS unindexed
             (chain INTEGER NOT NULL, first INTEGER NOT NULL, last INTEGER NOT NULL)",
        )?;
        let last = first + bodies.len() as i64 - 1;
        tx.prepare_cached("INSERT INTO unindexed VALUES (?1, ?2, ?3)")?
            .execute([chain, first, last])?;
        Ok(Outcome::Grown(new))
    }

    /// Writes all rows that wait.
    pub(super) fn write(&mut self, tx: &Connection) -> rusqlite::Result<Outcome> {
        if !self.is_empty() {
            insert(tx, &mut self.0)?;
            tx.execute("DELETE FROM unindexed", [])?;
        }
        Ok(Outcome::Written)
    }

    pub(super) fn committed(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Grown(new) => self.0.extend(new),
            Outcome::Written => self.0 = Vec::new(),
        }
    }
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
