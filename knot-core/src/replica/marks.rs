//! The documents that have changed since an index was last brought up to date.
//!
//! Until then, the index keeps their earlier states in memory. So an index that is far behind drops
//! its entries, and its next query rebuilds it.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use foldhash::HashSet;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::id::{DocId, Kind};

/// Among `n` documents, an index is far behind with more than `n / REBUILD_FACTOR` marks. So a rebuild
/// reads at most this many documents for each change, unless the limit is [`MAX_MARKS`].
const REBUILD_FACTOR: usize = 4;
/// The lowest and the highest limit.
const MIN_MARKS: usize = 1_024;
const MAX_MARKS: usize = 16_384;

/// Drops the entries of an index.
type Release = Box<dyn Fn() + Send + Sync>;

/// The changed documents of one index.
pub(super) struct Marks {
    kind: Kind,
    /// The marked documents, and their limit. `None` stands for all documents.
    changed: Mutex<Option<(HashSet<Uuid>, usize)>>,
    release: Release,
}

impl fmt::Debug for Marks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Marks").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl Marks {
    /// Returns the marked documents, or `None` for all of them, and clears the marks. A rebuild
    /// would read at most `documents`.
    pub(super) fn take(&self, documents: usize) -> Option<HashSet<Uuid>> {
        let limit = (documents / REBUILD_FACTOR).clamp(MIN_MARKS, MAX_MARKS);
        self.changed.lock().replace((HashSet::default(), limit)).map(|(marked, _)| marked)
    }

    fn add(&self, documents: impl Iterator<Item = DocId>) {
        let mut changed = self.changed.lock();
        let Some((marked, limit)) = &mut *changed else { return };
        marked.extend(documents.filter(|doc| doc.kind == self.kind).map(|doc| doc.uuid));
        if marked.len() > *limit {
            *changed = None;
        }
    }
}

/// The marks of all indexes of a replica.
#[derive(Debug, Default)]
pub(super) struct AllMarks(Mutex<Vec<Weak<Marks>>>);

impl AllMarks {
    /// Returns the marks for a new index.
    pub(super) fn register(&self, kind: Kind, release: Release) -> Arc<Marks> {
        let marks = Arc::new(Marks { kind, changed: Mutex::new(None), release });
        let mut all = self.0.lock();
        all.retain(|marks| marks.strong_count() > 0);
        all.push(Arc::downgrade(&marks));
        marks
    }

    /// Marks documents in all indexes. Call it before readers can see the change: a watch learns of
    /// it later than they do, so an index that relied on one could lack what a reader has seen.
    pub(super) fn add(&self, documents: &(impl Iterator<Item = DocId> + Clone)) {
        for marks in self.0.lock().iter().filter_map(Weak::upgrade) {
            marks.add(documents.clone());
        }
    }

    /// Drops the entries of the indexes that are far behind. That takes time, so do not call it while
    /// readers wait.
    pub(super) fn release(&self) {
        let all: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        for marks in all.iter().filter(|marks| marks.changed.lock().is_none()) {
            (marks.release)();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_nobody_queries_holds_a_bounded_number_of_marks() {
        let (all, kind) = (AllMarks::default(), Kind::new("task"));
        let marks = all.register(kind, Box::new(|| ()));
        let documents =
            |kind, count| (0..count as u128).map(move |n| DocId { kind, uuid: Uuid::from_u128(n) });
        for (size, limit) in [(0, MIN_MARKS), (10_000, 2_500), (usize::MAX, MAX_MARKS)] {
            marks.take(size);
            all.add(&documents(kind, limit));
            all.add(&documents(Kind::new("other"), limit + 1));
            assert_eq!(marks.take(size).map(|marked| marked.len()), Some(limit));
            all.add(&documents(kind, limit + 1));
            assert_eq!(marks.take(size), None);
        }
    }
}
