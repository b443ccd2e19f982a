//! Queries of an index: ranges, their direction, and pages with cursors.

use std::{
    cmp::Ordering,
    fmt, iter,
    ops::{Bound, Deref, Range, RangeBounds},
    sync::Arc,
    vec,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Index, Sorted, compare};
use crate::{replica::Doc, schema::Entity};

/// The number of entries that [`Query::iter`] reads at a time.
const ITER_PAGE_LEN: usize = 128;

/// A position in an index. It stays valid if its document changes or is deleted, and in the same
/// index on another server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor<K> {
    /// The key of the last entry that was read.
    pub key: K,
    /// The id of that entry's document.
    pub id: Uuid,
}

/// The documents of consecutive entries of an index, as they were at one moment.
#[derive(Clone, Debug)]
pub struct Page<E, K> {
    /// The documents, in the order of the query.
    pub docs: Vec<Doc<E>>,
    /// The cursor for the next page; `None` if this page is the last one, or empty.
    pub next: Option<Cursor<K>>,
}

impl<E, K> Deref for Page<E, K> {
    type Target = [Doc<E>];

    fn deref(&self) -> &[Doc<E>] {
        &self.docs
    }
}

impl<E, K> IntoIterator for Page<E, K> {
    type Item = Doc<E>;
    type IntoIter = vec::IntoIter<Doc<E>>;

    fn into_iter(self) -> Self::IntoIter {
        self.docs.into_iter()
    }
}

/// Returns whether a key is before a range, in it, or after it.
type Place<K> = Arc<dyn Fn(&K) -> Ordering + Send + Sync>;

/// A selection of consecutive entries of an [`Index`]. It reads the index only when you ask for a
/// result, and again for each result.
#[must_use]
pub struct Query<E, K> {
    index: Index<E, K>,
    ranges: Vec<Place<K>>,
    reversed: bool,
    after: Option<Cursor<K>>,
    skip: usize,
}

impl<E: Entity, K: Ord + Clone + Send + Sync + 'static> Query<E, K> {
    pub(super) fn new(index: Index<E, K>) -> Self {
        Self { index, ranges: Vec::new(), reversed: false, after: None, skip: 0 }
    }

    /// Restricts the query to the keys in a range. A range that ends before it starts is empty.
    pub fn range(self, range: impl RangeBounds<K>) -> Self {
        let (start, end) = (range.start_bound().cloned(), range.end_bound().cloned());
        self.matching(move |key| {
            if !(start.as_ref(), Bound::Unbounded).contains(key) {
                Ordering::Less
            } else if !(Bound::Unbounded, end.as_ref()).contains(key) {
                Ordering::Greater
            } else {
                Ordering::Equal
            }
        })
    }

    /// Restricts the query to consecutive keys that a range cannot describe, such as all strings
    /// with a prefix.
    ///
    /// `place` returns `Less` for the keys before them, `Equal` for them, and `Greater` for the keys
    /// after them, as for [`slice::binary_search_by`].
    pub fn matching(mut self, place: impl Fn(&K) -> Ordering + Send + Sync + 'static) -> Self {
        self.ranges.push(Arc::new(place));
        self
    }

    /// Reverses the order.
    pub fn rev(mut self) -> Self {
        self.reversed = !self.reversed;
        self
    }

    /// Continues after a cursor, in the direction of the query. With `None`, starts at the beginning.
    ///
    /// Pages never skip or repeat an entry that exists throughout. If a document's key changes between
    /// two pages, the document can appear on both of them or on neither.
    pub fn after(mut self, cursor: impl Into<Option<Cursor<K>>>) -> Self {
        self.after = cursor.into();
        self
    }

    /// Leaves out this many entries at the beginning, or after the cursor, without visiting them.
    pub fn skip(mut self, entries: usize) -> Self {
        self.skip = entries;
        self
    }

    /// Returns the documents of the first `limit` entries.
    pub fn take(&self, limit: usize) -> Page<E, K> {
        let (docs, next) = self.page(limit, |(_, doc)| doc.clone());
        Page { docs, next }
    }

    /// Returns the document of the first entry.
    pub fn first(&self) -> Option<Doc<E>> {
        self.take(1).docs.pop()
    }

    /// Returns the number of entries, without visiting them.
    pub fn count(&self) -> usize {
        self.index.read(|sorted| self.ranks(sorted).len())
    }

    /// Returns all entries, each as its key and its document.
    ///
    /// The iterator reads page by page and holds no lock, so it can see later changes; see
    /// [`Query::after`].
    pub fn iter(&self) -> impl Iterator<Item = (K, Doc<E>)> + use<E, K> {
        let mut rest = Some(self.clone());
        let pages = iter::from_fn(move || {
            let query = rest.take()?;
            let (entries, next) = query.page(ITER_PAGE_LEN, Clone::clone);
            rest = next.map(|cursor| query.after(cursor).skip(0));
            Some(entries)
        });
        pages.flatten()
    }

    fn page<T>(
        &self,
        limit: usize,
        item: impl Fn(&(K, Doc<E>)) -> T,
    ) -> (Vec<T>, Option<Cursor<K>>) {
        self.index.read(|sorted| {
            let ranks = self.ranks(sorted);
            let mut items = Vec::with_capacity(ranks.len().min(limit));
            let has_more = ranks.len() > limit;
            let (mut entries, mut last) = (sorted.get(ranks), None);
            while items.len() < limit
                && let Some(entry) =
                    if self.reversed { entries.next_back() } else { entries.next() }
            {
                items.push(item(entry));
                last = Some(entry);
            }
            let cursor =
                |(key, doc): &(K, Doc<E>)| Cursor { key: key.clone(), id: doc.id().uuid() };
            (items, last.filter(|_| has_more).map(cursor))
        })
    }

    /// Returns the ranks of the selected entries.
    fn ranks(&self, sorted: &Sorted<(K, Doc<E>)>) -> Range<usize> {
        let (mut start, mut end) = (0, sorted.len());
        for place in &self.ranges {
            start = start.max(sorted.rank(|(key, _)| place(key).is_lt()));
            end = end.min(sorted.rank(|(key, _)| place(key).is_le()));
        }
        let cursor = self.after.as_ref();
        if self.reversed {
            if let Some(Cursor { key, id }) = cursor {
                end = end.min(sorted.rank(|entry| compare(entry, key, *id).is_lt()));
            }
            end = end.saturating_sub(self.skip);
        } else {
            if let Some(Cursor { key, id }) = cursor {
                start = start.max(sorted.rank(|entry| compare(entry, key, *id).is_le()));
            }
            start = start.saturating_add(self.skip);
        }
        start.min(end)..end
    }
}

impl<E, K: Clone> Clone for Query<E, K> {
    fn clone(&self) -> Self {
        let Self { index, ranges, reversed, after, skip } = self;
        let (index, ranges, after) = (index.clone(), ranges.clone(), after.clone());
        Self { index, ranges, reversed: *reversed, after, skip: *skip }
    }
}

impl<E: Entity, K> fmt::Debug for Query<E, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Query").field("index", &self.index).finish_non_exhaustive()
    }
}
