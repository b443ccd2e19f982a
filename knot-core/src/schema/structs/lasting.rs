//! Lasting members: the totals of counters, the values of `[LargestWins]` fields, and the numbers that keep ids unique.
//!
//! They outlast the removal of their item, so a revert need not write them. It could not do that safely: its copy of a
//! total would compete with the writer's next one, and no rule tells which of two totals is the later one. The price
//! is that views keep these keys.
//!
//! Release 0.3.0 clears them, and each version clears the largest values that it does not declare. A revert takes those
//! from the history. It writes the totals as a seed, so that all readers prefer a concurrent total of the writer.

use std::collections::BTreeSet;

use crate::schema::{
    Fields, MergeRule, Scalar,
    counter::counter_of,
    item_keys::{depth, is_bookkeeping, is_left_over, owners, owners_exist},
};

/// Returns whether a key with this rule outlasts the removal of its item.
pub(crate) fn is_lasting(key: &str, rule: MergeRule) -> bool {
    depth(key) > 0
        && (counter_of(key).is_some() || is_bookkeeping(key) || rule == MergeRule::LargestWins)
}

/// Keeps an edit from clearing the lasting members of the items that it removes, unless no revert can return them.
pub(crate) fn spare_lasting(now: &Fields, puts: &mut Fields, rule: impl Fn(&str) -> MergeRule) {
    let clears = |key: &str, value: &Scalar| *value == Scalar::Null && is_lasting(key, rule(key));
    if !puts.iter().any(|(key, value)| clears(key, value)) {
        return;
    }
    let after = applied(now, puts);
    let can_return = |key: &str| {
        let (existed, exists) = (owners_exist(now, key), owners_exist(&after, key));
        let is_revoked = |((name, id), exists): ((&str, &str), &bool)| {
            !exists && id.contains(':') && rule(name) == MergeRule::RemovalWins
        };
        existed.iter().zip(&exists).any(|(existed, exists)| *existed && !exists)
            && !owners(key).zip(&exists).any(is_revoked)
    };
    puts.retain(|key, value| !(clears(key, value) && can_return(key)));
}

/// Returns the last total of each counter in an item, and the largest value of each other member that a removal has
/// cleared. Each change has its values, and whether it is a seed. It comes after its dependencies.
pub(crate) fn last_members(changes: impl Iterator<Item = (Vec<(String, Scalar)>, bool)>) -> Fields {
    let (mut state, mut last, mut cleared) = (Fields::new(), Fields::new(), BTreeSet::new());
    for (values, is_seed) in changes {
        apply(&mut state, values.iter().cloned());
        for (key, value) in values.into_iter().filter(|(key, _)| depth(key) > 0) {
            if value == Scalar::Null {
                cleared.extend(is_left_over(&state, &key).then_some(key));
                continue;
            }
            let is_later = |known: &Scalar| match counter_of(&key) {
                Some(_) => !is_seed,
                None => *known < value,
            };
            if last.get(&key).is_none_or(is_later) {
                last.insert(key, value);
            }
        }
    }
    last.retain(|key, _| counter_of(key).is_some() || cleared.contains(key));
    last
}

/// Returns the values of a document after an edit.
pub(in crate::schema) fn applied(fields: &Fields, puts: &Fields) -> Fields {
    let mut after = fields.clone();
    apply(&mut after, puts.clone());
    after
}

fn apply(fields: &mut Fields, puts: impl IntoIterator<Item = (String, Scalar)>) {
    for (key, value) in puts {
        match value {
            Scalar::Null => fields.remove(&key),
            value => fields.insert(key, value),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Zero stands for null.
    fn values<C: FromIterator<(String, Scalar)>>(all: &[(&str, i64)]) -> C {
        let scalar = |number| if number == 0 { Scalar::Null } else { Scalar::Int(number) };
        all.iter().map(|&(key, number)| (key.to_owned(), scalar(number))).collect()
    }

    #[test]
    fn a_removal_spares_totals_and_marks_unless_removals_win() {
        let members = [("m@.calls+/a:1/w", 5), ("m@.mark/a:1", 9), ("m@.size/a:1", 2)];
        // The list `m@.inner` has lost this item earlier.
        let mut now: Fields = values(&[("m/a", 1), ("m@.inner@.calls+/a:1/x/w", 3)]);
        now.extend(values::<Fields>(&members));
        let cleared = |of_map| {
            let mut puts = Fields::from_iter(now.keys().map(|key| (key.clone(), Scalar::Null)));
            spare_lasting(&now, &mut puts, |key| match key {
                "m" => of_map,
                "m@.inner" => MergeRule::RemovalWins,
                "m@.mark/a:1" => MergeRule::LargestWins,
                _ => MergeRule::Register,
            });
            Vec::from_iter(puts.into_keys())
        };
        assert_eq!(cleared(MergeRule::Register), ["m/a", "m@.size/a:1"]);
        assert_eq!(cleared(MergeRule::RemovalWins).len(), now.len());
    }

    #[test]
    fn the_history_has_the_members_that_a_removal_has_cleared() {
        let (calls, mark, unset) = ("m@.calls+/a:1/w", "m@.mark/a:1", "m@.unset/a:1");
        let changes = [
            (values(&[("m/a", 1), (calls, 50), (mark, 9), (unset, 1)]), false),
            (values(&[(calls, 35), (mark, 4), (unset, 0)]), false),
            (values(&[(calls, 50)]), true),
            (values(&[("m/a", 0), (calls, 0), (mark, 0)]), false),
        ];
        assert_eq!(last_members(changes.into_iter()), values::<Fields>(&[(calls, 35), (mark, 9)]));
    }
}
