//! Seeds: first changes that are the same on every server that writes equal values.

use super::{
    Document, EditError, Held,
    layer::{Layer, Node},
    validate,
};
use crate::{
    digest,
    schema::{Puts, SEED_AUTHOR, SEED_TIME, is_seed},
};

impl Document {
    /// Gives an empty document its first change, without an author, a time or an actor of this server.
    pub(crate) fn seed(&mut self, puts: &Puts) -> Result<Option<Held>, EditError> {
        let write = |actor| Self::default().write(puts.clone(), SEED_AUTHOR, SEED_TIME, || actor);
        // Two different changes must never share an actor, also if another release encodes them differently.
        let Some(draft) = write([0; 16])? else { return Ok(None) };
        let actor = digest::of(&draft.bytes).first_chunk().copied().unwrap_or_default();
        let seed = write(actor)?.and_then(|seed| validate::change(&seed.bytes).ok());
        Ok(self.receive(vec![seed.ok_or(EditError::Failed)?]).held.pop())
    }
}

impl Layer {
    /// Returns whether edits belong in a higher layer, because this one has a seed. They then also beat other
    /// seeds on earlier releases, which choose the value of the highest layer.
    pub(super) fn begins_with_seed(&self) -> bool {
        self.nodes().first().is_some_and(|first| first.parents.is_empty() && first.is_seed())
    }
}

impl Node {
    pub(super) fn is_seed(&self) -> bool {
        is_seed(self.written())
    }
}
