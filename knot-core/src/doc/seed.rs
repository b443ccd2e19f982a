//! Seeds: first changes that are the same on every server that writes equal values.

use uuid::Uuid;

use super::{Document, EditError, Held, validate};
use crate::{
    clock::Timestamp,
    digest,
    id::{Author, ServerId},
    schema::Puts,
};

impl Document {
    /// Gives an empty document its first change, without an author, a time or an actor of this server.
    pub(crate) fn seed(&mut self, puts: &Puts) -> Result<Option<Held>, EditError> {
        let nobody = Author::Server(ServerId(Uuid::nil()));
        let write = |actor| Self::default().write(puts.clone(), nobody, Timestamp(0), || actor);
        // Two different changes must never share an actor, also if another release encodes them differently.
        let Some(draft) = write([0; 16])? else { return Ok(None) };
        let actor = digest::of(&draft.bytes).first_chunk().copied().unwrap_or_default();
        let seed = write(actor)?.and_then(|seed| validate::change(&seed.bytes).ok());
        Ok(self.receive(vec![seed.ok_or(EditError::Failed)?]).held.pop())
    }
}
