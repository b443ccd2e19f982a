//! Finds the fewest writes that give a list the wanted items in the wanted order.

use std::collections::{BTreeMap, BTreeSet};

use super::{position_key, positions, value_key};
use crate::schema::{
    Fields, Scalar, Unstorable, Writer,
    intents::Wanted,
    item_keys::{keys_of, split, with_id},
    position::Position,
};

/// Maximum length of a position, in bytes.
const MAX_POSITION_LEN: usize = 1_024;

/// Returns the keys and values to write. The members of the wanted items must be resolved.
pub(in crate::schema) fn arrange(
    fields: &Fields,
    name: &str,
    wanted: Vec<Wanted>,
    writer: &mut Writer,
) -> Result<Vec<(String, Scalar)>, Unstorable> {
    let mut removed: BTreeMap<_, _> = positions(fields, name).into_iter().collect();
    let position = |item: &Wanted| Position::parse(removed.remove(item.id.as_deref()?)?);
    let old: Vec<_> = wanted.iter().map(position).collect();
    let unmoved = wanted.iter().zip(&old).enumerate().filter(|(_, (item, _))| !item.moved);
    let mut staying =
        ascending(unmoved.filter_map(|(at, (item, old))| Some((at, (old.as_ref()?, &item.id)))));

    let structs = if removed.is_empty() { BTreeMap::new() } else { split(fields, name) };
    let gone = removed.keys().flat_map(|id| {
        keys_of(&structs, id).into_iter().chain([position_key(name, id), value_key(name, id)])
    });
    let mut puts: Vec<_> = gone.map(|key| (key, Scalar::Null)).collect();
    let mut left = None;
    for (at, (item, current)) in wanted.into_iter().zip(&old).enumerate() {
        let id = item.id.unwrap_or_else(|| writer.next_item());
        puts.extend(item.value.map(|value| (value_key(name, &id), value)));
        puts.extend(item.members.values.into_iter().map(|(key, new)| (with_id(&key, &id), new)));
        if staying.contains(&at) {
            left.clone_from(current);
            continue;
        }
        // A revert, or a resolved conflict, can return an item to a position that another one has
        // taken. Nothing fits between the two, so the second one moves.
        while let Some(&next) = staying.range(at..).next()
            && old.get(next) == Some(&left)
        {
            staying.remove(&next);
        }
        let right = staying.range(at..).next().and_then(|next| old.get(*next)?.as_ref());
        let fits = |position: &Position| {
            left.as_ref().is_none_or(|left| left < position)
                && right.is_none_or(|right| position < right)
        };
        // Writing the current position again has no effect, except that it resolves a conflict.
        let position = current.clone().filter(fits);
        let position =
            position.unwrap_or_else(|| Position::between(left.as_ref(), right, writer.id()));
        let text = position.to_string();
        if text.len() > MAX_POSITION_LEN {
            let reason = "there is no room between these two items; move one of them away and back";
            return Err(Unstorable::new(name, reason));
        }
        puts.push((position_key(name, &id), Scalar::Text(text)));
        left = Some(position);
    }
    Ok(puts)
}

/// Returns the indexes of a longest subsequence that ascends.
fn ascending<T: Ord>(items: impl Iterator<Item = (usize, T)>) -> BTreeSet<usize> {
    // For each length, the subsequence with the lowest end; and the predecessor of each item.
    let (mut ends, mut previous) = (Vec::<(usize, T)>::new(), BTreeMap::new());
    for (at, position) in items {
        let len = ends.partition_point(|(_, end)| *end < position);
        previous.extend(ends.get(..len).and_then(<[_]>::last).map(|(before, _)| (at, *before)));
        match ends.get_mut(len) {
            Some(end) => *end = (at, position),
            None => ends.push((at, position)),
        }
    }
    let last = ends.last().map(|(at, _)| *at);
    std::iter::successors(last, |at| previous.get(at).copied()).collect()
}
