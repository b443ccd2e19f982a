//! Reads and edits a value that another version of its type has encoded.

use std::collections::BTreeMap;

use serde_cbor::Value;

use super::{Error, decode, encode};

/// The maximum number of members to add to a value, or to try one by one.
const MAX_MEMBERS: usize = 64;

/// Decodes bytes as some type, and encodes the result again.
pub type Reread = fn(&[u8]) -> Result<Vec<u8>, Error>;

/// Returns `stored` with the members that its type requires and it lacks, taken from `default`. Returns
/// `None` if the type still cannot read it.
pub fn complete(stored: &[u8], default: &[u8], reread: Reread) -> Option<Vec<u8>> {
    let (mut value, default): (Value, Value) = (decode(stored).ok()?, decode(default).ok()?);
    for _ in 0..=MAX_MEMBERS {
        let bytes = encode(&value).ok()?;
        let Err(error) = reread(&bytes) else { return Some(bytes) };
        // serde reports the kind of an error only in its message.
        let message = error.to_string();
        let name = message.split_once("missing field `")?.1.split_once('`')?.0;
        add_member(&mut value, &default, &Value::Text(name.to_owned())).then_some(())?;
    }
    None
}

/// Adds a member wherever `default` has it and `value` lacks it. Returns whether there was such a place.
fn add_member(value: &mut Value, default: &Value, name: &Value) -> bool {
    let (Value::Map(members), Value::Map(defaults)) = (value, default) else { return false };
    let mut has_added = false;
    for (key, default) in defaults {
        has_added |= match members.get_mut(key) {
            Some(member) => add_member(member, default, name),
            None => key == name && members.insert(key.clone(), default.clone()).is_none(),
        };
    }
    has_added
}

/// Returns `after` with the members of `stored` that a type does not know. `before` is `stored` as that type
/// has read it. Returns `None` if it is unclear where these members belong.
pub fn keep_unknown(stored: &[u8], before: &[u8], after: &[u8], reread: Reread) -> Option<Vec<u8>> {
    if stored == before {
        return Some(after.to_vec());
    }
    let [stored, before, wanted] = [stored, before, after].map(|bytes| decode::<Value>(bytes).ok());
    let (stored, before, wanted) = (stored?, before?, wanted?);
    if !has_unknown(&stored, &before) {
        return Some(after.to_vec());
    }
    let merge = |keeps: &dyn Fn(usize) -> bool| {
        let mut merger = Merger { keeps, count: 0 };
        let bytes = encode(&merger.merge(&stored, &before, &wanted)?).ok()?;
        let read = reread(&bytes).ok().and_then(|bytes| decode(&bytes).ok());
        let is_right = read.is_some_and(|read| unordered(read) == unordered(wanted.clone()));
        Some((is_right.then_some(bytes), merger.count))
    };
    let count = match merge(&|_| true)? {
        (Some(bytes), _) => return Some(bytes),
        (None, count) => Some(count).filter(|count| *count <= MAX_MEMBERS)?,
    };
    // A member that changes the result is known after all, by another name.
    let is_ignored = |one: &usize| matches!(merge(&|other| other == *one), Some((Some(_), _)));
    let ignored = Vec::from_iter((0..count).filter(is_ignored));
    merge(&|one| ignored.contains(&one))?.0
}

/// Returns whether a map in `stored` has a member that the same map in `read` lacks.
fn has_unknown(stored: &Value, read: &Value) -> bool {
    match (stored, read) {
        (Value::Map(stored), Value::Map(read)) => {
            stored.iter().any(|(key, one)| read.get(key).is_none_or(|read| has_unknown(one, read)))
        }
        (Value::Array(stored), Value::Array(read)) => {
            stored.iter().zip(read).any(|(one, read)| has_unknown(one, read))
        }
        _ => false,
    }
}

/// Sorts all arrays, because a hash set has another order each time.
fn unordered(value: Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items = Vec::from_iter(items.into_iter().map(unordered));
            items.sort();
            Value::Array(items)
        }
        Value::Map(members) => {
            Value::Map(members.into_iter().map(|(key, one)| (key, unordered(one))).collect())
        }
        other => other,
    }
}

struct Merger<'a> {
    /// Decides on each unknown member, by its number.
    keeps: &'a dyn Fn(usize) -> bool,
    count: usize,
}

impl Merger<'_> {
    fn merge(&mut self, stored: &Value, before: &Value, after: &Value) -> Option<Value> {
        match (stored, before, after) {
            _ if !has_unknown(stored, before) => Some(after.clone()),
            (Value::Map(stored), Value::Map(before), Value::Map(after)) => {
                self.members(stored, before, after).map(Value::Map)
            }
            (Value::Array(stored), Value::Array(before), Value::Array(after)) => {
                self.items(stored, before, after).map(Value::Array)
            }
            _ => Some(after.clone()),
        }
    }

    fn members(
        &mut self,
        stored: &BTreeMap<Value, Value>,
        before: &BTreeMap<Value, Value>,
        after: &BTreeMap<Value, Value>,
    ) -> Option<BTreeMap<Value, Value>> {
        let mut merged = after.clone();
        for (key, one) in stored {
            let kept = match (before.get(key), after.get(key)) {
                (Some(before), Some(after)) => Some(self.merge(one, before, after)?),
                (None, None) => {
                    self.count += 1;
                    (self.keeps)(self.count - 1).then(|| one.clone())
                }
                _ => None,
            };
            merged.extend(kept.map(|kept| (key.clone(), kept)));
        }
        Some(merged)
    }

    /// Items have no ids. So an item is the old one if it is equal, or if nothing else has changed.
    fn items(&mut self, stored: &[Value], before: &[Value], after: &[Value]) -> Option<Vec<Value>> {
        let mut unused = Vec::from_iter(0..before.len());
        let mut find = |item: &Value| {
            let found = unused.iter().position(|at| before.get(*at) == Some(item))?;
            Some(unused.remove(found))
        };
        let mut origins = Vec::from_iter(after.iter().map(&mut find));
        let new = Vec::from_iter((0..after.len()).filter(|at| origins.get(*at) == Some(&None)));
        let pair = |at: usize| stored.get(at).zip(before.get(at));
        let loses = |at: &usize| pair(*at).is_some_and(|(one, read)| has_unknown(one, read));
        let has_twin = |gone: &usize| {
            let mut kept = origins.iter().flatten();
            kept.any(|at| {
                before.get(*at) == before.get(*gone) && stored.get(*at) != stored.get(*gone)
            })
        };
        match new[..] {
            // Two items look equal to this version, so either may be the one that is gone.
            [] if unused.iter().any(has_twin) => return None,
            [at] if unused == new => *origins.get_mut(at)? = Some(at),
            [_, ..] if unused.iter().any(loses) => return None,
            _ => {}
        }
        let merge = |(item, origin): (&Value, Option<usize>)| match origin.and_then(pair) {
            Some((stored, before)) => self.merge(stored, before, item),
            None => Some(item.clone()),
        };
        after.iter().zip(origins).map(merge).collect()
    }
}
