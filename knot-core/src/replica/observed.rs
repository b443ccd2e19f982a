//! A replica as a sorted set of items. Members read these items for observers, and an observer
//! shows them as [`Observed`], which holds views but no changes.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use uuid::Uuid;

use super::{
    Changed, Replica,
    index::{Earlier, Entry, Index},
};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, DocId, Kind, ServerId},
    schema::Schema,
    sync::observing::{Item, Key, Version, differences},
};

const FIRST_SERVER: ServerId = ServerId(Uuid::nil());
const LAST_SERVER: ServerId = ServerId(Uuid::max());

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
pub(crate) struct Observed(Replica);

impl Observed {
    pub(crate) fn new(schema: Schema) -> Self {
        Self(Replica::reader(FIRST_SERVER, 0, schema, Arc::default()))
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.0
    }

    /// Returns the state from which the typed value of a document with a text follows.
    fn earlier(&self, item: &Item) -> Option<(DocId, Earlier)> {
        let Item::Document { doc, view, .. } = item else { return None };
        let shown = || self.0.shown.read(|index| index.documents.get(doc).cloned());
        let before = self.0.schema.has_text(doc.kind).then(shown)??;
        let keys = differences(&before.view.to_arc().fields, &view.fields).into_keys();
        Some((*doc, before.before(&keys.map(Arc::from).collect())?))
    }

    /// Shows these items in place of any others with their keys, and removes the `forgotten` ones.
    pub(crate) fn show(&self, items: Vec<Item>, forgotten: &[Key]) {
        let keys = items.iter().map(Item::key).chain(forgotten.iter().copied());
        let changed = keys.map(|key| match key {
            Key::Document(doc) => Changed::Document(doc),
            Key::Record(subject, _) => Changed::Record(subject),
        });
        let (changed, now) = (changed.collect(), Timestamp::now());
        let mut earlier = BTreeMap::from_iter(items.iter().filter_map(|item| self.earlier(item)));
        self.0.shown.show(&changed, |index| {
            for item in items {
                match item {
                    Item::Document { doc, heads, view } => {
                        let earlier = earlier.remove(&doc);
                        forget(index, doc);
                        let entry = Entry::new(doc.kind, &self.0.schema, heads, view).packed();
                        index.documents.insert(doc, entry.after(earlier));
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
        self.0.shown.stopped.cancel();
    }
}

/// Removes a document, or every trace of its deletion.
fn forget(index: &mut Index, doc: DocId) {
    index.documents.remove(&doc);
    index.tombstones.remove(&doc);
    index.purge(&doc);
}
