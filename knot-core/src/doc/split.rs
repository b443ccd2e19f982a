//! Splits an edit that removes more keys than fit into one change.

use std::{collections::BTreeMap, mem};

use super::{MAX_EDIT, MAX_PUTS, size};
use crate::schema::{Puts, Scalar};

/// Returns edits with the same effect: some that only remove keys, and then the rest. Returns the edit alone if it
/// fits into one change, or if it would not fit even without its removals.
pub(crate) fn split_removals(mut puts: Puts) -> Vec<Puts> {
    let is_removal = |value: &Scalar| *value == Scalar::Null;
    let values = puts.values.iter();
    let is_too_long = |key: &String| key.len() + size(&Scalar::Null) > MAX_EDIT;
    if fits(values.clone())
        || !fits(values.filter(|(_, value)| !is_removal(value)))
        || puts.values.keys().any(is_too_long)
    {
        return vec![puts];
    }
    let mut removals = Vec::from_iter(puts.values.extract_if(.., |_, value| is_removal(value)));
    // An item of a list must lose its position before its value.
    removals.sort_by_key(|(key, _)| !key.contains("@/"));
    let (mut parts, mut part, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
    for (key, value) in removals {
        bytes += key.len() + size(&value);
        if bytes > MAX_EDIT || part.len() == MAX_PUTS {
            parts.push(mem::take(&mut part));
            bytes = key.len() + size(&value);
        }
        part.insert(key, value);
    }
    parts.push(part);
    let with_forced = |values| Puts { forced: puts.forced.clone(), ..Puts::from(values) };
    let mut all = Vec::from_iter(parts.into_iter().map(with_forced));
    all.push(puts);
    all
}

fn fits<'a>(values: impl Iterator<Item = (&'a String, &'a Scalar)> + Clone) -> bool {
    values.clone().count() <= MAX_PUTS
        && values.map(|(key, value)| key.len() + size(value)).sum::<usize>() <= MAX_EDIT
}
