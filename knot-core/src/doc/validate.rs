//! Validation of changes before they reach automerge.
//!
//! automerge 0.12 panics, loops or allocates without limit on some malformed input, and does not
//! verify the checksum of a change. So only single, uncompressed changes of limited size are
//! accepted. Their hash is computed here, and panics while parsing are caught.
//!
//! These are the known bugs of automerge 0.12.0, each with its workaround and its test:
//!
//! - Marks in a change make automerge panic while it unwinds from a panic. That aborts the process;
//!   `catch_unwind` does not help. Reject changes that do more than write scalars to root keys.
//!   (`changes_with_more_than_root_scalars_are_rejected`)
//! - If a change overwrites an operation on another key, the result depends on how changes are
//!   batched. Hold such a change, but never apply it.
//!   (`a_change_that_overwrites_another_key_is_held_but_not_applied`)
//! - The same happens if it overwrites an operation that its author cannot have seen. Hold it too,
//!   and never apply it. (`applied_changes_follow_from_held_changes_alone`)
//! - The same happens if it uses the id of an earlier operation. Apply only changes that descend
//!   from their actor's previous one, with higher counters.
//!   (`a_change_that_repeats_an_operation_id_is_held_but_not_applied`)
//! - `Change::from_bytes` accepts a change with a wrong checksum. Compare our own hash of the
//!   bytes. (`invalid_changes_are_rejected`)
//! - If an actor's sequence numbers have a gap, or two changes share one, `apply_changes` panics or
//!   queues the change forever. Resolve forks first. Catch panics in each call, then check which
//!   changes were applied. (`unappliable_is_held_and_passed_on`,
//!   `the_change_with_the_lower_hash_wins_a_fork`)
//! - Resolving a conflict with the value that already wins only deletes the other values. A
//!   concurrent write can then replace it unnoticed. Delete and write the key in one change.
//!   (`a_write_that_resolves_a_conflict_survives_a_concurrent_write`)
//! - A read at unknown heads returns an empty document. Look up heads from outside first.
//!   (`history_shows_authors_and_restores_any_state`)
//! - Some changes that automerge applies come out of a saved document with different bytes. Read
//!   each chunk back before it replaces its changes; if they differ, keep the changes as received.
//!   (`changes_that_automerge_encodes_differently_are_stored_unchanged`)
//! - `load` can allocate 6 GB for a saved document of 600 bytes. Accept only single changes from
//!   peers. Chunks come from our own disk, with a checksum.
//!
//! After a panic, the server rebuilds the automerge document from the changes that were applied
//! before. It retries the change at its next start.

use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{
    Change, ScalarValue,
    legacy::{self, Key, ObjectId, OpType},
};
use bytes::Bytes;

use super::{commit_message, operation::Operation, scalar};
use crate::{clock::Timestamp, digest, id::ChangeHash};

/// Maximum length of a change, in bytes: 1 MiB. Fixed by the protocol.
pub const MAX_CHANGE: usize = 1 << 20;
/// Maximum number of dependencies of a change. Fixed by the protocol.
pub const MAX_DEPS: usize = 1_024;
/// Maximum number of operations in a change. Fixed by the protocol.
pub const MAX_OPERATIONS: usize = 4_096;
/// Maximum length of a commit message, in bytes. It has room for an author, a layer and
/// [`MAX_BELOW`](super::MAX_BELOW) heads. Fixed by the protocol.
pub const MAX_MESSAGE: usize = 24 << 10;

/// The first four bytes of an automerge chunk. Four bytes of checksum and one of type follow.
const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
const TYPE_CHANGE: u8 = 1;

/// A change that cannot be held. The peer that sent it violates the protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidChange {
    /// The change is longer than [`MAX_CHANGE`].
    #[error("change too long: {0} bytes, the limit is {MAX_CHANGE}")]
    TooLong(usize),
    /// The bytes are not exactly one uncompressed change.
    #[error("not a single uncompressed change")]
    NotAChange,
    /// The checksum does not match the content.
    #[error("the checksum of the change does not match its content")]
    Checksum,
    /// automerge cannot parse the change.
    #[error("automerge cannot parse the change")]
    Unparsable,
    /// The change does more than write scalars to root keys, or delete root keys.
    #[error("the change does more than write or delete scalars at root keys")]
    NotFlat,
    /// The change has too many dependencies or operations, or too long a message.
    #[error("the change exceeds the limits of the protocol")]
    PastLimits,
}

/// A change that has passed validation.
#[derive(Clone, Debug)]
pub struct ValidChange {
    /// The hash of the change.
    pub hash: ChangeHash,
    /// The number of the change's layer.
    pub layer: u32,
    /// The dependencies in the same layer.
    pub deps: Vec<ChangeHash>,
    /// The dependencies in lower layers.
    pub below: Vec<ChangeHash>,
    /// The encoded change, exactly as received.
    pub bytes: Bytes,
    pub(super) change: Change,
    pub(super) operations: Vec<Operation>,
}

