//! The documents that have changed since an index was last brought up to date.

use std::{
    collections::HashSet,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::id::{DocId, Kind};

/// The maximum number of marks for one index. With more, its next query rebuilds it.
const MAX_MARKS: usize = 16_384;

/// The changed documents of one index.
#[derive(Debug)]
pub(super) struct Marks {
    kind: Kind,
    /// `None` stands for all documents.
    changed: Mutex<Option<HashSet<Uuid>>>,
}

impl Marks {
    /// Returns the marked documents, or `None` for all of them, and clears the marks.
    pub(super) fn take(&self) -> Option<HashSet<Uuid>> {
        self.changed.lock().replace(HashSet::new())
    }

    fn add(&self, documents: impl Iterator<Item = DocId>) {
        let mut changed = self.changed.lock();
        let Some(marked) = &mut *changed else { return };
        marked.extend(documents.filter(|doc| doc.kind == self.kind).map(|doc| doc.uuid));
        if marked.len() > MAX_MARKS {
            *changed = None;
        }
    }
}

/// The marks of all indexes of a replica.
#[derive(Debug, Default)]
pub(super) struct AllMarks(Mutex<Vec<Weak<Marks>>>);

impl AllMarks {
    /// Returns the marks for a new index.
    pub(super) fn register(&self, kind: Kind) -> Arc<Marks> {
        let marks = Arc::new(Marks { kind, changed: Mutex::new(None) });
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_nobody_queries_holds_a_bounded_number_of_marks() {
        let (all, kind) = (AllMarks::default(), Kind::new("task"));
        let marks = all.register(kind);
        let documents =
            |kind, count| (0..count as u128).map(move |n| DocId { kind, uuid: Uuid::from_u128(n) });
        assert_eq!(marks.take(), None);
        all.add(&documents(kind, MAX_MARKS));
        all.add(&documents(Kind::new("other"), MAX_MARKS + 1));
        assert_eq!(marks.take().map(|marked| marked.len()), Some(MAX_MARKS));
        all.add(&documents(kind, MAX_MARKS + 1));
        assert_eq!(marks.take(), None);
    }
}
