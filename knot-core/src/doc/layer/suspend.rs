//! Converts a shortened layer to its stored form, and back.

use super::{Few, Layer, Node, State, registers::Registers};
use crate::doc::{
    base::SuspendedLayer,
    plain_change,
    validate::{self, ValidChange},
};

/// Maximum number of kept changes. With more, the next edit had better open a layer, so that their
/// values join the summary of the cold layers.
const MAX_KEPT: usize = 32;

impl Layer {
    /// Returns the stored form, unless the layer is not shortened or keeps too many changes.
    pub(in crate::doc) fn suspend(&self, next_row: u32) -> Option<SuspendedLayer> {
        let State::Plain(registers) = &self.state else { return None };
        if !self.is_shortened() || self.nodes.len() > MAX_KEPT {
            return None;
        }
        let mut changes =
            Vec::from_iter(self.nodes.iter().map(|node| (node.bytes(), Vec::<u64>::new())));
        for (id, held) in &self.operations {
            // In a plain layer, no two operations have the same id.
            let held = held.first()?;
            if !registers.values(&held.key).iter().any(|live| live.id == *id) {
                changes.get_mut(held.place)?.1.push(id.0);
            }
        }
        changes.iter_mut().for_each(|(_, overwritten)| overwritten.sort_unstable());
        Some(SuspendedLayer {
            changes,
            forgotten: self.forgotten.try_into().ok()?,
            unchunked: self.unchunked.try_into().ok()?,
            next_row,
        })
    }

    /// Reverses [`Layer::suspend`], and also returns the layer's number.
    pub(in crate::doc) fn resume(stored: &SuspendedLayer) -> Option<(u32, Self)> {
        let mut layer = Self {
            forgotten: stored.forgotten.try_into().ok()?,
            unchunked: stored.unchunked.try_into().ok()?,
            ..Self::default()
        };
        let (mut registers, mut number) = (Registers::default(), 0);
        for (place, (bytes, overwritten)) in stored.changes.iter().enumerate() {
            let checked = validate::change(bytes).ok()?;
            number = checked.layer;
            let ValidChange { hash, deps, below, change, mut operations, .. } = checked;
            if !plain_change::is_plain(&change, &operations) {
                return None;
            }
            // The result says nothing here, because overwritten operations may be forgotten.
            layer.hold_operations(place, &change, &operations, &[]);
            for (counter, operation) in (change.start_op().get()..).zip(&mut operations) {
                if overwritten.binary_search(&counter).is_ok() {
                    operation.value = None;
                }
            }
            registers.apply(place, &change, operations);
            layer.places.insert(hash, place);
            layer
                .by_actor
                .entry((change.actor_id().clone(), change.seq()))
                .or_default()
                .push(place);
            layer.nodes.push(Node {
                hash,
                deps: Few::new(),
                covers: place,
                parents: deps.into_iter().chain(below).collect(),
                change,
                applied: true,
                lost_fork: false,
                invalid: false,
                row: None,
            });
        }
        layer.heads.insert(layer.nodes.last()?.hash);
        layer.state = State::Plain(registers);
        layer.is_shortened().then_some((number, layer))
    }
}
