//! The oracle's model of lists. It never compares two positions: it knows only the orders that
//! clients have asked for.

use std::collections::{BTreeMap, BTreeSet};

use crate::schema::{
    Fields, Scalar, Wanted,
    item_keys::with_id,
    list::{last_reset, position_key, positions, value_key},
};

/// An item at one of its places.
#[derive(Debug)]
struct Placed {
    id: String,
    /// Tells the places of an item apart.
    position: String,
    /// Whether this edit has put the item there.
    is_new: bool,
}

/// The effect of an edit on a list.
#[derive(Debug)]
pub(super) struct ListEdit {
    /// The items that the client wanted, in their order.
    items: Vec<Placed>,
    pub(super) removed: Vec<String>,
    /// The values, if the edit has reset the list.
    reset: Option<Vec<Scalar>>,
    /// For a reset: the number of the last reset that it has seen, and whether it only repeats that reset.
    follows: (u64, bool),
}

impl ListEdit {
    /// Takes the ids and positions from a change, and adds the values that it must contain to `puts`.
    pub(super) fn learn(
        name: &str,
        before: &[(String, String)],
        wanted: &[Wanted],
        is_seed: bool,
        written: &Fields,
        puts: &mut Fields,
    ) -> Result<Self, String> {
        let mut old: BTreeMap<_, _> = before.iter().map(|(id, at)| (&**id, &**at)).collect();
        let new: BTreeMap<_, _> = positions(written, name).into_iter().collect();
        let mut new_ids: Vec<_> = new.keys().copied().filter(|id| !old.contains_key(id)).collect();
        if is_seed {
            // These ids are hashes. The values still show whether the order is right.
            new_ids.sort_by_key(|id| new.get(id).copied());
        }
        let unmoved =
            || wanted.iter().filter(|item| !item.moved).filter_map(|item| item.id.as_ref());
        let mut earlier = before.iter();
        let is_tied =
            |id: &str| before.iter().filter(|(_, at)| old.get(id) == Some(&&**at)).count() > 1;
        if unmoved().all(|id| earlier.any(|(other, _)| other == id))
            && let Some(id) = unmoved().find(|id| new.contains_key(id.as_str()) && !is_tied(id))
        {
            return Err(format!("item {id} got a new position, although it did not move"));
        }
        let (mut new_ids, mut items) = (new_ids.into_iter(), Vec::new());
        for item in wanted {
            let id = item.id.as_deref().or_else(|| new_ids.next()).ok_or("an item is missing")?;
            let (was, now) = (old.remove(id), new.get(id).copied());
            let position = now.or(was).unwrap_or_default().to_owned();
            puts.extend(item.value.clone().map(|value| (value_key(name, id), value)));
            let members = item.members.values.iter();
            puts.extend(members.map(|(key, value)| (with_id(key, id), value.clone())));
            puts.extend(now.map(|now| (position_key(name, id), Scalar::Text(now.to_owned()))));
            items.push(Placed { id: id.to_owned(), position, is_new: now.is_some() && now != was });
        }
        for id in old.keys() {
            puts.extend(
                [position_key(name, id), value_key(name, id)].map(|key| (key, Scalar::Null)),
            );
        }
        Ok(Self {
            items,
            removed: old.into_keys().map(str::to_owned).collect(),
            reset: None,
            follows: (0, false),
        })
    }

