//! The actors with which this process continues a layer that it has loaded again.
//!
//! A shortened layer keeps the last change of each actor, so it would grow with a new actor for each load.
//!
//! So the actor follows from a random seed of this run. Damage or a failed commit replaces the
//! seed, which is never stored.

use crate::{digest, id::DocId};

/// The seed of the actors. It is never stored, and differs in each run.
pub(super) struct Actors([u8; 32]);

impl Actors {
    pub(super) fn new(seed: [u8; 32]) -> Self {
        Self(digest::of(&seed))
    }

    /// Returns the actor for a layer. It is the same until [`Self::renew`].
    pub(super) fn of(&self, doc: DocId, layer: u32) -> [u8; 16] {
        let layer = layer.to_be_bytes();
        let parts: [&[u8]; 4] =
            [&self.0, doc.kind.as_str().as_bytes(), doc.uuid.as_bytes(), &layer];
        digest::of_parts(parts).first_chunk().copied().unwrap_or_default()
    }

    /// Replaces all actors. Call it whenever the store may have lost a change, whose sequence number
    /// its actor would use again.
    pub(super) fn renew(&mut self) {
        *self = Self::new(self.0);
    }
}