impl ValidChange {
    /// Wraps a change that passed validation earlier.
    pub(super) fn trusted(change: Change) -> Option<Self> {
        let operations = operations(&change).ok()?;
        Some(Self::of(change, operations, Bytes::new()))
    }

    /// Wraps a change that automerge just created here. It must meet the same limits as changes
    /// from peers.
    pub(super) fn own(change: Change) -> Result<Self, InvalidChange> {
        let bytes = Bytes::copy_from_slice(change.raw_bytes());
        if bytes.len() > MAX_CHANGE {
            return Err(InvalidChange::TooLong(bytes.len()));
        }
        within_limits(&change)?;
        let operations = operations(&change)?;
        Ok(Self::of(change, operations, bytes))
    }

    fn of(change: Change, operations: Vec<Operation>, bytes: Bytes) -> Self {
        let meta = commit_message::read(change.message());
        let deps = change.deps().iter().map(|dep| ChangeHash(dep.0)).collect();
        let hash = ChangeHash(change.hash().0);
        let (layer, below) = (meta.layer, meta.below);
        Self { hash, layer, deps, below, bytes, change, operations }
    }

    /// Returns all dependencies, in the same layer and below.
    pub fn parents(&self) -> impl Iterator<Item = &ChangeHash> {
        self.deps.iter().chain(&self.below)
    }

    /// Returns the values that the change writes.
    #[cfg(feature = "sim")]
    pub(crate) fn written(&self) -> crate::schema::Fields {
        let put = |one: &Operation| Some((one.key.to_string(), one.value.clone()?));
        self.operations.iter().filter_map(put).collect()
    }

    /// Returns the time of the change, by the clock of the server that accepted it.
    pub fn time(&self) -> Timestamp {
        Timestamp(self.change.timestamp())
    }
}

/// Validates an encoded change. The result depends on these bytes alone.
pub fn change(bytes: &Bytes) -> Result<ValidChange, InvalidChange> {
    if bytes.len() > MAX_CHANGE {
        return Err(InvalidChange::TooLong(bytes.len()));
    }
    let (magic, checksum, content) = match (bytes.get(..4), bytes.get(4..8), bytes.get(8..)) {
        (Some(magic), Some(checksum), Some(content)) => (magic, checksum, content),
        _ => return Err(InvalidChange::NotAChange),
    };
    if magic != MAGIC || content.first() != Some(&TYPE_CHANGE) {
        return Err(InvalidChange::NotAChange);
    }
    let digest = digest::of(content);
    if !digest.starts_with(checksum) {
        return Err(InvalidChange::Checksum);
    }
    let change = catch_unwind(AssertUnwindSafe(|| Change::from_bytes(bytes.to_vec()).ok()))
        .ok()
        .flatten()
        .ok_or(InvalidChange::Unparsable)?;
    if change.hash().0 != digest || change.raw_bytes() != bytes.as_ref() {
        return Err(InvalidChange::Unparsable);
    }
    within_limits(&change)?;
    let operations = operations(&change)?;
    Ok(ValidChange::of(change, operations, bytes.clone()))
}

fn within_limits(change: &Change) -> Result<(), InvalidChange> {
    let message = change.message().map_or(0, str::len);
    let is_valid =
        change.deps().len() <= MAX_DEPS && change.len() <= MAX_OPERATIONS && message <= MAX_MESSAGE;
    if is_valid { Ok(()) } else { Err(InvalidChange::PastLimits) }
}

/// Returns whether the stored bytes of a change are undamaged, by their checksum.
pub(crate) fn is_intact(bytes: &[u8]) -> bool {
    let (Some(checksum), Some(content)) = (bytes.get(4..8), bytes.get(8..)) else { return false };
    digest::of(content).starts_with(checksum)
}

fn operations(change: &Change) -> Result<Vec<Operation>, InvalidChange> {
    let decoded = catch_unwind(AssertUnwindSafe(|| change.decode().operations));
    let operations = decoded.map_err(|_| InvalidChange::Unparsable)?;
    operations.into_iter().map(flat).collect::<Option<_>>().ok_or(InvalidChange::NotFlat)
}

/// Converts an operation. Returns `None` for everything that flat documents do not use: objects,
/// lists, text, marks and counters. So this part of automerge never processes bytes from peers.
fn flat(operation: legacy::Op) -> Option<Operation> {
    let value = match &operation.action {
        OpType::Put(ScalarValue::Counter(_) | ScalarValue::Unknown { .. }) => return None,
        OpType::Put(value) => scalar::from_scalar(value),
        OpType::Delete => None,
        _ => return None,
    };
    let Key::Map(key) = operation.key else { return None };
    if operation.insert || operation.obj != ObjectId::Root {
        return None;
    }
    let overwrites = operation.pred.iter().map(|id| (id.0, id.1.clone())).collect();
    let deletes = operation.action == OpType::Delete;
    Some(Operation { key: key.as_str().into(), overwrites, value, deletes })
}
