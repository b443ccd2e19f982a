//! An edit's changes to counters, lists and texts. The keys for this depend on the run that commits the
//! edit, so `resolve.rs` derives them later.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Fields, Scalar, item_keys::with_id, knowledge::Transfers, runs::TextEdit};

/// The changes to counters and lists, by the key of each field.
#[derive(Clone, Debug, Default)]
pub(crate) struct Intents {
    /// The amount to add to each counter.
    pub(crate) additions: BTreeMap<&'static str, i128>,
    /// All items of each changed list, in their new order.
    pub(crate) lists: BTreeMap<&'static str, Vec<Wanted>>,
    pub(crate) texts: BTreeMap<&'static str, TextEdit>,
    /// The count of each counter that is reset, before the additions.
    pub(crate) counts: BTreeMap<&'static str, i64>,
    /// The values of each list that is reset.
    pub(crate) new_lists: BTreeMap<&'static str, Vec<Scalar>>,
    /// The changed entries of each map of structs, and the items that paths lead through, with their ids.
    pub(crate) entries: BTreeMap<&'static str, Vec<(String, ItemEdit)>>,
    /// The keys `name/<key>` of the entries with structs that the edit removes or revokes.
    pub(crate) removals: BTreeSet<String>,
    /// The keys that a `Revocable` or a `Clearable` has removed without finding them. They are written although they have no value.
    pub(crate) revoked: BTreeSet<String>,
    /// The `lists` that were empty, and have been assigned. Equal assignments on several nodes count once.
    pub(crate) filled: BTreeSet<&'static str>,
    /// The lists and maps of structs that the edit has changed or reset.
    pub(super) changed: BTreeSet<&'static str>,
    pub(super) transfers: Transfers,
    /// Whether the edit depends on stored runs of texts: it removes an item, or fills a text or a list.
    pub(super) needs_runs: bool,
    /// Whether the edit creates its document, or one entry, with values that are the same on every server.
    pub(crate) is_seed: bool,
    /// Whether the author has seen only the values that readers get; see `unseen.rs`.
    pub(crate) is_blind: bool,
    /// Whether the edit may become several changes.
    pub(crate) is_large: bool,
    /// Whether the edit is a revert or an undelete. The history bounds its size, and no limit does.
    pub(crate) has_any_size: bool,
    /// The changes of an edit that builds on an earlier state. It has nothing else.
    pub(crate) forked: Vec<Bytes>,
    /// The totals of other writers that a revert takes from the history; see `structs/lasting.rs`.
    pub(crate) copied_totals: Fields,
    /// Whether the new value may be an outdated copy. It then changes no counter, and lowers no largest value.
    pub(super) may_be_stale: bool,
    /// The items with one key whose conflict the edit resolves.
    pub(super) twins: Option<Box<TwinItems>>,
    /// A key that a setter could not write, and the reason. It fails the edit.
    pub(crate) refusal: Option<(String, &'static str)>,
}

/// The items of a list that have one key; see `twins.rs`.
#[derive(Clone, Debug)]
pub(super) struct TwinItems {
    pub(super) list: String,
    /// The stored key of the member that identifies the items, up to its first `/`.
    pub(super) member: String,
    /// Their ids in the order of the list, each after those of the items around the list.
    pub(super) ids: Vec<String>,
}

/// An item of a list after an edit.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    /// `None` for a new item.
    pub(crate) id: Option<String>,
    /// `None` if the item keeps its value.
    pub(crate) value: Option<Scalar>,
    pub(crate) moved: bool,
    /// Empty unless the item is a struct.
    pub(crate) members: ItemEdit,
}

/// The changes to the members of a struct in a list or a map. Their keys lack the item's id.
#[derive(Clone, Debug, Default)]
pub(crate) struct ItemEdit {
    pub(crate) values: Fields,
    pub(crate) intents: Intents,
    /// Whether it is known not to depend on the stored runs of the item's texts.
    pub(super) ignores_runs: bool,
}

impl From<Fields> for ItemEdit {
    fn from(values: Fields) -> Self {
        Self { values, ..Self::default() }
    }
}

impl ItemEdit {
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty() && self.intents.is_empty()
    }

    /// Drops the values of some keys, also inside the entries of maps.
    pub(super) fn omit(&mut self, is_omitted: &dyn Fn(&str) -> bool) {
        self.values.retain(|key, _| !is_omitted(key));
        for (id, entry) in self.intents.entries.values_mut().flatten() {
            entry.omit(&|key| is_omitted(&with_id(key, id)));
        }
    }
}

impl Intents {
    /// Returns the changes so far to the members of an entry or an item.
    pub(super) fn of_item(&mut self, name: &str, id: &str) -> Option<&mut ItemEdit> {
        let mut entries = self.entries.get_mut(name).into_iter().flatten();
        let entry = entries.find(|(other, _)| other == id).map(|(_, members)| members);
        let mut items = self.lists.get_mut(name).into_iter().flatten();
        entry.or(items.find(|item| item.id.as_deref() == Some(id)).map(|item| &mut item.members))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.refusal.is_none()
            && self.twins.is_none()
            && self.lists.is_empty()
            && self.texts.is_empty()
            && self.entries.is_empty()
            && self.removals.is_empty()
            && self.counts.is_empty()
            && self.new_lists.is_empty()
            && self.additions.values().all(|amount| *amount == 0)
    }
}
