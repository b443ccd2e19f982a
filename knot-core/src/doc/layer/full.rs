//! Applies, reads and writes the changes of a layer with automerge, once the layer holds a change
//! that is not plain.
//!
//! automerge gets the changes as one batch, or one by one if the batch fails. After a fork, the
//! whole layer is applied again.

use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{
    ActorId, Automerge, Change, ROOT, ReadDoc,
    transaction::{CommitOptions, Transactable},
};

use super::{Layer, Origin, State};
use crate::{
    clock::Timestamp,
    doc::{
        EditError,
        scalar::{from_automerge, to_automerge},
    },
    schema::Scalar,
};

pub(super) fn keys(automerge: &Automerge) -> Vec<String> {
    automerge.keys(ROOT).collect()
}

pub(super) fn values(automerge: &Automerge, key: &str) -> Vec<(Scalar, Origin)> {
    let values = automerge.get_all(ROOT, key).unwrap_or_default().into_iter();
    let ours = |(value, id)| Some((from_automerge(&value)?, Origin::Operation(id)));
    values.filter_map(ours).collect()
}

impl Layer {
    /// Lets automerge decide what is applied from now on. Call [`Layer::apply_held`] before you read
    /// the layer.
    pub(in crate::doc) fn use_automerge(&mut self) {
        if self.is_plain() {
            self.state = State::Full(Box::default());
            self.nodes.iter_mut().for_each(|node| node.applied = false);
        }
    }

    /// Replaces the automerge document by an empty one.
    fn clear(&mut self) {
        if let State::Full(automerge) = &mut self.state {
            **automerge = Automerge::new();
        }
    }

    /// Applies all held changes again, after a fork may have a new winner.
    ///
    /// Another process may write with this process's actor id, so the next edit gets a new one.
    pub(in crate::doc) fn rebuild(&mut self) {
        self.actor = None;
        self.state = State::Full(Box::default());
        self.nodes.iter_mut().for_each(|node| node.applied = false);
        self.apply_held();
    }

    /// Applies all held changes that can be applied: in one batch, or one by one if the batch
    /// fails.
    pub(in crate::doc) fn apply_held(&mut self) {
        let places = if self.is_plain() { Vec::new() } else { self.applicable() };
        if places.is_empty() {
            return;
        }
        if self.try_apply(&places) {
            places.into_iter().for_each(|place| self.set_applied(place));
        } else {
            self.apply_one_by_one(&places);
        }
    }

    /// Applies changes one by one, after automerge failed on the batch and may be in any state.
    /// Starts from the changes applied before, and leaves out each one that automerge fails on.
    fn apply_one_by_one(&mut self, places: &[usize]) {
        self.restore();
        for place in places {
            if !self.may_apply(*place) {
                continue;
            }
            if self.try_apply(&[*place]) {
                self.set_applied(*place);
            } else {
                self.restore();
            }
        }
    }

    /// Rebuilds the automerge document from the applied changes.
    pub(super) fn restore(&mut self) {
        self.clear();
        let applied = self.nodes.iter().enumerate().filter(|(_, node)| node.applied);
        let places: Vec<_> = applied.map(|(place, _)| place).collect();
        if !self.try_apply(&places) {
            // automerge accepted them before, but in several batches.
            self.clear();
            for place in places {
                self.try_apply(&[place]);
            }
        }
    }

    /// Applies changes in one batch, and returns whether automerge accepted all of them. After a
    /// failure, its document is in an undefined state.
    fn try_apply(&mut self, places: &[usize]) -> bool {
        let State::Full(automerge) = &mut self.state else { return true };
        let changes = places.iter().filter_map(|place| self.nodes.get(*place));
        let changes: Vec<_> = changes.map(|node| node.change.clone()).collect();
        let result = catch_unwind(AssertUnwindSafe(|| automerge.apply_changes(changes).is_ok()));
        let arrived = |place: &usize| {
            let hash = self.nodes.get(*place).map(|node| automerge::ChangeHash(node.hash.0));
            hash.is_some_and(|hash| automerge.get_change_meta_by_hash(&hash).is_some())
        };
        matches!(result, Ok(true)) && places.iter().all(arrived)
    }

    fn may_apply(&self, place: usize) -> bool {
        self.nodes.get(place).is_some_and(|node| {
            !node.applied
                && !node.lost_fork
                && !node.invalid
                && node.deps.iter().all(|dep| self.nodes.get(*dep).is_some_and(|dep| dep.applied))
        })
    }

    /// Returns the indexes of the changes that can be applied, in an order in which they can be.
    fn applicable(&self) -> Vec<usize> {
        let mut ready: Vec<bool> = self.nodes.iter().map(|node| node.applied).collect();
        let mut places = Vec::new();
        for (place, node) in self.nodes.iter().enumerate() {
            let may = !node.applied && !node.lost_fork && !node.invalid;
            if may && node.deps.iter().all(|dep| ready.get(*dep).copied().unwrap_or(false)) {
                places.push(place);
                if let Some(ready) = ready.get_mut(place) {
                    *ready = true;
                }
            }
        }
        places
    }

    /// Writes keys in one change, which automerge applies at once.
    pub(super) fn write_with_automerge(
        &mut self,
        puts: Vec<(String, Scalar)>,
        message: String,
        time: Timestamp,
        actor: ActorId,
    ) -> Result<Change, EditError> {
        let State::Full(automerge) = &mut self.state else { return Err(EditError::Failed) };
        let commit = AssertUnwindSafe(|| {
            automerge.set_actor(actor);
            let mut transaction = automerge.transaction();
            for (key, value) in puts {
                // automerge ignores a write of a value that is already there, even if it is one of
                // several concurrent values. A concurrent write could then win over this one.
                let current = transaction.get_all(ROOT, key.as_str())?;
                let same = |(found, _): &(_, _)| from_automerge(found).as_ref() == Some(&value);
                if current.len() > 1 || current.iter().any(same) {
                    transaction.delete(ROOT, key.as_str())?;
                }
                transaction.put(ROOT, key, to_automerge(value))?;
            }
            let options = CommitOptions::default().with_message(message).with_time(time.0);
            transaction.commit_with(options);
            Ok::<_, automerge::AutomergeError>(automerge.get_last_local_change())
        });
        match catch_unwind(commit) {
            Ok(Ok(Some(change))) => Ok(change),
            failed => {
                self.roll_back();
                match failed {
                    Ok(Err(error)) => Err(EditError::Automerge(error)),
                    _ => Err(EditError::Failed),
                }
            }
        }
    }
}
