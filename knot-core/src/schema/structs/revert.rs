//! Makes a revert treat each item as a whole.

use crate::schema::{
    Fields, MergeRule, Scalar, UnknownRule,
    counter::counter_of,
    item_keys::{is_bookkeeping, is_left_over, owners_exist},
};

/// Corrects the writes of a revert from `now` to `then`, which the rules have allowed key by key.
///
/// Fails if an item would return without members whose rule this version does not know.
pub(crate) fn revert_items(
    now: &Fields,
    then: &Fields,
    puts: &mut Fields,
    rule: impl Fn(&str) -> Result<MergeRule, UnknownRule>,
) -> Result<(), UnknownRule> {
    let after = applied(now, puts);
    puts.retain(|key, value| {
        // In a map where removals win, an earlier entry stays removed, and its successor stays as it is.
        let mut owners = owners_exist(&after, key).into_iter().zip(owners_exist(then, key));
        let is_successor = owners.any(|(exists, existed)| exists && !existed);
        let stays_removed = *value != Scalar::Null && is_left_over(&after, key);
        !(is_successor || stays_removed || is_bookkeeping(key))
    });
    // A removal clears all members, also undeclared ones. Otherwise a later revert would return their rights.
    let after = applied(now, puts);
    let is_cleared = |key: &&String| match (is_left_over(now, key), is_left_over(&after, key)) {
        (false, true) => true,
        (true, false) => !then.contains_key(*key) && !is_bookkeeping(key),
        _ => false,
    };
    puts.extend(now.keys().filter(is_cleared).map(|key| (key.clone(), Scalar::Null)));
    for (key, value) in then {
        let returns = is_left_over(now, key) && !is_left_over(&after, key);
        if !returns || now.get(key) == Some(value) {
            continue;
        }
        // A revert leaves these keys alone, but the removal has cleared them.
        let is_exempt = counter_of(key).is_some()
            || is_bookkeeping(key)
            || rule(key)? == MergeRule::LargestWins;
        if is_exempt && !now.contains_key(key) {
            puts.insert(key.clone(), value.clone());
        }
    }
    Ok(())
}

fn applied(fields: &Fields, puts: &Fields) -> Fields {
    let mut after = fields.clone();
    after.extend(puts.clone());
    after.retain(|_, value| *value != Scalar::Null);
    after
}
