//! Operations that simulated clients perform on servers.

use std::fmt;

use bytes::Bytes;
use proptest::strategy::BoxedStrategy;
use serde::Serialize;

use super::Indexed;
use crate::{
    id::{DocId, Id},
    replica::{EditError, EditFn, Replica, Write, edit_fn, keys},
    schema::{Edit, Editable, Entity, Scalar, Schema},
    wire,
};

/// Operations on your own document types, and what must hold of these documents.
///
/// ```
/// use knot_core::{entity, id::Id, replica::Replica, schema::Schema, sim};
/// use proptest::prelude::*;
///
/// entity! {
///     /// A staircase that is only ever climbed.
///     pub struct Stairs("stairs", 1) {
///         /// The highest step reached. The largest concurrent value wins.
///         step: Field<u64> [LargestWins],
///         /// Whether the staircase was ever used.
///         used: Field<bool>,
///     }
/// }
///
/// #[derive(Clone, Debug)]
/// struct Climb;
///
/// fn stairs() -> Id<Stairs> {
///     Id::from_natural_key(&[b"the stairs"])
/// }
///
/// impl sim::Operation for Climb {
///     fn schema() -> Schema {
///         Schema::new().with::<Stairs>()
///     }
///     fn strategy() -> BoxedStrategy<Self> {
///         Just(Climb).boxed()
///     }
///     fn action(&self) -> sim::Action {
///         sim::Action::put(stairs(), |stairs| {
///             stairs.set(Stairs::step, stairs.step + 1);
///             stairs.set(Stairs::used, true);
///             Ok(())
///         })
///     }
///     fn check_always(replica: &Replica) -> Result<(), String> {
///         match replica.get(stairs()) {
///             Some(stairs) if stairs.step > 0 && !stairs.used => Err("half an edit".to_owned()),
///             _ => Ok(()),
///         }
///     }
///     fn check_converged(replicas: &[Replica]) -> Result<(), String> {
///         let steps = replicas.iter().map(|replica| replica.get(stairs()).map_or(0, |s| s.step));
///         let (min, max) = (steps.clone().min(), steps.max());
///         if min == max { Ok(()) } else { Err(format!("{min:?} and {max:?}")) }
///     }
/// }
///
/// sim::check::<Climb>(10).unwrap();
/// ```
pub trait Operation: Clone + fmt::Debug + 'static {
    /// Returns the schema of the document types that the operations use.
    fn schema() -> Schema;
    /// Returns a strategy for operations. Few documents and few values cause the most conflicts.
    fn strategy() -> BoxedStrategy<Self>;
    /// Returns the action that the operation performs on a server.
    fn action(&self) -> Action;

    /// Returns the types for which each server keeps an index, which must equal a scan at any time.
    fn indexed() -> Vec<Indexed> {
        Vec::new()
    }

    /// Checks what must hold of a server's replica at any time. An error ends the schedule.
    ///
    /// It is called after each step of a server, so it must be quick.
    fn check_always(replica: &Replica) -> Result<(), String> {
        #[expect(deprecated, reason = "older implementations define this one")]
        Self::always(replica)
    }

    /// Checks what must hold of all replicas after they have converged.
    ///
    /// The simulation has already checked that they are equal, that they show what was written, and
    /// that nothing was lost.
    fn check_converged(replicas: &[Replica]) -> Result<(), String> {
        #[expect(deprecated, reason = "older implementations define this one")]
        Self::settled(replicas)
    }

    knot_protocol::old_names! {
        "check_always" fn always(_: &Replica) -> Result<(), String> { Ok(()) }
        "check_converged" fn settled(_: &[Replica]) -> Result<(), String> { Ok(()) }
    }
}

/// An action on one server.
pub struct Action(pub(super) ActionKind);

