//! The stream of changes to the documents of one type.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_core::Stream;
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
        let replica = replica.without_owner();
        let watch = replica.watch(&[E::KIND]);
        let initial = replica.list::<E>().iter().map(Doc::id).collect();
        Self { replica, watch, reported: BTreeMap::new(), initial, ready: VecDeque::new() }
    }

    /// Returns the documents that existed when the watch began, unless it has reported them already. After this
    /// call, it reports only changes.
    pub fn existing(&mut self) -> Vec<Doc<E>> {
        while let Some(id) = self.initial.pop_front() {
            self.compare(id);
        }
        let mut existing = Vec::new();
        self.ready.retain(|update| match update {
            Update::Changed(doc) => {
                existing.push(doc.clone());
                false
            }
            Update::Deleted(_) => true,
        });
        existing
    }

    /// Like [`Updates::next`], but returns `None` after the last update of a node or an observer that has
    /// stopped. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Update<E>> {
        let replica = self.replica.clone();
        tokio::select! {
            biased;
            update = self.next() => Some(update),
            () = replica.stopped() => None,
        }
    }

    /// Converts the watch to a `Stream`, which ends like [`Updates::recv`].
    pub fn into_stream(self) -> UpdateStream<E> {
        UpdateStream(Box::pin(self.into_next()))
    }

    async fn into_next(mut self) -> (Option<Update<E>>, Self) {
        (self.recv().await, self)
    }

    /// Waits for the next update, also after a stop. Cancel-safe.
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

/// [`Updates`] as a `Stream`.
pub struct UpdateStream<E>(Next<E>);

type Next<E> = Pin<Box<dyn Future<Output = (Option<Update<E>>, Updates<E>)> + Send>>;

impl<E> fmt::Debug for UpdateStream<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpdateStream").finish_non_exhaustive()
    }
}

impl<E: Entity> Stream for UpdateStream<E> {
    type Item = Update<E>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Update<E>>> {
        let (update, updates) = ready!(self.0.as_mut().poll(context));
        *self = updates.into_stream();
        Poll::Ready(update)
    }
}
