//! The oracle's model of counters: the value of one last reset, and the additions that it has not seen.

use std::collections::BTreeSet;

use super::edit::{Edits, has_seen};
use crate::schema::{Fields, Intents, counter};

/// Returns the value that an edit gives a counter. A seed does that too.
fn reset(intents: &Intents, name: &str) -> Option<i128> {
    let seeded = intents.additions.get(name).filter(|_| intents.is_seed);
    intents.counts.get(name).map(|count| i128::from(*count)).or(seeded.copied())
}

/// Checks a counter against all edits of its document.
pub(super) fn check(name: &str, fields: &Fields, edits: &Edits<'_>) -> Result<(), String> {
    let added = |is_seen: &dyn Fn(usize) -> bool| -> i128 {
        let unseen =
            edits.iter().filter(|(number, edit)| !edit.intents.is_seed && !is_seen(*number));
        unseen.filter_map(|(_, edit)| edit.intents.additions.get(name)).sum()
    };
    // A reset beats every seed.
    let is_reset =
        edits.iter().any(|(_, edit)| !edit.intents.is_seed && reset(&edit.intents, name).is_some());
    let resets = edits
        .iter()
        .filter(|(_, edit)| !(is_reset && edit.intents.is_seed))
        .filter_map(|(number, edit)| Some((*number, edit, reset(&edit.intents, name)?)));
    let last = resets
        .clone()
        .filter(|(number, ..)| !resets.clone().any(|(_, one, _)| has_seen(one, *number)));
    let mut sums = BTreeSet::from_iter(
        last.map(|(_, edit, value)| value + added(&|other| has_seen(edit, other))),
    );
    let count = counter::count(fields, name);
    let expected = if sums.is_empty() {
        let sum = added(&|_| false);
        sums.insert(sum);
        format!("its additions sum to {sum}")
    } else {
        format!("its last resets leave one of {sums:?}")
    };
    let is_right =
        sums.iter().any(|sum| i128::from(count) == (*sum).clamp(i64::MIN.into(), i64::MAX.into()));
    is_right.then_some(()).ok_or_else(|| format!("counter `{name}` is {count}, and {expected}"))
}
