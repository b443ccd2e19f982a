//! A sorted sequence that finds an item by its rank, so that counting and skipping visit no items.

use std::ops::Range;

/// The maximum number of items in a chunk. An insertion moves half of them on average.
const MAX_CHUNK_LEN: usize = 512;

/// Items in ascending order, which the caller maintains. No chunk is empty.
pub(super) struct Sorted<T>(Vec<Chunk<T>>);

struct Chunk<T> {
    /// The rank of the first item.
    start: usize,
    items: Vec<T>,
}

impl<T> Chunk<T> {
    fn end(&self) -> usize {
        self.start + self.items.len()
    }
}

impl<T> Sorted<T> {
    /// Creates a sequence from items that are already sorted.
    pub(super) fn new(items: Vec<T>) -> Self {
        let starts = (0..items.len()).step_by(MAX_CHUNK_LEN);
        let mut items = items.into_iter();
        let chunk = |start| Chunk { start, items: items.by_ref().take(MAX_CHUNK_LEN).collect() };
        Self(starts.map(chunk).collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.last().map_or(0, Chunk::end)
    }

    /// Returns the number of leading items for which `is_before` holds.
    pub(super) fn rank(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let at = self.0.partition_point(|chunk| chunk.items.last().is_some_and(&is_before));
        let within = |chunk: &Chunk<T>| chunk.start + chunk.items.partition_point(&is_before);
        self.0.get(at).map_or(self.len(), within)
    }

    /// Returns the items with these ranks.
    pub(super) fn get(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = &T> {
        let last = self.0.partition_point(|chunk| chunk.start < ranks.end);
        let chunks = self.0.get(self.chunk_of(ranks.start)..last).unwrap_or_default();
        chunks.iter().flat_map(move |chunk| {
            let from = ranks.start.saturating_sub(chunk.start);
            chunk.items.get(from..ranks.end.min(chunk.end()) - chunk.start).unwrap_or_default()
        })
    }

    /// Inserts an item before the one with this rank, or at the end.
    pub(super) fn insert(&mut self, rank: usize, item: T) {
        let at = self.chunk_of(rank).min(self.0.len().saturating_sub(1));
        let Some(chunk) = self.0.get_mut(at) else {
            return self.0.push(Chunk { start: 0, items: vec![item] });
        };
        chunk.items.insert(rank.min(chunk.end()) - chunk.start, item);
        if chunk.items.len() > MAX_CHUNK_LEN {
            let items = chunk.items.split_off(MAX_CHUNK_LEN / 2);
            chunk.items.shrink_to_fit();
            self.0.insert(at + 1, Chunk { start: 0, items });
        }
        self.renumber(at);
    }

    /// Replaces the item with this rank, if there is one.
    pub(super) fn replace(&mut self, rank: usize, item: T) {
        let at = self.chunk_of(rank);
        let old = self.0.get_mut(at).and_then(|chunk| chunk.items.get_mut(rank - chunk.start));
        if let Some(old) = old {
            *old = item;
        }
    }

    /// Removes the item with this rank, if there is one.
    pub(super) fn remove(&mut self, rank: usize) {
        let at = self.chunk_of(rank);
        let Some(chunk) = self.0.get_mut(at) else { return };
        chunk.items.remove(rank - chunk.start);
        if chunk.items.is_empty() {
            self.0.remove(at);
        } else if chunk.items.len() < chunk.items.capacity() / 4 {
            chunk.items.shrink_to_fit();
        }
        self.renumber(at);
    }

    /// Returns the position of the chunk that contains a rank, or the number of chunks.
    fn chunk_of(&self, rank: usize) -> usize {
        self.0.partition_point(|chunk| chunk.end() <= rank)
    }

    /// Corrects the starts of the chunks from this position on.
    fn renumber(&mut self, from: usize) {
        let mut start = from.checked_sub(1).and_then(|at| self.0.get(at)).map_or(0, Chunk::end);
        for chunk in self.0.iter_mut().skip(from) {
            chunk.start = start;
            start = chunk.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn behaves_like_a_sorted_vector_while_it_grows_and_shrinks() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut model: Vec<u32> = (0..1_300).map(|n| n * 7).collect();
        let mut sorted = Sorted::new(model.clone());
        for insertions in [0.9, 0.0, 0.8] {
            for _ in 0..4_000 {
                if rng.random_bool(insertions) {
                    let item = rng.random_range(0..10_000);
                    let rank = sorted.rank(|other| *other < item);
                    assert_eq!(rank, model.partition_point(|other| *other < item));
                    sorted.insert(rank, item);
                    model.insert(rank, item);
                } else {
                    for _ in 0..model.len().min(2) {
                        let rank = rng.random_range(0..model.len());
                        sorted.remove(rank);
                        model.remove(rank);
                    }
                }
                assert_eq!(sorted.len(), model.len());
                let start = rng.random_range(0..=model.len());
                let ranks = start..model.len().min(start + rng.random_range(0..600));
                assert!(sorted.get(ranks.clone()).rev().eq(model[ranks].iter().rev()));
            }
            assert!(sorted.get(0..sorted.len()).eq(&model));
        }
    }
}
