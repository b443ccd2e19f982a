//! Makes a revert treat each item as a whole.

use super::lasting::{applied, is_lasting};
use crate::schema::{
    Fields, MergeRule, Scalar, UnknownRule,
    counter::counter_of,
    item_keys::{is_bookkeeping, is_left_over, owners_exist},
};

/// Corrects the writes of a revert from `now` to `then`, which the rules have allowed key by key. `last` has the
/// [last members](super::last_members). Returns the totals that returning items lack.
///
/// Fails if an item would return without members whose rule this version does not know.
pub(crate) fn revert_items(
    now: &Fields,
    then: &Fields,
    last: &Fields,
    puts: &mut Fields,
    rule: impl Fn(&str) -> Result<MergeRule, UnknownRule>,
) -> Result<Fields, UnknownRule> {
    let after = applied(now, puts);
    puts.retain(|key, value| {
        // In a map where removals win, an earlier entry stays removed, and its successor stays as it is.
        let mut owners = owners_exist(&after, key).into_iter().zip(owners_exist(then, key));
        let is_successor = owners.any(|(exists, existed)| exists && !existed);
        let stays_removed = *value != Scalar::Null && is_left_over(&after, key);
        !(is_successor || stays_removed || is_bookkeeping(key))
    });
    let after = applied(now, puts);
    let returns = |key: &str| is_left_over(now, key) && !is_left_over(&after, key);
    // Some keys last by their form, and need no declaration.
    let lasts = |key: &str| match is_lasting(key, MergeRule::Register) {
        true => Ok(true),
        false => rule(key).map(|rule| is_lasting(key, rule)),
    };
    for key in now.keys() {
        // A removal also clears undeclared members. Otherwise a later revert would return their rights.
        let is_removed = !is_left_over(now, key) && is_left_over(&after, key);
        if is_removed || (returns(key) && !then.contains_key(key) && !lasts(key)?) {
            puts.insert(key.clone(), Scalar::Null);
        }
    }
    let mut totals = Fields::new();
    for (key, value) in then.iter().chain(last) {
        if now.get(key) == Some(value) || !returns(key) || !lasts(key)? {
            continue;
        }
        if counter_of(key).is_some() {
            totals.extend((!now.contains_key(key)).then(|| (key.clone(), value.clone())));
        } else if now.get(key).max(puts.get(key)) < Some(value) {
            puts.insert(key.clone(), value.clone());
        }
    }
    Ok(totals)
}
