//! Plain changes: those that knot reads and writes without automerge.
//!
//! To apply a change, automerge walks through the operations of the whole document. A flat document
//! needs only a register for each key. So a layer uses automerge's state only after it has received
//! a change that is not plain.
//!
//! Every server must apply the same changes, so automerge must accept every plain change, and read
//! it as `layer/registers.rs` does. A plain change is one that automerge itself could have written:
//! it has the form that [`is_plain`] checks, continues the sequence numbers of its actor and the
//! counters of its dependencies, and overwrites only values that its author had seen.
//!
//! Each chunk is still saved and read back by automerge. Reading a document as a struct still takes
//! time for each key, once after each change. So does an edit of a plain struct; the setters of
//! `Edit` do not. The MySQL and Redis stores write the whole view in each commit.

use std::{
    num::NonZeroU64,
    panic::{AssertUnwindSafe, catch_unwind},
};

use automerge::{
    ActorId, Change, ExpandedChange,
    legacy::{Key, ObjectId, Op, OpId, OpType},
};

use super::{
    operation::{Operation, OperationId},
    scalar::to_automerge,
};
use crate::{clock::Timestamp, id::ChangeHash, schema::Scalar};

/// Length of an actor id, in bytes.
const ACTOR_ID_LEN: usize = 16;

/// The parts of a change other than its operations.
pub(super) struct Header {
    pub(super) actor: ActorId,
    pub(super) seq: u64,
    /// The counter of the first operation.
    pub(super) first_counter: u64,
    pub(super) deps: Vec<ChangeHash>,
    pub(super) message: String,
    pub(super) time: Timestamp,
}

/// Returns whether a change has the form of a plain one: it writes supported scalars, deletes values
/// of earlier changes, and contains nothing else.
pub(super) fn is_plain(change: &Change, operations: &[Operation]) -> bool {
    let is_earlier = |(counter, _): &OperationId| *counter < change.start_op().get();
    let is_usual = |Operation { key, overwrites, value, deletes }: &Operation| {
        !key.is_empty()
            && (value.is_some() || (*deletes && !overwrites.is_empty()))
            && overwrites.iter().all(is_earlier)
            && overwrites.is_sorted_by(|previous, next| previous < next)
    };
    let is_used = |actor: &ActorId| {
        let mut overwritten = operations.iter().flat_map(|operation| &operation.overwrites);
        actor != change.actor_id() && overwritten.any(|(_, other)| other == actor)
    };
    change.actor_id().to_bytes().len() == ACTOR_ID_LEN
        && change.extra_bytes().is_empty()
        && change.deps().is_sorted_by(|previous, next| previous < next)
        && change.other_actor_ids().is_sorted_by(|previous, next| previous < next)
        && change.other_actor_ids().iter().all(is_used)
        && !operations.is_empty()
        && operations.iter().all(is_usual)
}

/// Creates the change that automerge would create for these keys, byte for byte. `current` returns
/// the values that a key has in the layer.
pub(super) fn write<'a>(
    header: Header,
    puts: Vec<(String, Scalar)>,
    current: impl Fn(&str) -> Vec<(&'a OperationId, &'a Scalar)>,
) -> Option<Change> {
    let mut operations = Vec::with_capacity(puts.len());
    for (key, value) in puts {
        let current = current(&key);
        let operation = |action, overwrites: &[(&OperationId, &Scalar)]| Op {
            action,
            obj: ObjectId::Root,
            key: Key::Map(key.as_str().into()),
            pred: overwrites.iter().map(|((counter, by), _)| OpId::new(*counter, by)).collect(),
            insert: false,
        };
        // See `Layer::write_with_automerge`.
        if current.len() > 1 || current.iter().any(|(_, found)| **found == value) {
            operations.push(operation(OpType::Delete, &current));
            operations.push(operation(OpType::Put(to_automerge(value)), &[]));
        } else {
            operations.push(operation(OpType::Put(to_automerge(value)), &current));
        }
    }
    let change = ExpandedChange {
        operations,
        actor_id: header.actor,
        author: None,
        hash: None,
        seq: header.seq,
        start_op: NonZeroU64::new(header.first_counter)?,
        time: header.time.0,
        message: Some(header.message),
        deps: header.deps.into_iter().map(|dep| automerge::ChangeHash(dep.0)).collect(),
        extra_bytes: Vec::new(),
    };
    catch_unwind(AssertUnwindSafe(|| Change::from(change))).ok()
}

#[cfg(test)]
mod tests;
