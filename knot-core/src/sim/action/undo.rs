//! Actions that undo edits and deletions.

use uuid::{Builder, Uuid};

use super::{Action, ActionKind};
use crate::{
    collection::At,
    digest,
    doc::history::History,
    id::{DocId, Id},
    replica::{Replica, UndeleteError},
    schema::Entity,
    sim::tally::MISSING,
};

impl Action {
    /// Reverts a document by this many changes of the server's history, but not beyond the first one:
    /// [`revert`](Replica::revert). It cannot be part of a batch.
    ///
    /// Once a revert has changed the items or the order of a list, the simulation checks that list only key by key.
    pub fn revert<E: Entity>(at: impl Into<At<E>>, changes: usize) -> Self {
        Self::on(at.into(), move |id| Self(ActionKind::Revert { doc: id.into(), changes }))
    }

    /// Copies a deleted document, or the last one of a key if that is deleted: [`undelete`](Replica::undelete). It
    /// does not wait for missing changes, and is refused if a simultaneous write takes the key.
    ///
    /// The simulation checks the counters and lists of the copy only key by key.
    pub fn undelete<E: Entity>(at: impl Into<At<E>>) -> Self {
        let at = at.into();
        Self::typed::<E>(move |replica| {
            let id = match at {
                At::Key(key) => replica.last_with_key(&key),
                At::Id(id) => Some(id),
            };
            let copy = id.ok_or(MISSING).and_then(|id| Self::copy_deleted(replica, id));
            copy.unwrap_or_else(|reason| Self(ActionKind::Refused(reason)))
        })
    }

    fn copy_deleted<E: Entity>(replica: &Replica, id: Id<E>) -> Result<Self, &'static str> {
        replica.last_state(id).map_err(|_| "the server lacks changes of the deleted document")?;
        let copy = replica.copy_of_deleted(id.into(), || spare_id(replica, id.uuid()));
        let (doc, edit) = copy.map_err(|error| match error {
            UndeleteError::NotDeleted(_) => "the document was not deleted",
            UndeleteError::Edit(_) => "this version does not know the merge rule of a conflict",
            _ => "the server no longer has the content of the deleted document",
        })?;
        Ok(Self(ActionKind::Edit { doc, must_exist: false, edit }))
    }

    /// Returns the edit of [`Action::revert`] on a server that has this history of the document.
    pub(in crate::sim) fn reverting(
        replica: &Replica,
        doc: DocId,
        changes: usize,
        history: Option<History>,
    ) -> Self {
        let past = history.and_then(|history| {
            let change = history.page(None, changes.saturating_add(1)).ok()?.pop()?;
            Replica::read_past(&history, &[change.hash], doc.kind, replica.schema()).ok()
        });
        Self(past.map_or(ActionKind::Refused(MISSING), |(then, last)| {
            let edit = replica.reverting(doc.kind, then, last);
            ActionKind::Edit { doc, must_exist: true, edit }
        }))
    }
}

/// Returns a new id for a copy. It follows from the server's state, so that a seed replays it.
fn spare_id(replica: &Replica, deleted: Uuid) -> Uuid {
    let state = format!("{deleted} {} {:?}", replica.me(), replica.root().sum());
    let hash = digest::of(state.as_bytes());
    Builder::from_random_bytes(hash.first_chunk().copied().unwrap_or_default()).into_uuid()
}
