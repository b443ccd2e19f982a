//! Seeds: first changes that are the same on every server that writes equal values.
//!
//! A seed's actor follows from its bytes, so equal seeds have one hash. A seed counts as earlier
//! than every edit: readers know it by its author and time, and ignore its value next to a
//! concurrent edit. The first edit after a seed also opens a layer, so it wins on servers that only
//! compare layers.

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        clock::Timestamp,
        id::Author,
        schema::{Fields, Scalar},
    };

    /// Earlier releases know no seeds when they read: they choose the last of the concurrent values.
    #[test]
    fn an_edit_of_a_seeded_document_comes_after_any_other_seed() {
        let fields = |keys: &str, value| {
            Fields::from_iter(keys.chars().map(|key| (key.to_string(), Scalar::Int(value))))
        };
        let mut document = Document::default();
        document.seed(&fields("z", 1).into()).unwrap();
        document
            .edit(fields("z", 2), Author::User(uuid::Uuid::nil()), Timestamp(1), || [1; 16])
            .unwrap();
        let late = Document::default().seed(&fields("abcz", 3).into()).unwrap().unwrap();
        document.receive(vec![validate::change(&late.bytes).unwrap()]);
        let values = document.remaining_values("z", u32::MAX).into_iter().map(|one| one.value);
        assert_eq!(Vec::from_iter(values), [Scalar::Int(3), Scalar::Int(2)]);
    }
}
