//! Indexes: the documents of one type, sorted by keys that a closure derives from each of them.
//!
//! A commit only marks the documents that it changed. Each query first brings its index up to date,
//! so it shows the caller's own writes, and the closure never runs on the replica's thread.

mod query;
mod sorted;

use std::{cmp::Ordering, fmt, ops::RangeBounds, sync::Arc};

use foldhash::HashMap;
use parking_lot::Mutex;
pub use query::{Cursor, Page, Query};
use sorted::Sorted;
use uuid::Uuid;

use super::{Doc, Replica, Shown, ids, index::Entry, keys as natural_keys, marks::Marks};
use crate::{
    id::{DocId, Id},
    schema::Entity,
};

/// The live documents of type `E`, sorted by keys of type `K`. Create one with [`Replica::index`].
///
/// A document has one entry for each of its keys. Ids order the entries with equal keys, so no index
/// is unique. An index is local and in memory; it is never stored or sent. Clones share it.
///
/// A query shows everything that [`Replica::get`] could show before it. That includes the caller's
/// own writes, and the changes that [`Replica::wait_for`] waited for.
pub struct Index<E, K>(Arc<Shared<E, K>>);

type Keys<E, K> = Box<dyn Fn(&Doc<E>) -> Vec<K> + Send + Sync>;

struct Shared<E, K> {
    shown: Arc<Shown>,
    keys: Keys<E, K>,
    marks: Arc<Marks>,
    /// Whether to leave out documents that a later one with their natural key supersedes.
    only_latest: bool,
    /// `None` before the first query, while the index is far behind, and after `keys` has panicked.
    entries: Arc<Mutex<Option<Entries<E, K>>>>,
}

struct Entries<E, K> {
    /// Sorted by key, then by id.
    sorted: Sorted<(K, Doc<E>)>,
    /// The keys of each document that has any.
    keys: HashMap<Uuid, Box<[K]>>,
}

impl Replica {
    /// Returns an index of the documents of a type. It is built by its first query.
    ///
    /// `keys` returns any number of keys for a document: an array, an `Option` or a `Vec`. They must
    /// follow from that document alone, because `keys` need not run again until the document changes.
    /// It runs on the thread of a query, and must not query this index.
    ///
    /// ```
    /// # use knot_core::{id::{Author, ServerId}, schema::Schema, store::memory::MemoryStore};
    /// use knot_core::replica::{Doc, Service};
    ///
    /// knot_core::entity! {
    ///     /// A task.
    ///     pub struct Task("task", 1) {
    ///         /// The user who works on it.
    ///         owner: Field<String>,
    ///         /// Larger is more urgent.
    ///         priority: Field<u64>,
    ///     }
    /// }
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let me = ServerId(uuid::Uuid::now_v7());
    /// # let schema = Schema::new().with::<Task>();
    /// # let (service, replica) = Service::start(me, schema, Box::new(MemoryStore::new()))?;
    /// let by_owner = replica.index(|task: &Doc<Task>| [(task.owner.clone(), task.priority)]);
    /// for priority in 1..=3 {
    ///     replica
    ///         .create::<Task, _>(Author::Server(me), move |task| {
    ///             task.set(Task::owner, "anna".to_owned());
    ///             task.set(Task::priority, priority);
    ///             Ok(())
    ///         })
    ///         .await?;
    /// }
    ///
    /// let urgent_first = by_owner.prefix("anna".to_owned()).rev();
    /// assert_eq!(urgent_first.count(), 3);
    /// let page = urgent_first.take(2);
    /// assert_eq!((page[0].priority, page[1].priority), (3, 2));
    /// let page = urgent_first.after(page.next).take(2);
    /// assert_eq!((page[0].priority, page.next), (1, None));
    /// # service.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn index<E, K, I>(&self, keys: impl Fn(&Doc<E>) -> I + Send + Sync + 'static) -> Index<E, K>
    where
        E: Entity,
        K: Ord + Clone + Send + Sync + 'static,
        I: IntoIterator<Item = K>,
    {
        self.new_index(false, keys)
    }

    /// Like [`Replica::index`]. With `only_latest`, each natural key has at most one document.
    pub(crate) fn new_index<E, K, I>(
        &self,
        only_latest: bool,
        keys: impl Fn(&Doc<E>) -> I + Send + Sync + 'static,
    ) -> Index<E, K>
    where
        E: Entity,
        K: Ord + Clone + Send + Sync + 'static,
        I: IntoIterator<Item = K>,
    {
        let keys = move |doc: &Doc<E>| {
            let mut keys: Vec<K> = keys(doc).into_iter().collect();
            keys.sort_unstable();
            keys.dedup();
            keys
        };
        let entries = Arc::new(Mutex::new(None));
        let stale = Arc::clone(&entries);
        // A query that has the lock replaces the entries itself.
        let release = move || drop(stale.try_lock().and_then(|mut entries| entries.take()));
        Index(Arc::new(Shared {
            shown: Arc::clone(&self.shown),
            keys: Box::new(keys),
            marks: self.shown.marks.register(E::KIND, Box::new(release)),
            only_latest,
            entries,
        }))
    }
}

