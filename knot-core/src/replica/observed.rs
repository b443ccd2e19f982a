//! A replica as a sorted set of items. Members read these items for observers, and an observer
//! shows them as [`Observed`], which holds views but no changes.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    Changed, Replica,
    index::{Entry, Index},
    views::Views,
};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, DocId, Kind, ServerId},
    schema::{ChangedKeys, Schema, View},
    sync::observing::{Item, Key, Patch, Patches, Version, differences},
};

const FIRST_SERVER: ServerId = ServerId(Uuid::nil());
const LAST_SERVER: ServerId = ServerId(Uuid::max());

/// The number of documents for which an observer keeps a spare view. Each doubles the memory of its document.
const MAX_SPARES: usize = 64;

/// How a replica's version of an item relates to an observer's.
pub(crate) enum Comparison<'a> {
    Decided(Ordering),
    /// The replica is ahead if it holds these changes, and otherwise behind.
    GreaterIfHeld(DocId, &'a [ChangeHash]),
}

impl Replica {
    /// Returns the heads of a live document.
    pub(crate) fn heads(&self, doc: DocId) -> Option<Arc<[ChangeHash]>> {
        self.shown.read(|index| Some(Arc::clone(&index.documents.get(&doc)?.heads)))
    }

    /// Returns how often damage has made this replica show an older state of a document.
    pub(crate) fn rewinds(&self) -> u64 {
        self.shown.rewinds.load(SeqCst)
    }

    /// Returns the first `limit` keys of these kinds after a key, in ascending order.
    pub(crate) fn keys_after(
        &self,
        kinds: &BTreeSet<Kind>,
        after: Option<Key>,
        limit: usize,
    ) -> Vec<Key> {
        let mut keys = Vec::new();
        self.shown.read(|index| {
            for &kind in kinds {
                let [first, last] = [Uuid::nil(), Uuid::max()].map(|uuid| DocId { kind, uuid });
                let (after_document, after_record) = match after {
                    None => (None, None),
                    Some(Key::Document(doc)) => (Some(doc), None),
                    Some(Key::Record(subject, server)) => (Some(last), Some((subject, server))),
                };
                let live = keys_of(&index.documents, first, last, after_document).take(limit);
                let deleted = keys_of(&index.tombstones, first, last, after_document).take(limit);
                keys.extend(live.chain(deleted).map(Key::Document));
                let (first, last) = ((first, FIRST_SERVER), (last, LAST_SERVER));
                let records = keys_of(&index.records, first, last, after_record).take(limit);
                keys.extend(records.map(|(subject, server)| Key::Record(subject, server)));
            }
        });
        keys.sort_unstable();
        keys.truncate(limit);
        keys
    }

    /// Returns the keys of the items that a change may concern.
    pub(crate) fn keys_changed(&self, changed: Changed) -> Vec<Key> {
        match changed {
            Changed::Document(doc) => vec![Key::Document(doc)],
            Changed::Record(subject) => self.shown.read(|index| {
                let records = index.records.range((subject, FIRST_SERVER)..=(subject, LAST_SERVER));
                records.map(|((_, server), _)| Key::Record(subject, *server)).collect()
            }),
        }
    }

    /// Returns the current state of an item.
    pub(crate) fn item(&self, key: Key) -> Option<Item> {
        self.shown.read(|index| match key {
            Key::Document(doc) => match live(index, doc) {
                Some(Entry { heads, view, .. }) => {
                    Some(Item::Document { doc, heads: heads.to_vec(), view: view.to_arc() })
                }
                None => index.tombstones.get(&doc).copied().map(Item::Deleted),
            },
            Key::Record(subject, server) => {
                index.records.get(&(subject, server)).cloned().map(Item::Record)
            }
        })
    }

    /// Returns the current version of an item.
    pub(crate) fn version(&self, key: Key) -> Option<Version> {
        self.shown.read(|index| match key {
            Key::Document(doc) => match live(index, doc) {
                Some(entry) => Some(Version::Heads(entry.heads.to_vec())),
                None => index.tombstones.contains_key(&doc).then_some(Version::Deleted),
            },
            Key::Record(subject, server) => {
                let record = index.records.get(&(subject, server))?;
                Some(Version::Record(record.run, record.n))
            }
        })
    }

    /// Compares this replica's version of an item with an observer's. `Less` means that this replica
    /// lacks some of what the observer has seen, and `Greater` that the observer needs the item.
    pub(crate) async fn compare(&self, key: Key, observed: &Version) -> Ordering {
        match self.compare_versions(key, observed) {
            Comparison::Decided(order) => order,
            Comparison::GreaterIfHeld(doc, heads) => {
                let is_held = self.holds(doc, heads).await.unwrap_or(false);
                if is_held { Ordering::Greater } else { Ordering::Less }
            }
        }
    }

    /// Does the part of [`Replica::compare`] that needs no history.
    pub(crate) fn compare_versions<'a>(&self, key: Key, observed: &'a Version) -> Comparison<'a> {
        let Some(own) = self.version(key) else { return Comparison::Decided(Ordering::Less) };
        Comparison::Decided(match (key, &own, observed) {
            _ if own == *observed => Ordering::Equal,
            (_, Version::Record(run, n), Version::Record(their_run, their_n)) => {
                (run, n).cmp(&(their_run, their_n))
            }
            (Key::Document(doc), _, Version::Heads(heads) | Version::Outdated(heads)) => {
                return Comparison::GreaterIfHeld(doc, heads);
            }
            _ => Ordering::Less,
        })
    }
}

