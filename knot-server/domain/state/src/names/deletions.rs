//! The deleted documents of one type, by name. A request by name may still mean a recently deleted one.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    clock::Timestamp,
    id::Id,
    replica::{Doc, Index, Replica},
    schema::Entity,
};
use parking_lot::Mutex;
use uuid::Uuid;

use super::NAME_RETENTION_MILLIS;

tokio::task_local! {
    static MAY_BE_MEANT: bool;
}

/// Handles a request. Only if it may repeat a change, its names may mean deleted documents.
/// So deleted documents never count for reads, commands and terminals.
pub fn scope<F: Future>(may_repeat_change: bool, request: F) -> impl Future<Output = F::Output> {
    MAY_BE_MEANT.scope(may_repeat_change, request)
}

/// Returns whether names may mean deleted documents; outside a [`scope`], they may.
pub(super) fn may_be_meant() -> bool {
    MAY_BE_MEANT.try_with(|may| *may).unwrap_or(true)
}

/// The deleted documents of a type whose content is not purged yet.
pub struct Deletions<E> {
    /// See [`Replica::deleted_since`].
    mark: Option<u64>,
    by_name: BTreeSet<(String, Timestamp, Uuid)>,
    /// The names, by the latest time at which the deletion may have happened.
    by_time: BTreeMap<(Timestamp, Uuid), String>,
    times: BTreeMap<Uuid, Timestamp>,
    /// Documents whose content this server never had. They may have had any name.
    nameless: BTreeMap<Uuid, Timestamp>,
    /// Documents that were undeleted and deleted again, by the ids that they had before.
    successors: BTreeMap<Id<E>, Id<E>>,
}

impl<E: Entity> Deletions<E> {
    /// Brings the deletions up to date, and reads them. They include each document that was missing
    /// from an earlier query of live ones.
    pub fn read<T>(replica: &Replica, read: impl FnOnce(&Self) -> T) -> T {
        let shared = replica.shared(|| Mutex::new(Self::new()));
        let deletions = &mut *shared.lock();
        for id in replica.deleted_since(&mut deletions.mark) {
            deletions.refresh(replica, id);
        }
        let is_purged = |id| replica.deleted(Id::<E>::from_uuid(id)).is_none();
        while let Some(oldest) =
            deletions.by_time.first_entry().filter(|one| is_purged(one.key().1))
        {
            let id = oldest.key().1;
            deletions.forget(id);
        }
        deletions.nameless.retain(|_, deleted| *deleted >= recent(replica));
        read(deletions)
    }

    /// Returns the recently deleted documents with a stored name, except those that were undeleted: to
    /// users, the copy is the same document.
    pub(crate) fn named(&self, replica: &Replica, name: &str) -> Vec<Doc<E>> {
        let mut named = self.named_since(replica, name, recent(replica));
        named.retain(|doc| !self.is_undeleted(replica, doc.id()));
        named
    }

    /// Returns the documents with a stored name that may have been deleted since a time.
    pub fn named_since(&self, replica: &Replica, name: &str, since: Timestamp) -> Vec<Doc<E>> {
        let later = self.by_name.range((name.to_owned(), since, Uuid::nil())..);
        let named = later.take_while(|(other, ..)| other == name);
        named.filter_map(|(.., id)| replica.deleted(Id::from_uuid(*id))).collect()
    }

    /// Returns whether a document was undeleted, even if its copy was deleted again.
    pub fn is_undeleted(&self, replica: &Replica, id: Id<E>) -> bool {
        self.successors.contains_key(&id) || undeleted::<E>(replica).key(id).count() > 0
    }

    /// Returns whether documents with unknown names were deleted recently. Any name may have referred to
    /// one of them.
    pub(crate) fn has_nameless(&self) -> bool {
        !self.nameless.is_empty()
    }

    fn new() -> Self {
        let (by_name, by_time, times, nameless, successors) = Default::default();
        Self { mark: None, by_name, by_time, times, nameless, successors }
    }

    fn forget(&mut self, id: Uuid) {
        self.nameless.remove(&id);
        if let Some(time) = self.times.remove(&id)
            && let Some(name) = self.by_time.remove(&(time, id))
        {
            self.by_name.remove(&(name, time, id));
        }
    }

    fn refresh(&mut self, replica: &Replica, id: Id<E>) {
        let uuid = id.uuid();
        self.forget(uuid);
        let Some(time) = replica.deleted_at_latest(id) else { return };
        let Some(doc) = replica.deleted(id) else {
            self.nameless.insert(uuid, time);
            return;
        };
        let name = replica.name_of(id.into()).unwrap_or_default();
        self.successors.extend(doc.predecessor().map(|old| (old, id)));
        self.times.insert(uuid, time);
        self.by_time.insert((time, uuid), name.clone());
        self.by_name.insert((name, time, uuid));
    }
}

/// Returns the time from which deletions count as recent.
pub(super) fn recent(replica: &Replica) -> Timestamp {
    Timestamp(replica.now().0.saturating_sub(NAME_RETENTION_MILLIS))
}

/// Returns the old and the new id of each undeleted document, even if it was deleted again.
pub fn successors<E: Entity>(replica: &Replica) -> Vec<(Uuid, Uuid)> {
    let mut all: Vec<_> =
        undeleted::<E>(replica).all().iter().map(|(old, new)| (old, new.id())).collect();
    all.extend(Deletions::<E>::read(replica, |deletions| deletions.successors.clone()));
    all.into_iter().map(|(old, new)| (old.uuid(), new.uuid())).collect()
}

/// Returns the live documents that were undeleted, by the ids that they had before.
fn undeleted<E: Entity>(replica: &Replica) -> Index<E, Id<E>> {
    replica.shared_index(Doc::<E>::predecessor)
}
