//! Typed streams of changes, one for each watcher.
//!
//! A [`Watch`] only says *that* a document changed. The stream then reads the current state, and
//! remembers the last heads that it reported, so that it never reports a state twice.

use std::{collections::BTreeMap, fmt, sync::Arc};

use uuid::Uuid;

use super::{Changed, Doc, Replica, Watch, doc, ids};
use crate::{
    id::{ChangeHash, DocId, Id},
    record::Tombstone,
    schema::Entity,
};

/// A change to a document, as a watcher sees it.
#[derive(Clone, Debug)]
pub enum Event<E> {
    /// The document's current state. It is new, has changed, or has begun to match the query.
    Changed(Doc<E>),
    /// The document still exists, but no longer matches the query.
    Unmatched(Doc<E>),
    /// The document was deleted permanently.
    Deleted(Tombstone),
}

impl<E: Entity> Event<E> {
    /// Returns the id of the document.
    pub fn id(&self) -> Id<E> {
        match self {
            Self::Changed(doc) | Self::Unmatched(doc) => doc.id(),
            Self::Deleted(tombstone) => Id::from_uuid(tombstone.doc.uuid),
        }
    }
}

type Query<E> = Box<dyn Fn(&E) -> bool + Send>;

/// A stream of [`Event`]s about the documents of one type.
///
/// The stream reports each state of a document (its set of heads) at most once, and always reports
/// the latest one. If a document changes several times before the watcher reads the event, there is
/// one event, with the newest state. So however slow the watcher is, the stream holds at most one
/// pending entry and one set of heads for each document.
pub struct Changes<E> {
    replica: Replica,
    watch: Watch,
    query: Option<Query<E>>,
    known: BTreeMap<Uuid, Known>,
    /// The document being processed. Kept here so that a dropped future loses no event.
    current: Option<Uuid>,
}

/// The state of a document that the watcher already knows.
enum Known {
    Live(Arc<[ChangeHash]>),
    /// The watcher learned these heads from another replica; this one may not hold all of them.
    Elsewhere(Arc<[ChangeHash]>),
    Deleted,
}

impl<E> fmt::Debug for Changes<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").field("known", &self.known.len()).finish_non_exhaustive()
    }
}

impl Replica {
    /// Returns all live documents of a type, and a stream of later changes.
    pub fn watch_all<E: Entity>(&self) -> (Vec<Doc<E>>, Changes<E>) {
        self.list_and_follow(None)
    }

    /// Returns the live documents of a type that match a query, and a stream of later changes.
    ///
    /// A document that begins to match is reported as [`Event::Changed`], one that no longer
    /// matches as [`Event::Unmatched`]. The deletion of a document that does not match is not
    /// reported.
    pub fn watch_query<E: Entity>(
        &self,
        query: impl Fn(&E) -> bool + Send + 'static,
    ) -> (Vec<Doc<E>>, Changes<E>) {
        self.list_and_follow(Some(Box::new(query)))
    }

    /// Returns a stream for a watcher that already knows these documents with these heads, perhaps
    /// from another replica.
    ///
    /// The stream begins with the differences: documents that are new or changed here, and known
    /// documents that were deleted. For a document that the watcher knows to be deleted, pass
    /// [`ChangeHash::TOMBSTONE`] alone, as in the [`Committed`](super::Committed) of a deletion.
    /// Otherwise, the stream may report the document as live until this replica receives the
    /// tombstone.
    ///
    /// If the watcher knows a state that this replica does not hold yet, the stream reports the
    /// document only once the replica holds it. So the watcher never sees a document go back to an
    /// older state. [`Changes::awaited`] lists such documents.
    pub fn watch_since<E: Entity>(
        &self,
        known: impl IntoIterator<Item = (Id<E>, Vec<ChangeHash>)>,
    ) -> Changes<E> {
        let mut changes = self.follow(None);
        for (id, mut heads) in known {
            heads.sort_unstable();
            changes.known.insert(id.uuid(), Known::Elsewhere(heads.into()));
        }
        for doc in self.list::<E>() {
            let uuid = doc.id().uuid();
            match changes.known.get(&uuid) {
                Some(Known::Elsewhere(heads)) if same(heads, doc.heads()) => {
                    changes.known.insert(uuid, Known::Live(doc.entry.heads));
                }
                _ => changes.watch.add(Changed::Document(doc.id().into())),
            }
        }
        for (uuid, known) in &changes.known {
            if matches!(known, Known::Elsewhere(_)) {
                changes.watch.add(Changed::Document(DocId { kind: E::KIND, uuid: *uuid }));
            }
        }
        changes
    }

    fn list_and_follow<E: Entity>(&self, query: Option<Query<E>>) -> (Vec<Doc<E>>, Changes<E>) {
        let mut changes = self.follow(query);
        let mut list: Vec<Doc<E>> =
            self.shown.read(|index| index.documents.range(ids::<E>()).filter_map(doc).collect());
        list.retain(|doc| changes.matches(doc));
        let known = list.iter().map(|doc| {
            let heads = Arc::clone(&doc.entry.heads);
            (doc.id().uuid(), Known::Live(heads))
        });
        changes.known.extend(known);
        (list, changes)
    }