impl<E: Entity, K: Ord + Clone + Send + Sync + 'static> Index<E, K> {
    /// Selects all entries.
    pub fn all(&self) -> Query<E, K> {
        Query::new(self.clone())
    }

    /// Selects the entries with this key.
    pub fn key(&self, key: K) -> Query<E, K> {
        self.all().matching(move |other| other.cmp(&key))
    }

    /// Selects the entries whose keys are in a range.
    pub fn range(&self, range: impl RangeBounds<K>) -> Query<E, K> {
        self.all().range(range)
    }

    /// Selects all entries, largest key first.
    pub fn rev(&self) -> Query<E, K> {
        self.all().rev()
    }

    /// Selects the entries after a cursor; see [`Query::after`].
    pub fn after(&self, cursor: impl Into<Option<Cursor<K>>>) -> Query<E, K> {
        self.all().after(cursor)
    }

    /// Returns the documents of the first `limit` entries.
    pub fn take(&self, limit: usize) -> Page<E, K> {
        self.all().take(limit)
    }

    /// Returns the number of entries.
    pub fn count(&self) -> usize {
        self.all().count()
    }

    /// Brings the entries up to date, and reads them.
    fn read<T>(&self, read: impl FnOnce(&Sorted<(K, Doc<E>)>) -> T) -> T {
        let Shared { shown, keys, marks, only_latest, entries } = &*self.0;
        let mut slot = entries.lock();
        // Commits set marks under the same lock, so the marks and the documents are of one moment.
        let (is_all, changed): (_, Vec<_>) = shown.read(|index| {
            let state = |doc: DocId, entry: Option<&Entry>| {
                let is_hidden = *only_latest && natural_keys::is_superseded(index, doc);
                (doc.uuid, entry.filter(|_| !is_hidden).cloned())
            };
            match marks.take(index.documents.len()).filter(|_| slot.is_some()) {
                Some(marked) => {
                    // A change can supersede the earlier documents of its natural key.
                    let with_earlier = |uuid| {
                        let doc = DocId { kind: E::KIND, uuid };
                        natural_keys::live(index, doc).filter(move |old| *old < doc).chain([doc])
                    };
                    let changed = marked.into_iter().flat_map(with_earlier);
                    (false, changed.map(|doc| state(doc, index.documents.get(&doc))).collect())
                }
                None => {
                    let all = index.documents.range(ids::<E>());
                    (true, all.map(|(doc, entry)| state(*doc, Some(entry))).collect())
                }
            }
        });
        let changed = changed.into_iter().map(|(uuid, entry)| {
            let doc = entry.and_then(|entry| Doc::new(Id::from_uuid(uuid), entry));
            (uuid, doc.map(|doc| (keys(&doc), doc)))
        });
        let entries = match slot.take().filter(|_| !is_all) {
            Some(mut entries) => {
                changed.for_each(|(uuid, current)| entries.replace(uuid, current));
                entries
            }
            None => Entries::new(changed.filter_map(|(_, current)| current)),
        };
        read(&slot.insert(entries).sorted)
    }
}

impl<E, A, B> Index<E, (A, B)>
where
    E: Entity,
    A: Ord + Clone + Send + Sync + 'static,
    B: Ord + Clone + Send + Sync + 'static,
{
    /// Selects the entries whose keys begin with `first`.
    pub fn prefix(&self, first: A) -> Query<E, (A, B)> {
        self.all().matching(move |key| key.0.cmp(&first))
    }
}

impl<E, A, B, C> Index<E, (A, B, C)>
where
    E: Entity,
    A: Ord + Clone + Send + Sync + 'static,
    B: Ord + Clone + Send + Sync + 'static,
    C: Ord + Clone + Send + Sync + 'static,
{
    /// Selects the entries whose keys begin with `first`.
    pub fn prefix(&self, first: A) -> Query<E, (A, B, C)> {
        self.all().matching(move |key| key.0.cmp(&first))
    }
}

impl<E, K> Clone for Index<E, K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<E: Entity, K> fmt::Debug for Index<E, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Index").field("kind", &E::KIND).finish_non_exhaustive()
    }
}

impl<E: Entity, K: Ord + Clone> Entries<E, K> {
    fn new(documents: impl Iterator<Item = (Vec<K>, Doc<E>)>) -> Self {
        let (mut all, mut by_document) = (Vec::new(), HashMap::default());
        for (keys, doc) in documents.filter(|(keys, _)| !keys.is_empty()) {
            all.extend(keys.iter().map(|key| (key.clone(), doc.clone())));
            by_document.insert(doc.id().uuid(), keys.into());
        }
        all.sort_unstable_by(|entry, (key, doc)| compare(entry, key, doc.id().uuid()));
        Self { sorted: Sorted::new(all), keys: by_document }
    }

    /// Replaces the entries of a document. `current` is `None` if the document is gone.
    fn replace(&mut self, uuid: Uuid, current: Option<(Vec<K>, Doc<E>)>) {
        // Most edits change no key, and moving the entries would take far longer.
        if let Some((keys, doc)) = &current
            && self.keys.get(&uuid).is_some_and(|known| **known == **keys)
        {
            for key in keys {
                let rank = self.sorted.rank(|entry| compare(entry, key, uuid).is_lt());
                self.sorted.replace(rank, (key.clone(), doc.clone()));
            }
            return;
        }
        for key in self.keys.remove(&uuid).unwrap_or_default() {
            self.sorted.remove(self.sorted.rank(|entry| compare(entry, &key, uuid).is_lt()));
        }
        let Some((keys, doc)) = current.filter(|(keys, _)| !keys.is_empty()) else { return };
        for key in &keys {
            let rank = self.sorted.rank(|entry| compare(entry, key, uuid).is_lt());
            self.sorted.insert(rank, (key.clone(), doc.clone()));
        }
        self.keys.insert(uuid, keys.into());
    }
}

/// Compares an entry with the position of a key and an id.
fn compare<E: Entity, K: Ord>(entry: &(K, Doc<E>), key: &K, id: Uuid) -> Ordering {
    entry.0.cmp(key).then_with(|| entry.1.id().uuid().cmp(&id))
}
