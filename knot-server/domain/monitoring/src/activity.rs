//! The activity log: who did what, when, from where and through which server.
//!
//! Each server writes its own entries, and copies those of all others. So every server answers
//! queries alone, and the entries of a lost server remain. The log is neither a document, which
//! would keep it forever, nor a record, which would keep it in memory.
//!
//! No response leaves before its entry is on disk. For a request that changes something, the commit
//! of the change contains a memo, from which the entry can be rebuilt. The log itself is then written
//! later, for many requests at once; see `request.rs`.

mod chain;
mod copy;
mod entry;
mod export;
mod hash;
pub mod notes;
mod repeats;
pub mod request;
mod retention;
mod store;
mod terms;
mod writer;

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use knot_api::{ActivityEntry, ActivityObject, ActivityOutcome};
use knot_core::{clock::Timestamp, id::ServerId};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

pub use copy::{LogQuery, LogReply, Peers};
pub use entry::Filter;
use store::Store;
pub use store::{Error, Page, Position};

use self::{notes::object, repeats::Repeats, writer::Writer};
use crate::stalls::Turns;

/// Name of the database in the data directory.
pub const DATABASE: &str = "activity.db";
/// A burst is over after this time without a large batch. Peers fetch one each second.
const BURST_GAP: Duration = Duration::from_millis(1_500);

/// The activity log of a server; clones share it.
#[derive(Clone)]
pub struct Log(Arc<Inner>);

struct Inner {
    /// This server, as its entries name it.
    server: ActivityObject,
    store: Mutex<Store>,
    turns: Turns,
    writer: Writer,
    repeats: Mutex<Repeats>,
    /// The chains whose faults have been reported.
    reported: Mutex<BTreeSet<i64>>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("server", &self.0.server.name).finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the log of a server, or creates it.
    ///
    /// # Errors
    /// The database cannot be read or written, or a newer version of knot has written it.
    pub fn open(path: &Path, server: ServerId, name: &str) -> Result<Self, Error> {
        let store = match Store::open(path, server) {
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "replacing the activity log by the copies on other servers");
                set_aside(path)?;
                Store::open(path, server)
            }
            opened => opened,
        }?;
        let server = object("server", server.to_string(), name);
        Ok(Self(Arc::new(Inner {
            server,
            store: store.into(),
            turns: Turns::default(),
            writer: Writer::default(),
            repeats: Mutex::default(),
            reported: Mutex::default(),
        })))
    }

    /// Copies the entries of other servers, deletes old ones and exports this server's own, until
    /// `stop` is cancelled. `syslog` is the address to export to.
    pub async fn run(self, peers: Arc<dyn Peers>, syslog: Option<String>, stop: CancellationToken) {
        let work = async {
            let export = async {
                if let Some(to) = &syslog {
                    export::run(&self, &*peers, to).await;
                }
            };
            tokio::join!(
                self.copy_from(&*peers),
                self.tidy_up(),
                self.index_bursts(),
                self.write_deferred(),
                retention::run(&self),
                export
            );
        };
        stop.run_until_cancelled(work).await;
        let rest = self.0.repeats.lock().take_all();
        self.write(rest).await;
        self.flush().await;
        self.index().await;
    }

    /// Adds an entry, with the current time. Refused requests that repeat are only counted at first.
    ///
    /// If the database fails or stalls, the entry goes to the server's log, since the request is done already. It
    /// also waits in memory until the database works again.
    pub async fn record(&self, entry: ActivityEntry) {
        let entry = self.as_own(entry);
        let entry = match entry.outcome {
            ActivityOutcome::Refused => self.0.repeats.lock().admit(entry, Instant::now()),
            _ => Some(entry),
        };
        if let Some(entry) = entry {
            // Boxed, or this large future would be part of every request's.
            Box::pin(self.write(vec![entry])).await;
        }
    }

    /// Returns an entry as that of one request to this server.
    fn as_own(&self, entry: ActivityEntry) -> ActivityEntry {
        ActivityEntry { server: self.0.server.clone(), count: 1, ..entry }
    }

    async fn tidy_up(&self) {
        let mut ticks = interval(repeats::WINDOW);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let due = self.0.repeats.lock().take_due(Instant::now());
            self.write(due).await;
        }
    }

    /// Indexes the entries of each burst once it is over, which saves the next query from it.
    async fn index_bursts(&self) {
        let mut waiting = 0;
        loop {
            sleep(BURST_GAP).await;
            let before = waiting;
            waiting = self.with_store(|store| store.unindexed()).await.unwrap_or_default();
            if waiting > 0 && waiting == before {
                self.index().await;
                waiting = 0;
            }
        }
    }

    /// Indexes all entries. Others can write between its steps.
    async fn index(&self) {
        loop {
            match self.with_store(Store::index_some).await {
                Ok(0) => return,
                Ok(_) => {}
                Err(error) => {
                    return tracing::warn!(%error, "cannot index the activity log; the next query tries again");
                }
            }
        }
    }

    /// Returns the newest entries that a filter selects, newest first, from `before` on.
    pub async fn newest(
        &self,
        filter: Filter,
        before: Option<Position>,
        limit: usize,
    ) -> Result<Page, Error> {
        self.flush().await;
        self.with_store(move |store| store.newest(&filter, before, limit)).await
    }

    /// Returns the entries that arrived after a cursor, as far as a filter selects them.
    pub async fn after(&self, filter: Filter, cursor: String, limit: usize) -> Result<Page, Error> {
        self.flush().await;
        self.with_store(move |store| store.after(&filter, &cursor, limit)).await
    }

    /// Runs `work` on a thread that may block.
    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Store) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let inner = Arc::clone(&self.0);
        let done = self.0.turns.run(move || work(&mut inner.store.lock())).await;
        done.unwrap_or(Err(Error::Interrupted))
    }
}

/// Renames a damaged database together with its write-ahead log.
fn set_aside(path: &Path) -> std::io::Result<()> {
    let now = Timestamp::now().0;
    for end in ["db-wal", "db"].into_iter().filter(|end| path.with_extension(end).exists()) {
        knot_core::file::rename(
            &path.with_extension(end),
            &path.with_extension(format!("damaged-{now}.{end}")),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
