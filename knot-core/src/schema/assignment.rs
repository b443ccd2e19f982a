//! Refuses edits that move known members between items, and so pair them with the unknown members of another item.
//!
//! This is only for lists without keys. Their items have nothing but their values to tell them apart.

use super::{
    FieldValue, Fields, Plain, Scalar, counter::counter_of, knowledge::Knowledge, ordinary::encode,
};
use crate::wire;

const MOVED: &str = "its items have members of another version, and this edit moves a value from one item to another \
    without them; use `move_item`, change one item in each edit, or give a list of structs a `[Key(member)]`";

/// An item that an edit changes or removes.
pub(super) struct Touched {
    /// Equal for items with the same unknown members. `None` if they cannot be compared.
    pub(super) unknown: Option<Fields>,
    pub(super) before: Fields,
    /// `None` if the item is removed.
    pub(super) after: Option<Fields>,
}

impl Touched {
    /// Describes an item that is stored as one value, unless it stays as it is or has no members.
    pub(super) fn of_value<T: FieldValue>(
        stored: Option<&Scalar>,
        before: &T,
        after: Option<&T>,
    ) -> Option<Self> {
        let stored = stored.filter(|_| T::HAS_MEMBERS)?;
        let (before, after) = (before.to_scalar(), after.map(T::to_scalar));
        if after.as_ref() == Some(&before) {
            return None;
        }
        let unknown = if Knowledge::of::<T>(stored) == Knowledge::Full {
            Some(Fields::new())
        } else {
            let rest = T::default()
                .to_scalar_over(stored)
                .filter(|rest| Knowledge::of::<T>(rest) != Knowledge::Full);
            rest.as_ref().map(members::<T>)
        };
        Some(Self {
            unknown,
            before: members::<T>(&before),
            after: after.as_ref().map(members::<T>),
        })
    }

    /// Returns the members in which the two items differed before the edit.
    fn differences<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        let keys = self.before.keys().chain(other.before.keys());
        keys.filter(move |key| self.before.get(*key) != other.before.get(*key))
    }

    /// Returns whether a member has the value now that it had in `source`.
    fn has_value_of(&self, source: &Self, key: &str) -> bool {
        self.after.as_ref().is_some_and(|after| after.get(key) == source.before.get(key))
    }

    /// Returns whether a value has moved here from `other`. An addition moves nothing, whatever count it reaches.
    fn takes_from(&self, other: &Self) -> bool {
        self.differences(other)
            .filter(|key| counter_of(key).is_none())
            .any(|key| self.has_value_of(other, key) && !other.has_value_of(other, key))
    }

    /// Returns whether both items can still be recognized, as after adding 1 to each weight.
    fn stays_distinct(&self, other: &Self) -> bool {
        !other.takes_from(self)
            && self
                .differences(other)
                .any(|key| self.has_value_of(self, key) && other.has_value_of(other, key))
    }
}

/// Checks the items of one list, and returns the reason if the edit must fail.
pub(super) fn check(items: &[Touched]) -> Result<(), &'static str> {
    if items.iter().all(|item| item.unknown.as_ref().is_some_and(Fields::is_empty)) {
        return Ok(());
    }
    for one in items.iter().filter(|item| item.after.is_some()) {
        let mut others =
            items.iter().filter(|other| one.unknown.is_none() || one.unknown != other.unknown);
        if others.any(|other| one.takes_from(other) && !one.stays_distinct(other)) {
            return Err(MOVED);
        }
    }
    Ok(())
}

/// Returns the members of a value, by their paths.
fn members<T: FieldValue>(value: &Scalar) -> Fields {
    let Some(plain) = T::to_plain(value) else {
        return Fields::from([(String::new(), value.clone())]);
    };
    let (mut all, mut open) = (Fields::new(), vec![(String::new(), plain)]);
    while let Some((path, plain)) = open.pop() {
        if let Plain::Map(inner) = plain {
            open.extend(inner.into_iter().map(|(name, one)| (format!("{path}/{name}"), one)));
        } else {
            all.insert(path, encode(&wire::encode(&plain).unwrap_or_default()));
        }
    }
    all
}
