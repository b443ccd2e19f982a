//! Refuses changes of a list without keys that build on an unreadable item, or that would lose or misplace unknown members.

use std::collections::{BTreeMap, BTreeSet};

use super::items::{ItemId, Items, Slot};
use crate::schema::{
    knowledge::{Knowledge, Transfers},
    value::UNREADABLE,
};

const AMBIGUOUS: &str = "its items have members of another version, and this edit does not show which item is which; \
    use `move_item`, `insert` and `remove`, change one item at a time, or give a list of structs a `[Key(member)]`";

/// Checks a change of a list, and returns the reason if the edit must fail.
///
/// `origins` has the earlier id of each item of `after`. `key` makes values comparable.
pub(in crate::schema) fn check<T, K: Ord>(
    before: &Items<T>,
    after: &[(&Slot, &T)],
    origins: &[Option<(&ItemId, &T)>],
    key: impl Fn(&T) -> K,
    knowledge: impl Fn(&str) -> Knowledge,
    transfers: &mut Transfers,
) -> Result<(), &'static str> {
    if origins.iter().any(Option::is_none) {
        transfers.insert()?;
    }
    let mut unknown =
        Vec::from_iter(before.stored().map(|(id, old)| (id, old, knowledge(id.as_str()))));
    unknown.retain(|(.., knowledge)| *knowledge != Knowledge::Full);
    if unknown.is_empty() {
        return Ok(());
    }
    let (mut kept, mut inserted) = (BTreeMap::new(), BTreeSet::new());
    let (mut found_by_value, mut assigned) = (BTreeSet::new(), BTreeSet::new());
    let mut unmoved = Vec::new();
    for (&(slot, value), origin) in after.iter().zip(origins) {
        let Some((id, old)) = *origin else {
            inserted.insert(key(value));
            continue;
        };
        if slot.id.as_ref() != Some(id) {
            found_by_value.insert(key(value));
        } else if key(old) != key(value) {
            assigned.insert(key(value));
        }
        kept.insert(id, key(value));
        unmoved.extend((!slot.moved).then_some(id));
    }
    let mut order = before.stored();
    let is_reordered = !unmoved.into_iter().all(|id| order.any(|(other, _)| other == id));
    // How many items had each value, and the values that have left their item.
    let (mut counts, mut released) = (BTreeMap::<K, usize>::new(), BTreeSet::new());
    for (id, old) in before.stored() {
        *counts.entry(key(old)).or_default() += 1;
        released.extend(Some(key(old)).filter(|old| kept.get(id) != Some(old)));
    }
    for (id, old, knowledge) in unknown {
        let (old, new) = (key(old), kept.get(id));
        let is_copied = inserted.contains(&old);
        if knowledge == Knowledge::Unreadable && (new.is_none() || is_copied || is_reordered) {
            return Err(UNREADABLE);
        }
        let has_twin = is_copied || counts.get(&old).is_some_and(|count| *count > 1);
        let is_swapped = new != Some(&old)
            && (assigned.contains(&old) || new.is_some_and(|new| released.contains(new)));
        if is_swapped || (has_twin && found_by_value.contains(&old)) {
            return Err(AMBIGUOUS);
        }
        if new.is_none() {
            transfers.remove(knowledge)?;
        }
    }
    Ok(())
}

/// Returns the id and the value of each earlier item, and its new value unless it is removed.
pub(in crate::schema) fn outcomes<'a, T>(
    before: &'a Items<T>,
    after: &[(&Slot, &'a T)],
    origins: &[Option<(&ItemId, &T)>],
) -> Vec<(&'a str, &'a T, Option<&'a T>)> {
    let pairs = after.iter().zip(origins);
    let kept = BTreeMap::from_iter(
        pairs.filter_map(|(&(_, new), origin)| origin.map(|(id, _)| (id.as_str(), new))),
    );
    before.stored().map(|(id, old)| (id.as_str(), old, kept.get(id.as_str()).copied())).collect()
}