    /// Returns a stream that has reported nothing. Call it before the first read: a change in
    /// between is then read at once, and skipped when the watch reports it.
    fn follow<E: Entity>(&self, query: Option<Query<E>>) -> Changes<E> {
        let watch = self.shown.watch_documents(E::KIND);
        Changes { replica: self.clone(), watch, query, known: BTreeMap::new(), current: None }
    }
}

impl<E: Entity> Changes<E> {
    /// Restricts the stream to documents that match a query. Known documents that do not match are
    /// reported as [`Event::Unmatched`] when they next change.
    #[must_use]
    pub fn matching(mut self, query: impl Fn(&E) -> bool + Send + 'static) -> Self {
        self.query = Some(Box::new(query));
        self
    }

    /// Waits for the next event.
    ///
    /// Cancel-safe: dropping the future loses no event.
    pub async fn next(&mut self) -> Event<E> {
        loop {
            let uuid = match self.current {
                Some(uuid) => uuid,
                None => match self.watch.next().await {
                    Changed::Document(doc) => *self.current.insert(doc.uuid),
                    Changed::Record(_) => continue,
                },
            };
            let caught_up = self.catch_up(uuid).await;
            self.current = None;
            if caught_up && let Some(event) = self.event_for(uuid) {
                return event;
            }
        }
    }

    /// Returns the documents whose state, as the watcher knows it, may not be held here yet.
    ///
    /// Until the stream has been read to its end, the list can contain documents that are held.
    pub fn awaited(&self) -> impl Iterator<Item = Id<E>> {
        let elsewhere = self.known.iter().filter(|(_, known)| matches!(known, Known::Elsewhere(_)));
        elsewhere.map(|(uuid, _)| Id::from_uuid(*uuid))
    }

    /// Gives up the [awaited](Changes::awaited) states, and reports these documents as this replica holds them. Call
    /// it if the member that had those states was removed.
    pub fn stop_awaiting(&mut self) {
        for (uuid, known) in &mut self.known {
            if let Known::Elsewhere(heads) = known {
                *known = Known::Live(Arc::clone(heads));
                self.watch.add(Changed::Document(DocId { kind: E::KIND, uuid: *uuid }));
            }
        }
    }

    /// Returns whether this replica holds the state of a document that the watcher knows.
    async fn catch_up(&mut self, uuid: Uuid) -> bool {
        let Some(Known::Elsewhere(heads)) = self.known.get(&uuid) else { return true };
        let heads = Arc::clone(heads);
        let doc = DocId { kind: E::KIND, uuid };
        let held = self.replica.holds(doc, &heads).await.unwrap_or(false);
        if held {
            let is_deleted = *heads == [ChangeHash::TOMBSTONE];
            self.known.insert(uuid, if is_deleted { Known::Deleted } else { Known::Live(heads) });
        }
        held
    }

    /// Returns the event that reports a document's current state, if the watcher does not know it
    /// yet.
    fn event_for(&mut self, uuid: Uuid) -> Option<Event<E>> {
        let id = Id::<E>::from_uuid(uuid);
        let (entry, tombstone) = self.replica.shown.read(|index| {
            let doc = id.into();
            (index.documents.get(&doc).cloned(), index.tombstones.get(&doc).copied())
        });
        let known = self.known.get(&uuid);
        if let Some(tombstone) = tombstone {
            let report = match known {
                Some(Known::Live(_) | Known::Elsewhere(_)) => true,
                Some(Known::Deleted) => false,
                None => self.query.is_none(),
            };
            return report.then(|| {
                self.known.insert(uuid, Known::Deleted);
                Event::Deleted(tombstone)
            });
        }
        let entry = entry?;
        let unchanged = match known {
            Some(Known::Live(heads)) if same(heads, &entry.heads) && self.query.is_none() => {
                return None;
            }
            Some(Known::Live(heads)) => Some(same(heads, &entry.heads)),
            _ => None,
        };
        let heads = Arc::clone(&entry.heads);
        let doc = Doc::new(id, entry)?;
        match (self.matches(&doc), unchanged) {
            (true, Some(true)) => None,
            (true, _) => {
                self.known.insert(uuid, Known::Live(heads));
                Some(Event::Changed(doc))
            }
            (false, Some(_)) => {
                self.known.remove(&uuid);
                Some(Event::Unmatched(doc))
            }
            (false, None) => None,
        }
    }

    fn matches(&self, value: &E) -> bool {
        self.query.as_ref().is_none_or(|query| query(value))
    }
}

/// Returns whether two sets of heads are equal. Both are sorted.
fn same(a: &[ChangeHash], b: &[ChangeHash]) -> bool {
    a == b
}
