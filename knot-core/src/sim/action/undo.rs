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
        Self::on(at.into(), move |id| {
            let revert = move |replica: &Replica, history| {
                Self::reverting(replica, id.into(), changes, history)
            };
            Self(ActionKind::WithHistory(id.into(), Box::new(revert)))
        })
    }

    /// Copies a deleted document, or the last one of a key if that is deleted: [`undelete`](Replica::undelete). It
    /// does not wait for missing changes, and cannot be part of a batch.
    ///
    /// The simulation checks the counters and lists of the copy only key by key.
    pub fn undelete<E: Entity>(at: impl Into<At<E>>) -> Self {
        Self::on_last(at.into(), |id| {
            let undelete = move |replica: &Replica, history: Option<History>| {
                let copy = Self::copy_deleted(replica, id, history.as_ref());
                copy.unwrap_or_else(|reason| Self(ActionKind::Refused(reason)))
            };
            Self(ActionKind::WithHistory(id.into(), Box::new(undelete)))
        })
    }

    fn copy_deleted<E: Entity>(
        replica: &Replica,
        id: Id<E>,
        history: Option<&History>,
    ) -> Result<Self, &'static str> {
        replica.last_state(id).map_err(|_| "the server lacks changes of the deleted document")?;
        let (by_key, fields) = replica.copy_of_deleted(id.into()).map_err(|error| match error {
            UndeleteError::NotDeleted(_) => "the document was not deleted",
            UndeleteError::Edit(_) => "this version does not know the merge rule of a conflict",
            _ => "the server no longer has the content of the deleted document",
        })?;
        let create = |doc, edit| Self(ActionKind::Edit { doc, must_exist: false, edit });
        let keyed = by_key.map(|doc| create(doc, Replica::writing_copy(fields.clone(), history)));
        let spare = Self::reading(move |replica| {
            let doc = DocId { kind: E::KIND, uuid: spare_id(replica, id.uuid()) };
            create(doc, Replica::writing_copy(fields, None))
        });
        Ok(match keyed {
            Some(keyed) => keyed.or_else(Some(spare)),
            None => spare,
        })
    }

    /// Returns the edit of [`Action::revert`] on a server that has this history of the document.
    fn reverting(replica: &Replica, doc: DocId, changes: usize, history: Option<History>) -> Self {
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
