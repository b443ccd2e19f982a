//! Finds the items of a list with keys in its earlier state.

use std::collections::{BTreeMap, BTreeSet};

use super::items::{ItemId, Items, Origins, Slot};

const REPEATED: &str = "two of its items would have the same key; remove or rename one";

/// An item before an edit.
type Earlier<'a, T> = (&'a ItemId, &'a T);

/// Chooses among the earlier items that have the key of an item, and returns the index.
type Choice<'a, T> = &'a dyn Fn(&Slot, &T, &[Earlier<'_, T>]) -> Option<usize>;

/// Returns the earlier item of each item, or the reason if the edit must fail.
///
/// The key decides. Only twins need more: there, the id comes first, then `is_same`, and then the order.
pub(in crate::schema) fn origins<'a, T, K: Ord>(
    before: &'a Items<T>,
    after: &Items<T>,
    key: impl Fn(&T) -> K,
    is_same: impl Fn(&ItemId, &T, &T) -> bool,
) -> Result<Origins<'a, T>, &'static str> {
    let mut free = BTreeMap::<K, Vec<Earlier<'a, T>>>::new();
    for (id, old) in before.stored() {
        free.entry(key(old)).or_default().push((id, old));
    }
    let keys = Vec::from_iter(after.iter().map(key));
    let mut origins: Origins<'a, T> = vec![None; keys.len()];
    let choices: [Choice<'_, T>; 3] = [
        &|slot, _, all| all.iter().position(|(id, _)| slot.id.as_ref() == Some(*id)),
        &|_, new, all| all.iter().position(|&(id, old)| all.len() > 1 && is_same(id, old, new)),
        &|_, _, all| (!all.is_empty()).then_some(0),
    ];
    for choose in choices {
        for (((slot, new), key), origin) in after.slots().zip(&keys).zip(&mut origins) {
            if origin.is_none()
                && let Some(all) = free.get_mut(key)
            {
                *origin = choose(slot, new, all).map(|at| all.remove(at));
            }
        }
    }
    // Twins can stay, but no item can join them.
    let with_origin = || keys.iter().zip(&origins);
    let kept = BTreeSet::from_iter(with_origin().filter_map(|(key, origin)| origin.and(Some(key))));
    let new = with_origin().filter(|(_, origin)| origin.is_none()).map(|(key, _)| key);
    check_unique(kept.into_iter().chain(new))?;

    // The remaining items are new, unless their keys were changed in place.
    let mut unclaimed = BTreeMap::from_iter(free.into_values().flatten());
    for ((slot, _), origin) in after.slots().zip(&mut origins) {
        if origin.is_none() {
            *origin = slot.id.as_ref().and_then(|id| unclaimed.remove_entry(id));
        }
    }
    Ok(origins)
}

/// Returns the reason why the edit must fail, if a key occurs twice.
pub(in crate::schema) fn check_unique<K: Ord>(
    mut keys: impl Iterator<Item = K>,
) -> Result<(), &'static str> {
    let mut seen = BTreeSet::new();
    if keys.all(|key| seen.insert(key)) { Ok(()) } else { Err(REPEATED) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first letter of an item is its key, and its id is its earlier value.
    fn ids(before: &[&'static str], change: fn(&mut Items<&'static str>)) -> Option<String> {
        let slot = |value: &str| Slot { id: Some(value.into()), moved: false };
        let before = Items::of(before.iter().map(|value| (slot(value), *value)));
        let mut after = before.clone();
        change(&mut after);
        let found = origins(&before, &after, |item| item.chars().next(), |_, old, new| old == new);
        let id =
            |origin: &Option<Earlier<'_, &str>>| origin.map_or("-".into(), |one| one.0.to_string());
        found.ok().map(|all| Vec::from_iter(all.iter().map(id)).join(" "))
    }

    #[test]
    fn the_key_comes_before_the_place() {
        let of = |change| ids(&["a1", "b1"], change).unwrap();
        assert_eq!(of(|all| *all = vec!["b2", "c1", "a1"].into()), "b1 - a1");
        assert_eq!(of(|all| (all[0], all[1]) = ("b2", "a2")), "b1 a1");
        assert_eq!(of(|all| (all[0], all[1]) = ("b2", "c1")), "b1 -");
        assert_eq!(of(|all| all[0] = "c1"), "a1 b1");
    }

    #[test]
    fn twins_stay_apart_and_get_no_third() {
        let of = |change| ids(&["a1", "a2", "b1"], change);
        assert_eq!(of(|all| *all = vec!["a3", "a4"].into()).unwrap(), "a1 a2");
        assert_eq!(of(|all| *all = vec!["a3", "a1"].into()).unwrap(), "a2 a1");
        assert_eq!(of(|all| *all = vec!["a2"].into()).unwrap(), "a2");
        assert_eq!(of(|all| (all[0], all[1]) = ("a2", "a1")).unwrap(), "a1 a2 b1");
        assert_eq!(of(|all| all.push("a3")), None);
        assert_eq!(of(|all| all[0] = "b2"), None);
        assert_eq!(of(|all| all.extend(["c1", "c2"])), None);
    }
}
