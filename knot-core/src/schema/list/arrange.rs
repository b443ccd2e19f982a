//! Finds the fewest writes that give a list the wanted items in the wanted order.

use std::collections::{BTreeMap, BTreeSet};

use super::{position_key, positions, value_key};
use crate::{
    digest,
    schema::{Fields, Scalar, Unstorable, Writer, intents::Wanted, position::Position},
    wire,
};

/// Maximum length of a position, in bytes.
const MAX_POSITION_LEN: usize = 1_024;

/// Returns the keys and values to write.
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

    let gone = removed.keys().flat_map(|id| [position_key(name, id), value_key(name, id)]);
    let mut puts: Vec<_> = gone.map(|key| (key, Scalar::Null)).collect();
    let mut left = None;
    for (at, (item, current)) in wanted.into_iter().zip(&old).enumerate() {
        let id = item.id.unwrap_or_else(|| writer.next_item());
        puts.extend(item.value.map(|value| (value_key(name, &id), value)));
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

/// Returns the keys and values that replace all items. The new ids and positions follow from the values, so
/// servers that reset a list to equal values write the same items.
pub(crate) fn reset(
    fields: &Fields,
    name: &str,
    values: Vec<Scalar>,
) -> Result<Vec<(String, Scalar)>, Unstorable> {
    let hash = digest::of(&wire::encode(&values).unwrap_or_default());
    let mut writer = Writer::new(hash.first_chunk().copied().unwrap_or_default());
    let wanted =
        values.into_iter().map(|value| Wanted { id: None, value: Some(value), moved: false });
    // An item that stays is removed first, and then written again.
    let puts = arrange(fields, name, wanted.collect(), &mut writer)?;
    Ok(BTreeMap::from_iter(puts).into_iter().collect())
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
