//! Recently held updates or states of items, in two generations. When one is full, the older is dropped.

use foldhash::HashSet;

use super::tree::ItemKey;

/// The maximum number of ids in one generation.
const GENERATION_CAPACITY: usize = 32_768;

/// An item, and 64 bits of the hash of one of its changes or states.
type Id = (ItemKey, u64);

#[derive(Debug, Default)]
pub(super) struct Recent {
    young: HashSet<Id>,
    old: HashSet<Id>,
}

impl Recent {
    pub(super) fn holds(&self, id: &Id) -> bool {
        self.young.contains(id) || self.old.contains(id)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    pub(super) fn insert(&mut self, id: Id) {
        if self.young.len() >= GENERATION_CAPACITY {
            self.age();
        }
        self.young.insert(id);
    }

    /// Drops the older generation, and begins a new one.
    pub(super) fn age(&mut self) {
        self.old = std::mem::take(&mut self.young);
    }
}
