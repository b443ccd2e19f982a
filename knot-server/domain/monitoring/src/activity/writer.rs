//! Writes this server's entries. All that are queued share one commit.

use std::{mem, sync::Arc, time::Duration};

use knot_api::ActivityEntry;
use knot_core::{clock::Timestamp, replica::Memo};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use super::{Log, entry::Body};
use crate::stalls::PATIENCE;

/// How long an entry that a memo keeps safe waits for others, unless a query needs it earlier.
const DELAY: Duration = Duration::from_secs(1);
/// The number of queued entries that are written without that delay.
const FULL_BATCH: usize = 1_024;
/// The number of queued entries from which each request waits for the commit.
const MAX_DEFERRED: usize = 4_096;
/// Maximum number of entries that wait in memory while the database fails or stalls.
const MAX_UNWRITTEN: usize = 10_000;

/// An entry, with the memo that must stay stored until the entry is.
type Queued = (Body, Option<Memo>);

#[derive(Default)]
pub(super) struct Writer {
    queue: Mutex<Queue>,
    /// Locked during a commit.
    progress: Arc<tokio::sync::Mutex<Progress>>,
    /// Notified when an entry is queued that nobody waits for.
    deferred: Notify,
    /// Notified when the queue has a full batch.
    filled: Notify,
}

#[derive(Default)]
struct Queue {
    entries: Vec<Queued>,
    /// The number of entries that have ever been queued.
    total: u64,
    /// Whether a request has given up on the running commit.
    is_stalled: bool,
}

#[derive(Default)]
struct Progress {
    /// The number of entries that commits have taken from the queue.
    taken: u64,
    /// Entries whose commit has failed, for the next attempt.
    unwritten: Vec<Queued>,
}

impl Log {
    /// Writes entries with the current time, and returns once they are on disk, or in the server's log.
    pub(super) async fn write(&self, entries: Vec<ActivityEntry>) {
        let now = Timestamp::now();
        for entry in &entries {
            self.queue(Body::new(now, entry), None);
        }
        if !self.flush_unless_stalled().await {
            for Body { text, .. } in entries.iter().map(|entry| Body::new(now, entry)) {
                tracing::error!(entry = text, "the activity log waits for its disk");
            }
        }
    }

    /// Queues an entry that its memo can rebuild. Waits only if the queue is full.
    pub(super) async fn defer(&self, body: Body, memo: Memo) {
        if self.queue(body, Some(memo)) >= MAX_DEFERRED {
            self.flush_unless_stalled().await;
        }
    }

    /// Queues an entry for the next commit. Returns the length of the queue.
    pub(super) fn queue(&self, body: Body, memo: Option<Memo>) -> usize {
        let mut queue = self.0.writer.queue.lock();
        if queue.is_stalled && queue.entries.len() >= MAX_UNWRITTEN {
            return queue.entries.len();
        }
        if queue.entries.is_empty() {
            self.0.writer.deferred.notify_one();
        }
        queue.entries.push((body, memo));
        queue.total += 1;
        if queue.entries.len() == FULL_BATCH {
            self.0.writer.filled.notify_one();
        }
        queue.entries.len()
    }

    /// Writes the entries that nobody waits for, until the future is dropped.
    pub(super) async fn write_deferred(&self) {
        loop {
            self.0.writer.deferred.notified().await;
            timeout(DELAY, self.0.writer.filled.notified()).await.ok();
            self.flush().await;
        }
    }

    /// Like [`Log::flush`], but returns `false` if the disk has stalled, so that reads and sessions continue.
    pub(super) async fn flush_unless_stalled(&self) -> bool {
        if self.0.writer.queue.lock().is_stalled {
            return false;
        }
        let is_flushed = timeout(PATIENCE, self.flush()).await.is_ok();
        if !is_flushed {
            self.0.writer.queue.lock().is_stalled = true;
        }
        is_flushed
    }

    /// Returns once all entries that are queued now are on disk, or their commit has failed.
    pub(super) async fn flush(&self) {
        let wanted = self.0.writer.queue.lock().total;
        let mut progress = Arc::clone(&self.0.writer.progress).lock_owned().await;
        if progress.taken >= wanted && progress.unwritten.is_empty() {
            return;
        }
        let inner = Arc::clone(&self.0);
        let commit = move || {
            let mut store = inner.store.lock();
            let mut entries = mem::take(&mut progress.unwritten);
            let logged = entries.len();
            let mut queue = inner.writer.queue.lock();
            entries.append(&mut mem::take(&mut queue.entries));
            progress.taken = queue.total;
            drop(queue);
            let (bodies, memos): (Vec<_>, Vec<_>) = entries.into_iter().unzip();
            if let Err(error) = store.append(&bodies) {
                for Body { text, .. } in bodies.iter().skip(logged) {
                    tracing::error!(%error, entry = text, "cannot write to the activity log");
                }
                progress.unwritten = bodies.into_iter().zip(memos).take(MAX_UNWRITTEN).collect();
            }
            inner.writer.queue.lock().is_stalled = false;
        };
        if tokio::task::spawn_blocking(commit).await.is_err() {
            tracing::error!("writing to the activity log was interrupted");
        }
    }
}
