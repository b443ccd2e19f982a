//! Reads and edits a value that another version of its type has encoded.

use std::collections::{BTreeMap, BTreeSet};

use serde_cbor::Value;

use super::{Error, decode, encode};

/// The maximum number of members to add to a value, or to try one by one.
const MAX_MEMBERS: usize = 64;

type Members = BTreeMap<Value, Value>;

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
///
/// Items have no ids, so an array with unknown members must be equal in `before` and `after`.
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
        let mut merger = Merger { keeps, count: 0, has_lost: false };
        let bytes = encode(&merger.merge(&stored, &before, &wanted)?).ok()?;
        let read = reread(&bytes).ok().and_then(|bytes| decode(&bytes).ok());
        let is_right = read.is_some_and(|read| unordered(read) == unordered(wanted.clone()));
        Some((is_right.then_some(bytes), merger.count, merger.has_lost))
    };
    let count = match merge(&|_| true)? {
        (Some(bytes), ..) => return Some(bytes),
        (None, count, _) => Some(count).filter(|count| *count <= MAX_MEMBERS)?,
    };
    // A member that changes the result is known after all, by another name.
    let is_ignored = |one: &usize| matches!(merge(&|other| other == *one), Some((Some(_), ..)));
    let ignored = Vec::from_iter((0..count).filter(is_ignored));
    let (bytes, _, has_lost) = merge(&|one| ignored.contains(&one))?;
    bytes.filter(|_| !has_lost)
}

/// Returns whether `stored` has a member, an item or a value that `read` lacks.
fn has_unknown(stored: &Value, read: &Value) -> bool {
    match (stored, read) {
        (Value::Map(stored), Value::Map(read)) => {
            stored.iter().any(|(key, one)| match read.get(key) {
                Some(read) => has_unknown(one, read),
                // A key that is a struct may only have gained members.
                None if is_compound(key) => read
                    .iter()
                    .all(|(other, read)| has_unknown(key, other) || has_unknown(one, read)),
                None => true,
            })
        }
        // A type can sort, filter or merge items while it reads them. So the index only says where to search first.
        (Value::Array(stored), Value::Array(read)) => {
            let is_lost = |(at, one): (usize, &Value)| {
                read.iter().skip(at).chain(read.iter().take(at)).all(|read| has_unknown(one, read))
            };
            let exact = BTreeSet::from_iter(read);
            let mut others = stored.iter().enumerate().filter(|(_, one)| !exact.contains(one));
            stored.len() > read.len() || others.any(is_lost)
        }
        _ => stored != read,
    }
}

/// Returns whether a map has structs of another version as keys. Such keys have no ids either.
fn has_unknown_keys(stored: &Members, read: &Members) -> bool {
    stored.keys().any(|key| is_compound(key) && !read.contains_key(key))
}

fn is_compound(value: &Value) -> bool {
    matches!(value, Value::Map(_) | Value::Array(_))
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
    /// Whether a member was left out that the type has not read completely by another name.
    has_lost: bool,
}

impl Merger<'_> {
    fn merge(&mut self, stored: &Value, before: &Value, after: &Value) -> Option<Value> {
        match (stored, before, after) {
            _ if !has_unknown(stored, before) => Some(after.clone()),
            (Value::Map(stored), Value::Map(before), Value::Map(after))
                if !has_unknown_keys(stored, before) =>
            {
                self.members(stored, before, after).map(Value::Map)
            }
            _ if before == after => Some(stored.clone()),
            _ if is_compound(stored) && is_compound(after) => None,
            _ => Some(after.clone()),
        }
    }

    fn members(&mut self, stored: &Members, before: &Members, after: &Members) -> Option<Members> {
        let mut merged = after.clone();
        for (key, one) in stored {
            let kept = match (before.get(key), after.get(key)) {
                (Some(before), Some(after)) => Some(self.merge(one, before, after)?),
                (None, None) => {
                    let is_kept = (self.keeps)(self.count);
                    let mut renamed = before.iter().filter(|&(key, _)| !stored.contains_key(key));
                    self.has_lost |= !is_kept && renamed.all(|(_, read)| has_unknown(one, read));
                    self.count += 1;
                    is_kept.then(|| one.clone())
                }
                _ => None,
            };
            merged.extend(kept.map(|kept| (key.clone(), kept)));
        }
        Some(merged)
    }
}
