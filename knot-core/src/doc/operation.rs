//! The effect of a change on a document.

use std::sync::Arc;

use automerge::ActorId;

use crate::schema::Scalar;

/// A write or deletion of a root key.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) key: Arc<str>,
    /// The operations that it overwrites, by counter and actor.
    pub(super) overwrites: Vec<(u64, ActorId)>,
    /// The written value, if its type is supported.
    pub(super) value: Option<Scalar>,
}
