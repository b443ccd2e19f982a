//! The effect of a change on a document.

use std::sync::Arc;

use automerge::ActorId;

use crate::schema::Scalar;

/// The id of an operation in automerge: counter and actor.
pub(super) type OperationId = (u64, ActorId);

/// A write or deletion of a root key.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) key: Arc<str>,
    /// The operations that it overwrites.
    pub(super) overwrites: Vec<OperationId>,
    /// The written value, if its type is supported.
    pub(super) value: Option<Scalar>,
    /// Whether it writes no value at all.
    pub(super) deletes: bool,
}
