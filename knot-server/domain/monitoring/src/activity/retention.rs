//! Deletes old entries. Refused requests may only use a part of the space, so that a flood of them
//! displaces nothing else.

use std::time::Duration;

use knot_core::clock::Timestamp;
use rusqlite::{OptionalExtension as _, params};
use tokio::time::{MissedTickBehavior, interval};

use super::{
    Log,
    chain::Head,
    entry::{ALL, Body, REFUSED},
    store::{Error, Store},
};

/// How long entries are kept, as PCI DSS requires.
const RETENTION: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Maximum size of the log, in bytes. The oldest entries are then deleted earlier.
const MAX_SIZE: i64 = 20 << 30;
/// Maximum number of entries about refused requests: about a tenth of [`MAX_SIZE`].
const MAX_REFUSED: i64 = 4_000_000;
/// How often to delete entries.
const INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The time that each run deletes at most, so that a clock that jumps ahead deletes little.
const MAX_SPAN: Duration = Duration::from_secs(2 * 60 * 60);
/// Maximum number of entries to delete in one transaction, during which no entry can be written.
const MAX_DELETED: i64 = 1_000;

/// Deletes old entries from time to time, until the future is dropped.
pub(super) async fn run(log: &Log) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Err(error) = delete_old(log).await {
            tracing::warn!(%error, "cannot delete old entries of the activity log");
        }
    }
}

async fn delete_old(log: &Log) -> Result<(), Error> {
    let oldest = log.with_store(|store| store.oldest()).await?;
    let until = expired(oldest, Timestamp::now());
    while log.with_store(move |store| store.delete(ALL, until, MAX_DELETED)).await? == MAX_DELETED {
    }
    let mut excess = log.with_store(|store| Ok(store.count(REFUSED)? - MAX_REFUSED)).await?;
    while excess > 0 {
        let count = excess.min(MAX_DELETED);
        log.with_store(move |store| store.delete(REFUSED, Timestamp(i64::MAX), count)).await?;
        excess -= count;
    }
    while log.with_store(|store| store.size()).await? > MAX_SIZE {
        let delete = |store: &mut Store| store.delete(ALL, Timestamp(i64::MAX), MAX_DELETED);
        if log.with_store(delete).await? == 0 {
            break;
        }
    }
    Ok(())
}

/// Returns the time before which entries are deleted now.
fn expired(oldest: Timestamp, now: Timestamp) -> Timestamp {
    now.minus(RETENTION).min(oldest.plus(MAX_SPAN))
}

impl Store {
    fn oldest(&self) -> Result<Timestamp, Error> {
        let select = "SELECT time FROM terms WHERE term = ?1 ORDER BY time LIMIT 1";
        let oldest = self.connection.query_row(select, [ALL], |row| row.get(0)).optional()?;
        Ok(Timestamp(oldest.unwrap_or(i64::MAX)))
    }

    fn count(&self, term: i64) -> Result<i64, Error> {
        let select = "SELECT count(*) FROM terms WHERE term = ?1";
        Ok(self.connection.query_row(select, [term], |row| row.get(0))?)
    }

    /// Returns the size of the entries, in bytes. The file may be larger, because SQLite reuses the
    /// space of deleted ones.
    fn size(&self) -> Result<i64, Error> {
        let value =
            |name| self.connection.pragma_query_value(None, name, |row| row.get::<_, i64>(0));
        Ok((value("page_count")? - value("freelist_count")?) * value("page_size")?)
    }

    /// Deletes the oldest entries with a term from before a time, at most `limit`. Returns how many.
    pub(super) fn delete(
        &mut self,
        term: i64,
        before: Timestamp,
        limit: i64,
    ) -> Result<i64, Error> {
        self.index()?;
        let tx = self.connection.transaction()?;
        let mut count = 0;
        {
            let mut select = tx.prepare_cached(
                "SELECT e.time, e.body, e.chain, e.number, e.previous FROM terms t
                 JOIN entries e ON e.chain = t.chain AND e.number = t.number
                 WHERE t.term = ?1 AND t.time < ?2 ORDER BY t.time LIMIT ?3",
            )?;
            let old = select.query_map([term, before.0, limit], |row| {
                Ok((Body::read(row)?, row.get(2)?, row.get(3)?, row.get(4)?))
            })?;
            let old = old.collect::<Result<Vec<(_, i64, i64, _)>, _>>()?;
            let mut unindex = tx.prepare_cached(
                "DELETE FROM terms WHERE term = ?1 AND time = ?2 AND chain = ?3 AND number = ?4",
            )?;
            let mut delete =
                tx.prepare_cached("DELETE FROM entries WHERE chain = ?1 AND number = ?2")?;
            let mut note = tx.prepare_cached(
                "UPDATE chains SET deleted = ?2, hash = ?3 WHERE chain = ?1 AND deleted < ?2",
            )?;
            for (body, chain, number, previous) in old {
                for term in body.terms() {
                    unindex.execute([term, body.time.0, chain, number])?;
                }
                delete.execute([chain, number])?;
                let head = Head { number: number - 1, hash: previous }.next(body.time, &body.text);
                note.execute(params![chain, number, head.hash])?;
                count += 1;
            }
        }
        tx.commit()?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_jumps_ahead_deletes_little() {
        let now = Timestamp(1_800_000_000_000);
        let (recent, old) = (now.minus(Duration::from_secs(60)), now.minus(RETENTION * 2));
        assert!(expired(recent, now) < recent);
        assert_eq!(expired(old, now), old.plus(MAX_SPAN));
        assert_eq!(expired(recent, now.plus(RETENTION * 5)), recent.plus(MAX_SPAN));
    }
}