    /// Like [`ListEdit::learn`], for a reset. Its change must place one item for each value.
    pub(super) fn learn_reset(
        name: &str,
        before: &[(String, String)],
        values: &[Scalar],
        last: u64,
        written: &Fields,
        puts: &mut Fields,
    ) -> Result<Self, String> {
        let placed = positions(written, name);
        if placed.len() != values.len() {
            return Err(format!("a reset to {} items has placed {}", values.len(), placed.len()));
        }
        let mut removed = Vec::from_iter(before.iter().map(|(id, _)| id.clone()));
        removed.retain(|old| placed.iter().all(|(id, _)| id != old));
        let keys = |id: &str| [position_key(name, id), value_key(name, id)];
        puts.extend(removed.iter().flat_map(|id| keys(id)).map(|key| (key, Scalar::Null)));
        let mut items = Vec::new();
        for ((id, position), value) in placed.into_iter().zip(values) {
            puts.extend(
                keys(id).into_iter().zip([Scalar::Text(position.to_owned()), value.clone()]),
            );
            items.push(Placed { id: id.to_owned(), position: position.to_owned(), is_new: true });
        }
        let follows = (last, last_reset(written, name) == 0);
        Ok(Self { items, removed, reset: Some(values.to_vec()), follows })
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &String> {
        self.items.iter().map(|item| &item.id)
    }

    /// Returns each run of items that the edit has placed, with the positions on both sides of it.
    fn runs(&self) -> Vec<([Option<&str>; 2], &[Placed])> {
        let groups: Vec<_> = self.items.chunk_by(|one, next| one.is_new == next.is_new).collect();
        let runs = groups.iter().enumerate().filter(|(_, run)| run.iter().all(|item| item.is_new));
        runs.map(|(at, run)| {
            let left = at.checked_sub(1).and_then(|left| groups.get(left)?.last());
            let right = groups.get(at + 1).and_then(|right| right.first());
            ([left, right].map(|item| item.map(|item| item.position.as_str())), *run)
        })
        .collect()
    }
}

/// Checks a list against all its edits. `saw` tells for two of them, by index, whether the first has seen the
/// second.
pub(super) fn check(
    name: &str,
    fields: &Fields,
    edits: &[&ListEdit],
    saw: impl Fn(usize, usize) -> bool,
) -> Result<(), String> {
    let shown = positions(fields, name);
    let resets = || edits.iter().enumerate().filter(|(_, edit)| edit.reset.is_some());
    for (_, one) in resets() {
        let is_equal = |other: &ListEdit| one.reset == other.reset && one.follows == other.follows;
        if resets().any(|(_, other)| is_equal(other) && !one.ids().eq(other.ids())) {
            return Err(format!("list `{name}` has got different items from equal resets"));
        }
    }
    let is_replaced = |id: &String| resets().any(|(_, other)| other.removed.contains(id));
    if resets().next().is_some() && resets().all(|(_, one)| one.ids().any(is_replaced)) {
        return Err(format!("list `{name}` has resets that remove each other's items"));
    }
    // Only a reset that has seen a removal brings the item back.
    let returns = |at: usize, id: &String| {
        resets().any(|(later, reset)| saw(later, at) && reset.ids().any(|other| other == id))
    };
    let removals =
        edits.iter().enumerate().flat_map(|(at, edit)| edit.removed.iter().map(move |id| (at, id)));
    let removed: BTreeSet<_> =
        removals.filter(|(at, id)| !returns(*at, id)).map(|(_, id)| id).collect();
    let concurrent = |one, other| !saw(one, other) && !saw(other, one);
    let all = edits.iter().flat_map(|edit| &edit.items).map(|item| &item.id);
    let expected: BTreeSet<_> =
        all.filter(|id| !removed.contains(id)).map(String::as_str).collect();
    if expected != shown.iter().map(|(id, _)| *id).collect() {
        return Err(format!("list `{name}` must have the items {expected:?}"));
    }
    // The indexes of those items that are still at these places.
    let indexes = |items: &[Placed]| -> Vec<usize> {
        let index = |item: &Placed| shown.iter().position(|at| *at == (&*item.id, &*item.position));
        items.iter().filter_map(index).collect()
    };
    if let Some(edit) = edits.iter().find(|edit| !indexes(&edit.items).is_sorted()) {
        let order: Vec<_> = edit.items.iter().map(|item| &item.id).collect();
        return Err(format!("list `{name}` must keep the order {order:?}"));
    }
    let mut runs = BTreeMap::<_, Vec<(usize, Vec<usize>)>>::new();
    for (at, edit) in edits.iter().enumerate() {
        for (gap, run) in edit.runs() {
            let (own, others) = (indexes(run), runs.entry(gap).or_default());
            let overlaps =
                |other: &[usize]| own.first() < other.last() && other.first() < own.last();
            // Resets and seeds can place the same items.
            let overlaps =
                |other: &[usize]| overlaps(other) && !own.iter().any(|at| other.contains(at));
            if others.iter().any(|(other, run)| overlaps(run) && concurrent(at, *other)) {
                return Err(format!("list `{name}` interleaves two runs of items at one place"));
            }
            others.push((at, own));
        }
    }
    Ok(())
}
