//! The stream of changes to the documents of one type.

use std::collections::{BTreeMap, VecDeque};

use uuid::Uuid;

use crate::{
    id::Id,
    replica::{Changed, Doc, Replica, Watch, keys},
    schema::Entity,
};

/// A change to a document.
#[derive(Clone, Debug)]
pub enum Update<E> {
    /// The current state of a document that is new or has changed.
    Changed(Doc<E>),
    /// The last reported state of a document that was deleted.
    Deleted(Doc<E>),
}

/// A stream of [`Update`]s. A slow reader skips intermediate states, but always gets the last one.
///
/// If a natural key is deleted and created again, the stream reports the deletion first, in whichever
/// order the two arrive. So you can keep a map by key or by id up to date with it.
#[derive(Debug)]
pub struct Updates<E> {
    replica: Replica,
    watch: Watch,
    reported: BTreeMap<Uuid, Doc<E>>,
    /// Documents that existed at the start, and that have not been compared yet.
    initial: VecDeque<Id<E>>,
    /// The updates of one natural key.
    ready: VecDeque<Update<E>>,
}

impl<E: Entity> Updates<E> {
    pub(super) fn new(replica: Replica) -> Self {
        let watch = replica.watch(&[E::KIND]);
        let initial = replica.list::<E>().iter().map(Doc::id).collect();
        Self { replica, watch, reported: BTreeMap::new(), initial, ready: VecDeque::new() }
    }

    /// Waits for the next update. Cancel-safe.
    pub async fn next(&mut self) -> Update<E> {
        loop {
            if let Some(update) = self.ready.pop_front() {
                return update;
            }
            if let Some(id) = self.initial.pop_front() {
                self.compare(id);
            } else if let Changed::Document(doc) = self.watch.next().await {
                self.compare(Id::from_uuid(doc.uuid));
            }
        }
    }

    /// Finds out what has changed about a document, and about the others with its natural key.
    fn compare(&mut self, id: Id<E>) {
        let latest = self.replica.live_in_family(id).pop();
        let latest = latest.filter(|id| !self.replica.is_superseded((*id).into()));
        let shown = latest.and_then(|id| self.replica.get(id));
        let uuid = shown.as_ref().map(|doc| doc.id().uuid());
        let gone = self.reported.extract_if(keys::family(id.uuid()), |old, _| Some(*old) != uuid);
        self.ready.extend(gone.map(|(_, doc)| Update::Deleted(doc)));
        if let Some(doc) = shown {
            let before = self.reported.insert(doc.id().uuid(), doc.clone());
            if before.is_none_or(|before| before.heads() != doc.heads()) {
                self.ready.push_back(Update::Changed(doc));
            }
        }
    }
}
