//! Rewrites chunks while the replica is idle. That only saves disk space, and would take a quarter
//! of the time of a burst of edits. Stores suspended documents too.
//!
//! An idle replica writes two chunks every three seconds. A layer that becomes cold gets its chunk
//! at once.

use std::time::Duration;

use super::{Batch, Core, Effects};
use crate::doc::Compaction;

/// Maximum number of documents in one step, during which edits must wait.
const MAX_DOCUMENTS: usize = 2;
/// Minimum time between two steps. So the chunks of a large burst take about a hundredth of a core.
const INTERVAL: Duration = Duration::from_secs(3);

impl Core {
    /// Does some of the work of an idle replica before a stop. That saves the next start from it.
    pub(crate) fn tidy_up(&mut self, now: Duration) {
        let mut batch = Batch::default();
        self.rewrite_chunks(&mut batch);
        self.store_suspended(&mut batch);
        self.commit(now, batch, &mut Effects::default());
        self.maintain();
    }

    /// Adds chunks to the batch of an idle replica, unless it has just done so.
    pub(super) fn rewrite_chunks_slowly(&mut self, now: Duration, batch: &mut Batch) {
        let has_work = !self.unchunked.is_empty() || !self.cache.suspended.is_empty();
        if now >= self.next_chunks && has_work {
            self.next_chunks = now + INTERVAL;
            self.rewrite_chunks(batch);
            self.store_suspended(batch);
        }
    }

    /// Adds the suspended documents to a batch, except those that it changes.
    pub(super) fn store_suspended(&mut self, batch: &mut Batch) {
        for (doc, base) in self.cache.suspended.take() {
            let is_changed =
                batch.entries.contains_key(&doc) || batch.compactions.contains_key(&doc);
            if !is_changed && !self.is_deleted(batch, doc) {
                batch.compact(doc, Compaction { chunks: Vec::new(), base: Some(base) });
            }
        }
    }

    /// Adds chunks to a batch that has no changes.
    fn rewrite_chunks(&mut self, batch: &mut Batch) {
        for _ in 0..MAX_DOCUMENTS {
            let Some(doc) = self.unchunked.pop_first() else { return };
            let Some(entry) = self.entry(batch, doc) else { continue };
            match self.cache.get_whole(&mut *self.store, doc, Some(&entry.heads)) {
                Ok(document) => batch.compact(doc, document.stop_keeping_history().compact()),
                Err(error) => self.outage.note(&error),
            }
        }
    }
}
