//! The numbers that tell apart the entries which one key of a map of structs has had.
//!
//! They outlast an entry, so they are stored under a hash of its key. The largest value of each wins:
//!
//! - `name@#/<hash>` counts the creations.
//! - `name@#/<hash>/<writer>` grows with each removal, by an amount that is specific to the writer.
//! - `name@#/<hash>!` is the highest number of an entry, in a map where removals win.
//! - `name@#/<hash of a member's key>?` marks a revocation inside an entry that did not exist yet. Seeds respect it.
//!
//! A new entry's number is the sum of the first two kinds. So it is higher if its creator has seen further removals.

use super::{Changes, Fields, Scalar, Writer, value::entries};
use crate::digest;

/// `outer` has the ids of the items around the map, each followed by `/`.
fn base(name: &str, outer: &str, key: &str) -> String {
    format!("{name}@#/{outer}{}", Writer::derived(&key).id())
}

fn integer(stored: Option<&Scalar>) -> Option<i64> {
    if let Some(Scalar::Int(number)) = stored { Some(*number) } else { None }
}

/// Returns the number of the entry that a key has now.
pub(super) fn current(fields: &Fields, name: &str, outer: &str, key: &str) -> Option<i64> {
    let written = integer(fields.get(&format!("{name}/{outer}{key}")))?;
    Some(integer(fields.get(&format!("{}!", base(name, outer, key)))).unwrap_or(written))
}

/// Returns whether a key may have another entry than before some changes.
pub(super) fn may_be_new(name: &str, key: &str, changes: &Changes<'_>) -> bool {
    let number = format!("{}/{}!", changes.head(&format!("{name}@#")), Writer::derived(&key).id());
    [format!("{}/{key}", changes.head(name)), number]
        .iter()
        .any(|one| changes.keys.contains(one.as_str()))
}

/// Returns whether a key has an entry, has had one, or was revoked.
pub(super) fn is_used(fields: &Fields, name: &str, key: &str) -> bool {
    let base = base(name, "", key);
    fields.contains_key(&format!("{name}/{key}"))
        || fields.contains_key(&base)
        || entries(fields, &base).next().is_some()
}

/// Returns the key that marks an early revocation of `member` in the entry `id`. A view does not show the null itself.
pub(super) fn early_revocation(name: &str, id: &str, member: &str) -> String {
    format!("{name}@#/{}?", Writer::derived(&(id, member)).id())
}

/// Adds the writes that create an entry to `puts`, and returns its number.
pub(super) fn create(
    fields: &Fields,
    name: &str,
    key: &str,
    removal_wins: bool,
    puts: &mut Fields,
) -> i64 {
    let base = base(name, "", key);
    let count = integer(fields.get(&base)).unwrap_or_default().saturating_add(1);
    let number = entries(fields, &base)
        .filter_map(|(_, total)| integer(Some(total)))
        .fold(count, i64::saturating_add);
    let highest = format!("{base}!");
    if removal_wins || fields.contains_key(&highest) {
        puts.insert(highest, Scalar::Int(number));
    }
    puts.insert(format!("{name}/{key}"), Scalar::Int(number));
    puts.insert(base, Scalar::Int(count));
    number
}

/// Returns the write that records a removal of the entry `name/<key>`.
pub(super) fn removal(fields: &Fields, entry: &str, writer: &Writer) -> (String, Scalar) {
    let (name, key) = entry.split_once('/').unwrap_or_default();
    let own = format!("{}/{}", base(name, "", key), writer.id());
    let hash = digest::of(own.as_bytes());
    let amount =
        (1 << 32) + i64::from(u32::from_le_bytes(hash.first_chunk().copied().unwrap_or_default()));
    let total = integer(fields.get(&own)).unwrap_or_default().saturating_add(amount);
    (own, Scalar::Int(total))
}
