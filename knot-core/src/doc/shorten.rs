//! Documents that have forgotten the history of their only loaded layer; see `layer/shorten.rs`.

use super::{Document, Layer, validate::ValidChange};

/// How many changes a document forgets at a time, at least.
const MIN_FORGOTTEN: usize = 6;
/// How many further changes a document keeps, after it had to be loaded again for its history.
const KEPT_AFTER_RELOAD: usize = 64;

impl Document {
    /// Forgets the history if that saves enough memory. The store must have all changes.
    pub(crate) fn shorten(&mut self) {
        let least = MIN_FORGOTTEN.min(self.layering.max_unchunked).max(1);
        if self.may_shorten()
            && self.next >= self.shorten_from
            && let Some(layer) = self.layers.values_mut().next()
        {
            layer.shorten(least);
            self.is_reloaded &= !layer.is_shortened();
        }
    }

    /// Returns whether the document has one loaded layer and one head, and the store has its base.
    pub(super) fn may_shorten(&self) -> bool {
        let is_settled = !self.grown && !self.damaged && self.stored_first == self.base.first;
        is_settled && self.layers.len() == 1 && self.heads.len() == 1
    }

    /// Marks a document whose history was needed, as it may be again soon.
    pub(crate) fn keeping_history(self) -> Self {
        let kept = KEPT_AFTER_RELOAD.min(self.layering.max_unchunked);
        Self { shorten_from: self.next.saturating_add(kept.try_into().unwrap_or(u32::MAX)), ..self }
    }

    /// Undoes [`Document::keeping_history`].
    pub(crate) fn stop_keeping_history(&mut self) -> &mut Self {
        self.shorten_from = 0;
        self
    }

    /// Like [`Document::shorten`], also for a history that was just loaded and should be kept.
    pub(crate) fn forget_history(&mut self) {
        // No layer is below the first one, so none can have become cold.
        self.grown &= self.layers.keys().any(|number| *number != self.base.first);
        self.stop_keeping_history().shorten();
    }

    pub(crate) fn is_shortened(&self) -> bool {
        self.shortened_layer().is_some()
    }

    /// Returns whether the next edit should open a layer, which needs the forgotten history.
    pub(crate) fn needs_history_to_write(&self) -> bool {
        self.shortened_layer().is_some_and(|(_, layer)| layer.len() >= self.layering.max_changes)
    }

    /// Returns whether receiving these changes needs the forgotten history.
    pub(crate) fn needs_history_for(&self, changes: &[ValidChange]) -> bool {
        self.shortened_layer().is_some_and(|(number, layer)| {
            changes.iter().any(|change| change.layer != number) || !layer.is_extended_by(changes)
        })
    }

    fn shortened_layer(&self) -> Option<(u32, &Layer)> {
        let (number, layer) = self.layers.first_key_value()?;
        layer.is_shortened().then_some((*number, layer))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use crate::{
        clock::Timestamp,
        doc::{Document, Held, LayerPolicy, Stored, StoredChange, validate},
        id::{Author, Kind},
        schema::{Scalar, Schema},
    };

    /// A document that is shortened whenever possible, its stored changes, and a twin that never is.
    struct Twins {
        short: Document,
        stored: Stored,
        whole: Document,
        reloads: u8,
    }

    const LAYERING: LayerPolicy = LayerPolicy { max_changes: 1_000, max_unchunked: 1 };

    impl Twins {
        fn new() -> Self {
            let [short, whole] = [(); 2].map(|()| Document::new(LAYERING));
            Self { short, stored: Stored::default(), whole, reloads: 0 }
        }

        fn edit(&mut self, me: u8, key: u8, value: u8) -> Option<Held> {
            let puts = [(key.to_string(), Scalar::Int(value.into()))].into();
            let actor = || std::array::from_fn(|n| if n == 0 { me } else { self.reloads });
            let held = self.short.edit(puts, Author::User(Uuid::nil()), Timestamp(0), actor);
            let held = held.unwrap()?;
            let receipt = self.whole.receive(vec![validate::change(&held.bytes).unwrap()]);
            assert_eq!(receipt.held.len(), 1);
            self.store(std::slice::from_ref(&held));
            Some(held)
        }

        fn receive(&mut self, changes: &[Held]) {
            let changes = changes.iter().map(|held| validate::change(&held.bytes).unwrap());
            let changes: Vec<_> = changes.collect();
            if self.short.needs_history_for(&changes) {
                self.short = Document::load(&self.stored, LAYERING).0;
                self.reloads += 1;
            }
            let receipt = self.short.receive(changes.clone());
            assert_eq!(receipt.held.len(), self.whole.receive(changes).held.len());
            self.store(&receipt.held);
        }

        fn store(&mut self, held: &[Held]) {
            self.stored.changes.extend(held.iter().map(StoredChange::from));
            self.short.grown = false;
            self.short.shorten();
            let [short, whole] = [&self.short, &self.whole]
                .map(|one| (one.heads(), one.view(Kind::new("note"), &Schema::new())));
            assert_eq!(short, whole);
            assert_eq!(short.1.unapplied, 0);
        }
    }

    #[test]
    fn edits_in_turn_need_no_history() {
        let mut servers = [Twins::new(), Twins::new()];
        for n in 0..200 {
            let held = servers[usize::from(n % 2)].edit(n % 2, n % 3, n).unwrap();
            servers[usize::from(1 - n % 2)].receive(&[held]);
        }
        for Twins { short, reloads, .. } in servers {
            assert_eq!((short.layers[&0].nodes().len(), reloads), (3, 0));
        }
    }

    #[test]
    fn questions_about_the_last_changes_and_their_repetition_need_no_history() {
        let (mut author, mut peer) = (Twins::new(), Twins::new());
        let burst = Vec::from_iter((0..64).map(|n| author.edit(0, 0, n).unwrap()));
        peer.receive(&burst);
        peer.receive(&burst);
        assert_eq!((peer.short.layers[&0].nodes().len(), peer.reloads), (1, 0));
        for held in &burst {
            assert_eq!(peer.short.holds(&validate::change(&held.bytes).unwrap().hash), Ok(true));
        }
    }

    proptest! {
        #[test]
        fn a_shortened_document_shows_the_same_as_a_whole_one(
            steps in prop::collection::vec((0..3_u8, 0..3_u8, 0..3_u8, 0..5_u8), 0..60),
        ) {
            let mut servers = [(); 3].map(|()| Twins::new());
            let (mut log, mut received) = (Vec::new(), [0; 3]);
            for (me, key, value, lag) in steps {
                let (server, received) = (&mut servers[usize::from(me)], &mut received[usize::from(me)]);
                if lag > 0 {
                    server.receive(&log[*received..]);
                    *received = log.len();
                }
                log.extend(server.edit(me, key, value));
            }
        }
    }
}
