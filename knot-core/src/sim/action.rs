//! Operations that simulated clients perform on servers.

use std::fmt;

use bytes::Bytes;
use proptest::strategy::BoxedStrategy;
use serde::Serialize;

use crate::{
    id::{DocId, Id},
    replica::{EditError, EditFn, Replica, edit_fn},
    schema::{Edit, Entity, Schema},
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
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            ActionKind::Edit { doc, must_exist: true, .. } => write!(f, "edit {doc}"),
            ActionKind::Edit { doc, must_exist: false, .. } => write!(f, "put {doc}"),
            ActionKind::Delete(doc) => write!(f, "delete {doc}"),
            ActionKind::PublishRecord(subject, _) => write!(f, "publish record {subject}"),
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