/// Returns a live document, unless its first change is damaged.
fn live(index: &Index, doc: DocId) -> Option<&Entry> {
    index.documents.get(&doc).filter(|entry| !entry.heads.is_empty())
}

/// Returns the keys of a map from `first` to `last` that are larger than `after`.
fn keys_of<K: Ord + Copy, V>(
    map: &BTreeMap<K, V>,
    first: K,
    last: K,
    after: Option<K>,
) -> impl Iterator<Item = K> {
    let start = after.filter(|after| *after >= first);
    let start = start.map_or(Bound::Included(first), Bound::Excluded);
    map.range((start, Bound::Unbounded)).map(|(key, _)| *key).take_while(move |key| *key <= last)
}

/// A read-only replica that shows the items that it is given.
#[derive(Debug)]
pub(crate) struct Observed {
    replica: Replica,
    spares: Mutex<Spares>,
}

/// The spare views of the documents that were patched last.
#[derive(Debug, Default)]
struct Spares {
    views: Views,
    /// Oldest first.
    order: VecDeque<DocId>,
}

impl Spares {
    fn keep(&mut self, doc: DocId, view: Arc<View>, stale: ChangedKeys, of: &Entry) {
        self.order.retain(|other| *other != doc);
        if self.order.len() == MAX_SPARES
            && let Some(oldest) = self.order.pop_front()
        {
            self.views.forget(oldest);
        }
        self.order.push_back(doc);
        self.views.keep(doc, view, stale, of);
    }
}

impl Observed {
    pub(crate) fn new(schema: Schema) -> Self {
        let replica = Replica::reader(FIRST_SERVER, 0, schema, Arc::default());
        Self { replica, spares: Mutex::default() }
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns a copy of a document to apply patches to, if it is shown with these heads.
    pub(crate) fn copy(&self, doc: DocId, heads: &[ChangeHash]) -> Option<Item> {
        let entry = self.shown(doc).filter(|entry| *entry.heads == *heads)?;
        let view = self.spares.lock().views.copy(doc, &entry);
        Some(Item::Document { doc, heads: heads.to_vec(), view })
    }

    fn shown(&self, doc: DocId) -> Option<Entry> {
        self.replica.shown.read(|index| live(index, doc).cloned())
    }

    /// Returns the next entry of a document. If patches have led to it, the shown view becomes its spare.
    fn next(&self, item: &Item, patches: &Patches) -> Option<(DocId, Entry)> {
        let Item::Document { doc, heads, view } = item else { return None };
        let (doc, schema) = (*doc, &self.replica.schema);
        let entry = Entry::new(doc.kind, schema, heads.clone(), Arc::clone(view)).packed();
        let Some(before) = self.shown(doc) else { return Some((doc, entry)) };
        let patched: Option<ChangedKeys> = patches
            .get(&item.key())
            .map(|all| all.iter().flat_map(Patch::keys).map(Arc::from).collect());
        let earlier = match &patched {
            _ if !schema.has_text(doc.kind) => None,
            Some(keys) => before.before(keys),
            None => {
                let changed = differences(&before.view.to_arc().fields, &view.fields, None);
                before.before(&changed.into_keys().map(Arc::from).collect())
            }
        };
        // A packed view is small, and decoding it creates the copy.
        if let Some(keys) = patched.filter(|_| entry.view.plain().is_some()) {
            self.spares.lock().keep(doc, before.view.into_arc(), keys, &entry);
        }
        Some((doc, entry.after(earlier)))
    }

    /// Shows these items in place of any others with their keys, and removes the `forgotten` ones.
    pub(crate) fn show(&self, items: Vec<Item>, forgotten: &[Key]) {
        self.show_patched(items, &Patches::new(), forgotten);
    }

    /// Like [`Observed::show`], if `patches` have led from some shown documents to their items.
    pub(crate) fn show_patched(&self, items: Vec<Item>, patches: &Patches, forgotten: &[Key]) {
        let keys = items.iter().map(Item::key).chain(forgotten.iter().copied());
        let mut changed = BTreeSet::new();
        for key in keys {
            changed.insert(match key {
                Key::Document(doc) => {
                    self.spares.lock().views.forget(doc);
                    Changed::Document(doc)
                }
                Key::Record(subject, _) => Changed::Record(subject),
            });
        }
        let mut next =
            BTreeMap::from_iter(items.iter().filter_map(|item| self.next(item, patches)));
        let now = Timestamp::now();
        self.replica.shown.show(&changed, |index| {
            for item in items {
                match item {
                    Item::Document { doc, .. } => {
                        forget(index, doc);
                        index.documents.extend(next.remove_entry(&doc));
                    }
                    Item::Deleted(tombstone) => {
                        index.delete(tombstone, now);
                        index.purge(&tombstone.doc);
                    }
                    Item::Record(record) => {
                        index.records.insert((record.subject, record.server), record);
                    }
                }
            }
            for key in forgotten {
                match *key {
                    Key::Document(doc) => forget(index, doc),
                    Key::Record(subject, server) => drop(index.records.remove(&(subject, server))),
                }
            }
        });
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        self.replica.shown.stopped.cancel();
    }
}

/// Removes a document, or every trace of its deletion.
fn forget(index: &mut Index, doc: DocId) {
    index.documents.remove(&doc);
    index.tombstones.remove(&doc);
    index.purge(&doc);
}
