//! The values of a layer whose changes are all plain. Applying a change takes time only for the keys
//! that it writes.

use std::{collections::BTreeMap, sync::Arc};

use automerge::{ActorId, Automerge, Change};

use crate::{
    doc::operation::{Operation, OperationId},
    schema::Scalar,
};

/// A value that no operation of its layer has overwritten.
#[derive(Clone, Debug)]
pub(super) struct Live {
    pub(super) id: OperationId,
    /// The index of its change.
    pub(super) place: usize,
    pub(super) value: Scalar,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Registers {
    /// The values of each key, sorted by id.
    values: BTreeMap<Arc<str>, Vec<Live>>,
    /// The index of each actor's last change.
    last_changes: BTreeMap<ActorId, usize>,
    /// The automerge document of the layer's chunk, and its number of changes. The next chunk adds
    /// the others to it.
    pub(super) chunked: Option<(Box<Automerge>, usize)>,
}

impl Registers {
    /// Applies the plain change with the index `place`.
    pub(super) fn apply(&mut self, place: usize, change: &Change, operations: Vec<Operation>) {
        let actor = change.actor_id();
        self.last_changes.insert(actor.clone(), place);
        for (counter, operation) in (change.start_op().get()..).zip(operations) {
            let values = self.values.entry(operation.key).or_insert_with(|| Vec::with_capacity(1));
            values.retain(|live| !operation.overwrites.contains(&live.id));
            if let Some(value) = operation.value {
                let id = (counter, actor.clone());
                let at = values.partition_point(|live| live.id < id);
                values.insert(at, Live { id, place, value });
            }
        }
    }

    /// Returns the keys that have a value.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.values.iter().filter(|(_, values)| !values.is_empty()).map(|(key, _)| &**key)
    }

    /// Returns the concurrent values of a key. The value that automerge chooses comes last.
    pub(super) fn values(&self, key: &str) -> &[Live] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the indexes of the changes that have a current value, or are an actor's last one.
    pub(super) fn places(&self) -> impl Iterator<Item = usize> {
        let writers = self.values.values().flatten().map(|live| live.place);
        writers.chain(self.last_changes.values().copied())
    }

    /// Returns the same indexes, to change them.
    pub(super) fn places_mut(&mut self) -> impl Iterator<Item = &mut usize> {
        let writers = self.values.values_mut().flatten().map(|live| &mut live.place);
        writers.chain(self.last_changes.values_mut())
    }

    /// Returns the index of an actor's last change.
    pub(super) fn last_change(&self, actor: &ActorId) -> Option<usize> {
        self.last_changes.get(actor).copied()
    }
}
