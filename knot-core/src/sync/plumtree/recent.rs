//! The ids of recently held updates, in two generations. When one is full, the older is dropped.

use foldhash::HashSet;

use super::UpdateId;

/// The maximum number of ids in one generation.
const GENERATION_CAPACITY: usize = 32_768;

#[derive(Debug, Default)]
pub(super) struct Recent {
    young: HashSet<UpdateId>,
    old: HashSet<UpdateId>,
}

impl Recent {
    pub(super) fn holds(&self, id: &UpdateId) -> bool {
        self.young.contains(id) || self.old.contains(id)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    pub(super) fn insert(&mut self, id: UpdateId) {
        if self.young.len() >= GENERATION_CAPACITY {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(id);
    }
}
