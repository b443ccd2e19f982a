//! Recent changes, from which a response that contains a list gets its causality token.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use super::{CausalityToken, MAX_DOCUMENTS, Replica};
use crate::{
    id::{ChangeHash, DocId, Id, Kind},
    schema::Entity,
};

/// The last changed documents of each kind with their times, at most as many as fit into a token.
#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<Kind, VecDeque<(Duration, DocId)>>);

impl Recent {
    /// Records that a document was changed or deleted.
    pub(super) fn note(&mut self, now: Duration, doc: DocId) {
        let changed = self.0.entry(doc.kind).or_default();
        changed.retain(|(_, other)| *other != doc);
        changed.push_back((now, doc));
        let excess = changed.len().saturating_sub(MAX_DOCUMENTS);
        changed.drain(..excess);
    }

    /// Returns the documents changed since `from`, newest last.
    fn since(&self, kind: Kind, from: Duration) -> impl Iterator<Item = DocId> {
        let changed = self.0.get(&kind).into_iter().flatten();
        changed.filter(move |(at, _)| *at >= from).map(|(_, doc)| *doc)
    }
}

impl Replica {
    /// Returns the documents of a type that were deleted since `mark`, or whose deleted content has
    /// changed, and advances it. With `None`, or after very many deletions, returns all deleted ones.
    ///
    /// Unlike a watch, this includes every deletion that an earlier read has shown.
    pub fn deleted_since<E: Entity>(&self, mark: &mut Option<u64>) -> Vec<Id<E>> {
        self.shown.read(|index| {
            let missed = mark.replace(index.deletions).map(|mark| index.deletions.abs_diff(mark));
            let missed = missed.and_then(|missed| usize::try_from(missed).ok());
            let id = |doc: &DocId| (doc.kind == E::KIND).then(|| Id::from_uuid(doc.uuid));
            match missed.and_then(|missed| index.last_deleted.len().checked_sub(missed)) {
                Some(known) => index.last_deleted.range(known..).filter_map(id).collect(),
                None => index.tombstones.keys().filter_map(id).collect(),
            }
        })
    }

    /// Returns a causality token for documents of a type that changed within the last `within`.
    ///
    /// It covers the documents that `wanted` accepts and all deletions, at most the newest
    /// [`MAX_DOCUMENTS`]. Call this after reading a list: another server that receives the token
    /// will not show an older list.
    ///
    /// The times of changes from before the start are not stored, so the last ones count as made at
    /// the start. A token that asks for too much only costs time.
    pub fn recent<E: Entity>(
        &self,
        within: Duration,
        wanted: impl Fn(Id<E>) -> bool,
    ) -> CausalityToken {
        let from = self.began.elapsed().saturating_sub(within);
        let changed = self.shown.read(|index| {
            let changed = index.recent.since(E::KIND, from).filter_map(|doc| {
                if index.tombstones.contains_key(&doc) {
                    return Some((doc, vec![ChangeHash::TOMBSTONE]));
                }
                Some((doc, index.documents.get(&doc)?.heads.to_vec()))
            });
            changed.collect::<Vec<_>>()
        });
        let mut token = CausalityToken::new();
        for (doc, heads) in changed {
            if heads == [ChangeHash::TOMBSTONE] || wanted(Id::from_uuid(doc.uuid)) {
                token.add(doc, &heads);
            }
        }
        token
    }
}
