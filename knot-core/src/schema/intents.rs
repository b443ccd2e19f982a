//! An edit's changes to counters and lists. The keys for this depend on the run that commits the
//! edit, so `resolve.rs` derives them later.

use std::collections::BTreeMap;

use super::Scalar;

/// The changes to counters and lists, by the key of each field.
#[derive(Clone, Debug, Default)]
pub(crate) struct Intents {
    /// The amount to add to each counter.
    pub(crate) additions: BTreeMap<&'static str, i128>,
    /// All items of each changed list, in their new order.
    pub(crate) lists: BTreeMap<&'static str, Vec<Wanted>>,
    /// The count of each counter that is reset, before the additions.
    pub(crate) counts: BTreeMap<&'static str, i64>,
    /// The values of each list that is reset.
    pub(crate) new_lists: BTreeMap<&'static str, Vec<Scalar>>,
    /// Whether the edit creates its document with a change that is the same on every server.
    pub(crate) is_seed: bool,
    /// A key that a setter could not write, and the reason. It fails the edit.
    pub(crate) refusal: Option<(String, &'static str)>,
}

/// An item of a list after an edit.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    /// `None` for a new item.
    pub(crate) id: Option<String>,
    /// `None` if the item keeps its value.
    pub(crate) value: Option<Scalar>,
    pub(crate) moved: bool,
}

impl Intents {
    pub(crate) fn is_empty(&self) -> bool {
        self.refusal.is_none()
            && self.lists.is_empty()
            && self.counts.is_empty()
            && self.new_lists.is_empty()
            && self.additions.values().all(|amount| *amount == 0)
    }
}
