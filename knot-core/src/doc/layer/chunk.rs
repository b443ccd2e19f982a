//! The chunk of a layer: its applied changes, saved as one automerge document.

use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{Automerge, Change};
use bytes::Bytes;

use super::{HoldOptions, Layer, State};
use crate::{doc::validate::ValidChange, id::ChangeHash};

/// A layer waits for further rows before it rewrites its chunk, each time it has gained this many
/// operations. So the cost per change does not grow with the layer.
const OPERATIONS_PER_STEP: usize = 4_096;

impl Layer {
    /// Returns whether any stored row is outside the chunk.
    pub(in crate::doc) fn has_rows(&self) -> bool {
        self.unchunked > 0
    }

    /// Returns whether enough stored rows are outside the chunk to rewrite it.
    pub(in crate::doc) fn is_chunk_due(&self, max_unchunked: usize) -> bool {
        let steps = 1 + self.operations.len() / OPERATIONS_PER_STEP;
        self.unchunked >= max_unchunked.saturating_mul(steps)
    }

    /// Encodes the applied changes as one chunk, and returns it with the rows that it replaces.
    ///
    /// Returns `None` if the chunk does not reproduce every change byte for byte. automerge also
    /// accepts changes that it would encode differently.
    pub(in crate::doc) fn compact(&mut self) -> Option<(Bytes, Vec<u32>)> {
        self.unchunked = 0;
        let saved = AssertUnwindSafe(|| {
            let chunk = self.save()?;
            let changes = Automerge::load(&chunk).ok()?.get_changes(&[]);
            Some((chunk, changes))
        });
        let (chunk, changes) = catch_unwind(saved).ok().flatten()?;
        let same = |change: &Change| {
            let node = self.node(&ChangeHash(change.hash().0));
            node.is_some_and(|node| node.applied && node.change.raw_bytes() == change.raw_bytes())
        };
        let applied = self.nodes.iter().filter(|node| node.applied).count();
        if changes.len() != applied || !changes.iter().all(same) {
            return None;
        }
        let applied = self.nodes.iter_mut().filter(|node| node.applied);
        let replaces = applied.filter_map(|node| node.row.take()).collect();
        Some((chunk.into(), replaces))
    }

    fn save(&mut self) -> Option<Vec<u8>> {
        let registers = match &mut self.state {
            State::Plain(registers) => registers,
            State::Full(automerge) => return Some(automerge.save()),
        };
        let (mut automerge, known) = registers.chunked.take().unwrap_or_default();
        let new = self.nodes.iter().skip(known).map(|node| node.change.clone());
        automerge.apply_changes(new).ok()?;
        let chunk = automerge.save();
        registers.chunked = Some((automerge, self.nodes.len()));
        Some(chunk)
    }

    /// Creates a layer from a chunk that [`Layer::compact`] returned. Returns `None` if automerge
    /// cannot read it.
    pub(in crate::doc) fn from_chunk(
        chunk: &[u8],
        mut valid: impl FnMut(&ValidChange) -> bool,
    ) -> Option<Self> {
        let loaded = catch_unwind(AssertUnwindSafe(|| {
            let automerge = Box::new(Automerge::load(chunk).ok()?);
            let changes = automerge.get_changes(&[]);
            Some((automerge, changes))
        }));
        let (automerge, changes) = loaded.ok()??;
        let mut layer = Self::default();
        for change in changes {
            let checked = ValidChange::trusted(change)?;
            let invalid = !valid(&checked);
            layer.hold(checked, HoldOptions { row: None, invalid });
        }
        layer.nodes.iter_mut().for_each(|node| node.applied = true);
        match &mut layer.state {
            State::Plain(registers) => registers.chunked = Some((automerge, layer.nodes.len())),
            State::Full(empty) => *empty = automerge,
        }
        Some(layer)
    }
}