pub(super) enum ActionKind {
    Edit { doc: DocId, must_exist: bool, edit: EditFn },
    Delete(DocId),
    PublishRecord(DocId, Option<Bytes>),
    Batch(Vec<Action>),
    Reading(Box<dyn FnOnce(&Replica) -> Action + Send>),
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            ActionKind::Edit { doc, must_exist: true, .. } => write!(f, "edit {doc}"),
            ActionKind::Edit { doc, must_exist: false, .. } => write!(f, "put {doc}"),
            ActionKind::Delete(doc) => write!(f, "delete {doc}"),
            ActionKind::PublishRecord(subject, _) => write!(f, "publish record {subject}"),
            ActionKind::Batch(actions) => write!(f, "batch {actions:?}"),
            ActionKind::Reading(_) => f.write_str("read, then act"),
        }
    }
}

impl Action {
    /// Edits a document, or creates it if it does not exist: [`put`](crate::replica::Replica::put).
    pub fn put<E, F>(id: Id<E>, edit: F) -> Self
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        Self(ActionKind::Edit { doc: id.into(), must_exist: false, edit: edit_fn(edit) })
    }

    /// Edits an existing document: [`edit`](crate::replica::Replica::edit).
    pub fn edit<E, F>(id: Id<E>, edit: F) -> Self
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        Self(ActionKind::Edit { doc: id.into(), must_exist: true, edit: edit_fn(edit) })
    }

    /// Edits a document as a plain struct, or creates it if it does not exist.
    pub fn update<E: Editable, R>(
        id: Id<E>,
        change: impl FnOnce(&mut E) -> R + Send + 'static,
    ) -> Self {
        Self::put(id, |edit| Ok(edit.update(change).map(drop)?))
    }

    /// Edits or creates the document with a natural key:
    /// [`upsert`](crate::collection::Collection::upsert). What `change` returns is ignored.
    pub fn upsert<E: Editable, R>(
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> R + Send + 'static,
    ) -> Self {
        let key = key.into();
        Self::reading(|replica| {
            Self::put(replica.id_for_key::<E>(&key), |edit| {
                edit.set_key(keys::KEY.to_owned(), Scalar::Text(key));
                Ok(edit.update(change).map(drop)?)
            })
        })
    }

    /// Deletes the document with a natural key: [`delete`](crate::collection::Collection::delete).
    pub fn delete_key<E: Entity>(key: impl Into<String>) -> Self {
        let key = key.into();
        Self::reading(move |replica| {
            Self::batch(replica.live_with_key::<E>(&key).into_iter().map(Self::delete))
        })
    }

    /// Performs several edits and deletions in one commit, or none of them:
    /// [`commit`](crate::replica::Replica::commit).
    pub fn batch(actions: impl IntoIterator<Item = Self>) -> Self {
        Self(ActionKind::Batch(actions.into_iter().collect()))
    }

    /// Reads the server's replica, and performs the action that `choose` returns. As on a real
    /// server, other changes can arrive between the two.
    pub fn reading(choose: impl FnOnce(&Replica) -> Self + Send + 'static) -> Self {
        Self(ActionKind::Reading(Box::new(choose)))
    }

    /// Deletes a document: [`delete`](crate::replica::Replica::delete).
    pub fn delete<E: Entity>(id: Id<E>) -> Self {
        Self(ActionKind::Delete(id.into()))
    }

    /// Publishes the server's record about a subject:
    /// [`publish_record`](crate::replica::Replica::publish_record). If the value cannot be encoded,
    /// the record is withdrawn.
    pub fn publish_record<T: Serialize>(subject: impl Into<DocId>, value: &T) -> Self {
        Self(ActionKind::PublishRecord(subject.into(), wire::encode(value).ok().map(Bytes::from)))
    }
}

/// Returns the writes of a batch.
pub(super) fn flatten(actions: Vec<Action>, replica: &Replica) -> Result<Vec<Write>, &'static str> {
    let mut writes = Vec::new();
    for action in actions {
        writes.extend(match action.0 {
            ActionKind::Edit { doc, must_exist, edit } => {
                vec![Write::Edit { doc, must_exist, edit }]
            }
            ActionKind::Delete(doc) => vec![Write::Delete(doc)],
            ActionKind::Batch(actions) => flatten(actions, replica)?,
            ActionKind::Reading(choose) => flatten(vec![choose(replica)], replica)?,
            ActionKind::PublishRecord(..) => return Err("a batch cannot publish a record"),
        });
    }
    Ok(writes)
}
