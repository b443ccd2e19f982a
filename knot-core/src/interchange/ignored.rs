//! Finds a member of an imported value that its serde type ignores.

use std::collections::BTreeSet;

use crate::schema::{Plain, Scalar, layout::Codec};

/// A step from a value to one of its parts.
#[derive(Clone, Copy)]
enum Step<'a> {
    Member(&'a str),
    Item(usize),
}

/// Returns the path of a member of `given` that its type has ignored, such as `.hosts[1].zone`.
pub(super) fn member(codec: &Codec, given: &Plain, imported: &Scalar) -> Option<String> {
    let mut missing = Vec::new();
    find_missing(given, &(codec.export)(imported), &[], &mut missing);
    // A type can also read a member and not write it: an alias, or a value under `skip_serializing_if`.
    let mut tried = BTreeSet::new();
    let mut distinct = missing.into_iter().filter(|path| tried.insert(show(path, |_| 0)));
    distinct.find(|path| is_ignored(codec, given, path)).map(|path| show(&path, |at| at))
}

/// Collects the paths of the members that `kept` lacks, unless they are null.
fn find_missing<'a>(
    given: &'a Plain,
    kept: &Plain,
    path: &[Step<'a>],
    missing: &mut Vec<Vec<Step<'a>>>,
) {
    let below = |step: Step<'a>| Vec::from_iter(path.iter().copied().chain([step]));
    match given {
        Plain::Map(members) => {
            for (key, given) in members {
                let path = below(Step::Member(key));
                let kept = if let Plain::Map(kept) = kept { kept.get(key) } else { None };
                if kept.is_none() && *given != Plain::Null {
                    missing.push(path.clone());
                }
                find_missing(given, kept.unwrap_or(&Plain::Null), &path, missing);
            }
        }
        Plain::List(items) => {
            for (at, given) in items.iter().enumerate() {
                let kept = if let Plain::List(kept) = kept { kept.get(at) } else { None };
                find_missing(given, kept.unwrap_or(&Plain::Null), &below(Step::Item(at)), missing);
            }
        }
        _ => {}
    }
}

/// Returns whether the type accepts both a boolean and a string at a path, with the same result.
fn is_ignored(codec: &Codec, given: &Plain, path: &[Step<'_>]) -> bool {
    let [one, other] = [Plain::Bool(true), Plain::Text("any string".to_owned())].map(|probe| {
        let mut changed = given.clone();
        *path.iter().copied().try_fold(&mut changed, part)? = probe;
        (codec.import)(&changed)
    });
    match (one, other) {
        // The bytes of a `Serde` value can differ each time, for example by a random default.
        (Some(Scalar::Text(one)), Some(Scalar::Text(other))) => one.len() == other.len(),
        (one, other) => one.is_some() && one == other,
    }
}

fn part<'a>(value: &'a mut Plain, step: Step<'_>) -> Option<&'a mut Plain> {
    match (value, step) {
        (Plain::Map(members), Step::Member(key)) => members.get_mut(key),
        (Plain::List(items), Step::Item(at)) => items.get_mut(at),
        _ => None,
    }
}

fn show(path: &[Step<'_>], index: fn(usize) -> usize) -> String {
    let step = |step: &Step<'_>| match *step {
        Step::Member(key) => format!(".{key}"),
        Step::Item(at) => format!("[{}]", index(at)),
    };
    path.iter().map(step).collect()
}
