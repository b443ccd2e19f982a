//! The table of memos. It is created with the first one, so most databases do not have it.

use std::mem;

use rusqlite::{Connection, params};

use super::portable::has_table;
use crate::store::MemoRow;

/// The changes of the table that wait for the next write.
#[derive(Debug, Default)]
pub(super) struct Memos {
    exists: bool,
    /// The rows before this number have been deleted.
    deleted_before: u64,
    new: Vec<MemoRow>,
    keep_from: u64,
}

impl Memos {
    pub(super) fn read(
        &mut self,
        connection: &Connection,
    ) -> Result<Vec<MemoRow>, rusqlite::Error> {
        self.exists = has_table(connection, "memos")?;
        if !self.exists {
            return Ok(Vec::new());
        }
        let mut query = connection.prepare("SELECT number, body FROM memos ORDER BY number")?;
        let rows =
            query.query_map([], |row| Ok((row.get::<_, i64>(0)?.unsigned_abs(), row.get(1)?)));
        rows?.collect()
    }

    pub(super) fn stage(&mut self, new: Vec<MemoRow>, keep_from: u64) {
        (self.new, self.keep_from) = (new, keep_from);
    }

    /// Returns whether there are rows to delete.
    pub(super) fn is_due(&self) -> bool {
        self.exists && self.keep_from > self.deleted_before
    }

    /// Writes what is staged. Returns the state that applies once the transaction is committed.
    pub(super) fn write(&mut self, tx: &Connection) -> Result<Self, rusqlite::Error> {
        let new = mem::take(&mut self.new);
        if self.is_due() {
            let mut delete = tx.prepare_cached("DELETE FROM memos WHERE number < ?1")?;
            delete.execute([self.keep_from.cast_signed()])?;
        }
        if !self.exists && !new.is_empty() {
            tx.execute_batch(
                "CREATE TABLE IF NOT EXISTS memos (number INTEGER PRIMARY KEY, body BLOB NOT NULL)",
            )?;
        }
        for (number, body) in &new {
            tx.prepare_cached("INSERT OR REPLACE INTO memos (number, body) VALUES (?1, ?2)")?
                .execute(params![number.cast_signed(), body])?;
        }
        let (exists, keep_from) = (self.exists || !new.is_empty(), self.keep_from);
        Ok(Self { exists, deleted_before: keep_from, new: Vec::new(), keep_from })
    }
}
