//! Merges the concurrent values of a text by line, from the value that their authors had read.

use std::collections::{BTreeSet, HashSet};

use super::{Change, History, Node};
use crate::{
    id::ChangeHash,
    lines::{Overlap, merge_lines},
    schema::Scalar,
};

/// Maximum number of concurrent writes to merge. Each pair of them costs a pass over the history.
const MAX_WRITES: usize = 8;

impl History {
    /// Merges the concurrent values of a key by line. A removed value counts as an empty text.
    ///
    /// Returns `None` if the key has no conflict, if a value is not a text, or if the values have no
    /// single base. The base is the last value that the authors of two of them had both seen. The
    /// result is the same on every server with the same changes.
    ///
    /// An [`Overlap`] is returned only for two values: `mine` is the one that sorts first.
    pub fn merge_text(&self, key: &str) -> Option<Result<String, Overlap>> {
        let writes = self.latest_writes(key, |_| true)?;
        let texts: BTreeSet<_> = writes.iter().map(|(_, text)| text).collect();
        if texts.len() < 2 || writes.len() > MAX_WRITES {
            return None;
        }
        let base = self.single_base(key, &writes)?;
        let is_pair = texts.len() == 2;
        let mut texts = texts.into_iter();
        let first = texts.next()?.clone();
        let merged = texts.try_fold(first, |merged, text| merge_lines(&base, &merged, text));
        (merged.is_ok() || is_pair).then_some(merged)
    }

    /// Returns the base of these writes, if every two of them with different texts have the same.
    fn single_base(&self, key: &str, writes: &[(ChangeHash, String)]) -> Option<String> {
        let seen: Vec<_> = writes.iter().map(|(hash, text)| (self.ancestors(hash), text)).collect();
        let mut bases = BTreeSet::new();
        for (at, (mine, text)) in seen.iter().enumerate() {
            for (theirs, _) in seen.iter().take(at).filter(|(_, other)| other != text) {
                let shared =
                    self.latest_writes(key, |hash| mine.contains(hash) && theirs.contains(hash))?;
                if shared.is_empty() {
                    bases.insert(String::new());
                }
                bases.extend(shared.into_iter().map(|(_, text)| text));
            }
        }
        bases.pop_first().filter(|_| bases.is_empty())
    }

    /// Returns the writes of a key among some changes that no other of these changes overwrites.
    /// Returns `None` if one of the values is not a text.
    fn latest_writes(
        &self,
        key: &str,
        among: impl Fn(&ChangeHash) -> bool,
    ) -> Option<Vec<(ChangeHash, String)>> {
        let (mut writes, mut overwritten) = (Vec::new(), HashSet::new());
        for node in self.newest_first() {
            if !overwritten.contains(&node.hash) {
                if !node.applied || !among(&node.hash) {
                    continue;
                }
                match Change::of(node).fields.into_iter().rfind(|(name, _)| name == key) {
                    None => continue,
                    Some((_, Scalar::Text(text))) => writes.push((node.hash, text)),
                    Some((_, Scalar::Null)) => writes.push((node.hash, String::new())),
                    Some((_, Scalar::Bool(_) | Scalar::Int(_))) => return None,
                }
            }
            overwritten.extend(node.parents.iter().copied());
        }
        // An edit beats every seed.
        let is_edit =
            |(hash, _): &(ChangeHash, String)| !self.document.node(hash).is_some_and(Node::is_seed);
        if writes.iter().any(is_edit) {
            writes.retain(is_edit);
        }
        Some(writes)
    }

    /// Returns a change and everything that it depends on.
    fn ancestors(&self, change: &ChangeHash) -> HashSet<ChangeHash> {
        let mut found = HashSet::from([*change]);
        for node in self.newest_first() {
            if found.contains(&node.hash) {
                found.extend(&node.parents);
            }
        }
        found
    }

    /// Returns all changes, each before its dependencies.
    fn newest_first(&self) -> impl Iterator<Item = &Node> {
        self.document.layers.values().flat_map(|layer| layer.nodes()).rev()
    }
}
