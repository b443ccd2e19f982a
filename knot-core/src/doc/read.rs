//! Reads documents: the values of keys across all layers, and the changes that a peer is missing.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use super::{
    Document, LayersNotLoaded,
    base::RemainingValue,
    layer::{Node, Origin},
};
use crate::{
    id::{ChangeHash, Kind},
    schema::{Scalar, Schema, View},
};

/// Maximum number of hashes in a sample.
const MAX_SAMPLE: usize = 64;

/// The write that a value comes from.
#[derive(Clone, Debug)]
enum Source {
    /// A change in a loaded layer.
    Loaded(u32, Origin),
    /// A value of the cold layers, by its index in their summary.
    Cold(usize),
}

impl Document {
    /// Returns the view of the document, with each key merged by its rule.
    pub fn view(&self, kind: Kind, schema: &Schema) -> View {
        let mut view = View { unapplied: self.unapplied(), ..View::default() };
        for key in self.keys() {
            self.read_key(kind, schema, &key, &mut view);
        }
        view
    }

    /// Returns `view` with the given keys updated.
    pub fn refreshed<'a>(
        &self,
        kind: Kind,
        schema: &Schema,
        mut view: View,
        keys: impl IntoIterator<Item = &'a str>,
    ) -> View {
        view.unapplied = self.unapplied();
        for key in keys {
            view.fields.remove(key);
            view.conflicts.remove(key);
            self.read_key(kind, schema, key, &mut view);
        }
        view
    }

    fn read_key(&self, kind: Kind, schema: &Schema, key: &str, view: &mut View) {
        let values = self.values(key, u32::MAX);
        view.put(key, schema.rule(kind, key), values, |source| {
            let written = self.written(key, source)?;
            Some((written.author, written.time))
        });
    }

    /// Returns every key that was ever written.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let open = self.layers.values().flat_map(|layer| layer.keys());
        open.chain(self.base.written.keys().cloned()).collect()
    }

    /// Returns whether writing `value` has an effect: it differs from the current value, or
    /// resolves a conflict.
    pub(super) fn differs(&self, key: &str, value: &Scalar) -> bool {
        match self.values(key, u32::MAX).as_slice() {
            [] => *value != Scalar::Null,
            [(only, _)] => only != value,
            _ => true,
        }
    }

    /// Returns the values of a key that no later write has overwritten, from the layers up to
    /// `top`.
    ///
    /// Values of lower layers come first. Within a layer, the value that automerge chooses comes
    /// last.
    fn values(&self, key: &str, top: u32) -> Vec<(Scalar, Source)> {
        let layers = self.layers.range(..=top).map(|(number, layer)| (number, layer.values(key)));
        let found: Vec<_> = layers.filter(|(_, values)| !values.is_empty()).collect();
        if found.is_empty() {
            let rest = self.base.written.get(key).into_iter().flatten().enumerate();
            return rest
                .map(|(at, remaining)| (remaining.value.clone(), Source::Cold(at)))
                .collect();
        }
        let in_order = found.len() == 1;
        let all = found.into_iter().flat_map(|(number, values)| {
            values.into_iter().map(move |(value, id)| (value, Source::Loaded(*number, id)))
        });
        let mut all: Vec<_> = all.collect();
        if !in_order {
            let sources: Vec<_> = all.iter().map(|(_, source)| source.clone()).collect();
            all.retain(|(_, source)| !self.is_overwritten(source, &sources));
        }
        all
    }

    /// Returns the change that wrote the current value of a register. Returns `None` if the key was
    /// never written, or only in a cold layer.
    pub(super) fn last_writer(&self, key: &str) -> Option<ChangeHash> {
        let values = self.values(key, u32::MAX);
        let writers = values.iter().filter_map(|(_, source)| self.writer(source));
        // Of several maximums, this returns the last one.
        Some(writers.max_by_key(|node| !node.is_seed())?.hash)
    }

    /// Returns whether one of the other writes is in a higher layer and descends from this one.
    fn is_overwritten(&self, source: &Source, others: &[Source]) -> bool {
        let Source::Loaded(layer, _) = source else { return false };
        let Some(node) = self.writer(source) else { return false };
        let is_above =
            |other: &&Source| matches!(other, Source::Loaded(number, _) if number > layer);
        let mut writers = others.iter().filter(is_above).filter_map(|other| self.writer(other));
        writers.any(|writer| self.descends_from(writer, &node.hash))
    }

    fn writer(&self, source: &Source) -> Option<&Node> {
        match source {
            Source::Loaded(number, id) => self.layers.get(number)?.writer(id),
            Source::Cold(_) => None,
        }
    }

    /// Returns whether `ancestor` is an ancestor of `node`. Both must be in loaded layers.
    fn descends_from(&self, node: &Node, ancestor: &ChangeHash) -> bool {
        let (mut seen, mut next) = (HashSet::new(), vec![node]);
        while let Some(node) = next.pop() {
            for parent in &node.parents {
                if parent == ancestor {
                    return true;
                }
                if seen.insert(parent) {
                    next.extend(self.node(parent));
                }
            }
        }
        false
    }

    fn written(&self, key: &str, source: &Source) -> Option<RemainingValue> {
        match source {
            Source::Cold(at) => self.base.written.get(key)?.get(*at).cloned(),
            Source::Loaded(..) => {
                let (author, time) = self.writer(source)?.written();
                Some(RemainingValue { value: Scalar::Null, author, time })
            }
        }
    }

    /// Returns the values of a key in the layers up to `top`, to be kept when these layers become
    /// cold.
    pub(super) fn remaining_values(&self, key: &str, top: u32) -> Vec<RemainingValue> {
        let values = self.values(key, top).into_iter();
        let keep = |(value, source): (Scalar, Source)| {
            let written = self.written(key, &source)?;
            Some(RemainingValue { value, ..written })
        };
        values.filter_map(keep).collect()
    }

    /// Returns a sample of at most 64 hashes: the heads, then changes at doubling distances from
    /// the newest.
    pub fn sample(&self) -> Vec<ChangeHash> {
        let mut sample: Vec<_> = self.heads.iter().copied().take(MAX_SAMPLE / 2).collect();
        let nodes: Vec<_> = self.layers.values().flat_map(|layer| layer.nodes()).collect();
        let mut back = 2;
        while let Some(node) = nodes.len().checked_sub(back).and_then(|at| nodes.get(at)) {
            sample.push(node.hash);
            back *= 2;
        }
        sample.extend(&self.base.heads);
        sample.truncate(MAX_SAMPLE);
        sample
    }

    /// Returns the held changes that are not ancestors of `have`, dependencies first.
    ///
    /// # Errors
    /// Some of these changes may be in cold layers.
    pub fn changes_since(&self, have: &[ChangeHash]) -> Result<Vec<Bytes>, LayersNotLoaded> {
        let known = self.with_ancestors(have);
        if self.is_shortened() || !self.base.heads.iter().all(|head| known.contains(head)) {
            return Err(LayersNotLoaded);
        }
        let nodes = self.layers.values().flat_map(|layer| layer.nodes());
        Ok(nodes.filter(|node| !known.contains(&node.hash)).map(Node::bytes).collect())
    }

    /// Returns the changes that lead from one state to another, dependencies first. If the later state is not held,
    /// returns all changes after the earlier one. The whole history must be loaded.
    pub(crate) fn changes_between(&self, from: &[ChangeHash], to: &[ChangeHash]) -> Vec<Bytes> {
        let is_held = !to.is_empty() && to.iter().all(|head| self.has(head));
        let (known, wanted) = (self.with_ancestors(from), self.with_ancestors(to));
        let nodes = self.layers.values().flat_map(|layer| layer.nodes());
        let new = nodes.filter(|node| !known.contains(&node.hash));
        new.filter(|node| !is_held || wanted.contains(&node.hash)).map(Node::bytes).collect()
    }

    /// Returns these hashes, and those of their ancestors that loaded changes name.
    fn with_ancestors(&self, heads: &[ChangeHash]) -> HashSet<ChangeHash> {
        let (mut found, mut next) = (HashSet::new(), heads.to_vec());
        while let Some(hash) = next.pop() {
            if found.insert(hash) {
                next.extend(self.node(&hash).into_iter().flat_map(|node| &node.parents));
            }
        }
        found
    }
}
