//! How each type of field is read into a plain struct, and how changes to the struct are written.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Changes, Edit, Entity, Field, FieldValue, Fields, Map, MapKey, MergeRule, Revocable, Scalar,
    Set,
    knowledge::{Knowledge, UNREADABLE_ENTRY, stand_in},
    value::{edited, element_key, empty_entry, entries},
};

pub(super) const UNREADABLE_KEY: &str = "its type could not read this key again";

const ALL_RULES: &[MergeRule] =
    &[MergeRule::Register, MergeRule::RemovalWins, MergeRule::LargestWins];
pub(super) const UNORDERED_RULES: &[MergeRule] = &[MergeRule::Register, MergeRule::RemovalWins];

/// A type of field in [`entity!`](crate::entity), implemented by the field's descriptor.
pub trait Shape<E> {
    /// The type of the struct's member.
    type Value;
    /// The merge rules that a declaration can choose for the field.
    const RULES: &'static [MergeRule];
    /// Reads the member from the values of a document.
    fn read(&self, fields: &Fields) -> Self::Value;
    /// Like [`Shape::read`], for fields that differ from those of an `earlier` value only in some keys.
    #[doc(hidden)]
    fn follow(
        &self,
        _earlier: &Self::Value,
        fields: &Fields,
        _changes: &Changes<'_>,
    ) -> Self::Value {
        self.read(fields)
    }
    /// Encodes a value, if the field is stored as one scalar.
    #[doc(hidden)]
    fn scalar(&self, _value: &Self::Value) -> Option<Scalar> {
        None
    }
    /// Writes the differences between two values of the member.
    ///
    /// # Errors
    /// The new value cannot be stored.
    fn write(
        &self,
        before: &Self::Value,
        after: &Self::Value,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable>;
    /// Removes an encoded key from a set or a map, or the value of an option, unless the edit has put it there.
    #[doc(hidden)]
    fn revoke(&self, _key: &str, _after: &Self::Value, _edit: &mut Edit<'_, E>) {}
}

/// The member of a struct that holds the value `V` of a field.
pub trait Holder<V> {
    /// Creates the member for a stored value.
    fn holding(value: V) -> Self;
    /// Returns the value.
    fn value(&self) -> &V;
    /// Returns the encoded keys that an edit has removed although they were missing. A single value has the empty key.
    fn revoked(&self) -> impl Iterator<Item = &str> {
        std::iter::empty()
    }
}

impl<V> Holder<V> for V {
    fn holding(value: V) -> Self {
        value
    }

    fn value(&self) -> &V {
        self
    }
}

impl<V> Holder<V> for Revocable<V> {
    fn holding(value: V) -> Self {
        value.into()
    }

    fn value(&self) -> &V {
        &self.held
    }

    fn revoked(&self) -> impl Iterator<Item = &str> {
        self.revoked.iter().map(String::as_str)
    }
}

/// Reads the member of a struct.
pub fn read_member<E, F: Shape<E>, M: Holder<F::Value>>(field: &F, fields: &Fields) -> M {
    M::holding(field.read(fields))
}

/// Reads the member of a struct after some keys have changed.
pub fn follow_member<E, F: Shape<E>, M: Holder<F::Value>>(
    field: &F,
    earlier: &M,
    fields: &Fields,
    changes: &Changes<'_>,
) -> M {
    M::holding(field.follow(earlier.value(), fields, changes))
}

/// Writes what an edit has done to the member of a struct.
///
/// # Errors
/// The new value cannot be stored.
pub fn write_member<E, F: Shape<E>, M: Holder<F::Value>>(
    field: &F,
    before: &M,
    after: &M,
    edit: &mut Edit<'_, E>,
) -> Result<(), Unstorable> {
    field.write(before.value(), after.value(), edit)?;
    after.revoked().for_each(|key| field.revoke(key, after.value(), edit));
    Ok(())
}

/// A document type that can be edited as a plain struct. [`entity!`](crate::entity) implements it.
pub trait Editable: Entity + Default {
    /// Writes the differences between this value and `after`.
    ///
    /// # Errors
    /// A new value cannot be stored.
    fn write(&self, after: &Self, edit: &mut Edit<'_, Self>) -> Result<(), Unstorable>;
}

/// A value that cannot be stored. The edit has written nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot store `{key}`: {reason}")]
pub struct Unstorable {
    pub(super) key: String,
    pub(super) reason: &'static str,
}

impl Unstorable {
    /// Describes why the value of a key cannot be stored.
    pub fn new(key: impl Into<String>, reason: &'static str) -> Self {
        Self { key: key.into(), reason }
    }
}

impl<E: Entity, T: FieldValue + PartialEq> Shape<E> for Field<E, T> {
    type Value = T;
    const RULES: &'static [MergeRule] = match (T::IS_ORDERED, T::IS_OPTIONAL) {
        (true, true) => ALL_RULES,
        (false, true) => UNORDERED_RULES,
        (true, false) => &[MergeRule::Register, MergeRule::LargestWins],
        (false, false) => &[MergeRule::Register],
    };

    fn read(&self, fields: &Fields) -> T {
        Field::read(self, fields)
    }

    fn scalar(&self, value: &T) -> Option<Scalar> {
        Some(value.to_scalar())
    }

    fn write(&self, before: &T, after: &T, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        if is_changed(before, after) {
            if T::HAS_MEMBERS {
                edit.intents.transfers.insert().map_err(|why| Unstorable::new(self.name, why))?;
            }
            let value = edited(after, edit.stored(self.name));
            edit.set_key(
                self.name.to_owned(),
                value.map_err(|why| Unstorable::new(self.name, why))?,
            );
        }
        Ok(())
    }

    fn revoke(&self, _: &str, after: &T, edit: &mut Edit<'_, E>) {
        if after.to_scalar() == Scalar::Null {
            edit.intents.revoked.insert(self.name.to_owned());
            edit.force_key(self.name.to_owned(), Scalar::Null);
        }
    }
}

impl<E: Entity, K: MapKey> Shape<E> for Set<E, K> {
    type Value = BTreeSet<K>;
    const RULES: &'static [MergeRule] = ALL_RULES;

    fn read(&self, fields: &Fields) -> BTreeSet<K> {
        Set::read(self, fields)
    }

    fn write(
        &self,
        before: &BTreeSet<K>,
        after: &BTreeSet<K>,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable> {
        if after.is_empty() && !before.is_empty() {
            check_emptied::<E, K>(edit.fields(), self.name)?;
        }
        before.difference(after).for_each(|element| edit.remove(*self, element));
        for element in after.difference(before) {
            check_key(self.name, element)?;
            edit.insert(*self, element);
        }
        Ok(())
    }

    fn revoke(&self, key: &str, after: &BTreeSet<K>, edit: &mut Edit<'_, E>) {
        edit.revoke_unless(self.name, key, |element| after.contains(element));
    }
}

impl<E: Entity, K: MapKey, T: FieldValue + PartialEq> Shape<E> for Map<E, K, T> {
    type Value = BTreeMap<K, T>;
    const RULES: &'static [MergeRule] = if T::IS_ORDERED { ALL_RULES } else { UNORDERED_RULES };

    fn read(&self, fields: &Fields) -> BTreeMap<K, T> {
        Map::read(self, fields)
    }

    fn write(
        &self,
        before: &BTreeMap<K, T>,
        after: &BTreeMap<K, T>,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable> {
        if after.is_empty() && !before.is_empty() {
            check_emptied::<E, K>(edit.fields(), self.name)?;
        }
        for key in before.keys().filter(|key| !after.contains_key(key)) {
            let key = element_key(self.name, key);
            if edit.stored(&key).map(Knowledge::of_entry::<T>) == Some(Knowledge::Unreadable) {
                return Err(Unstorable::new(key, UNREADABLE_ENTRY));
            }
            edit.set_key(key, Scalar::Null);
        }
        for (key, value) in after {
            if before.get(key).is_some_and(|before| !is_changed(before, value)) {
                continue;
            }
            let (stored_key, empty) = (check_key(self.name, key)?, empty_entry::<T>());
            let refused = |why| Unstorable::new(&stored_key, why);
            let stored = edit.fields().get(&stored_key);
            if stored.and_then(stand_in::<T>).is_some() {
                return Err(refused(UNREADABLE_ENTRY));
            }
            let value =
                edited(value, stored.filter(|stored| **stored != empty)).map_err(refused)?;
            edit.set_key(stored_key, if value == Scalar::Null { empty } else { value });
        }
        Ok(())
    }

    fn revoke(&self, key: &str, after: &Self::Value, edit: &mut Edit<'_, E>) {
        edit.revoke_unless(self.name, key, |key| after.contains_key(key));
    }
}

fn is_changed<T: FieldValue + PartialEq>(before: &T, after: &T) -> bool {
    // NaN is not equal to itself.
    before != after && before.to_scalar() != after.to_scalar()
}

/// Checks an edit that empties a set or a map. If removals win, no right may remain that this version cannot see.
pub(super) fn check_emptied<E: Entity, K: MapKey>(
    fields: &Fields,
    name: &'static str,
) -> Result<(), Unstorable> {
    let reason = "this version cannot read all its keys, so it would not become empty; \
        edit it with the version that wrote them, or `revoke` single keys";
    let has_hidden = entries(fields, name).any(|(key, _)| K::from_key(key).is_none());
    if has_hidden && E::rules().contains(&(name, MergeRule::RemovalWins)) {
        return Err(Unstorable::new(name, reason));
    }
    Ok(())
}

/// Returns the key under which an element of the set or map `name` is stored, if its type can read it again.
pub(super) fn check_key<K: MapKey>(name: &str, element: &K) -> Result<String, Unstorable> {
    let key = element_key(name, element);
    if K::from_key(&element.to_key()).is_some() {
        Ok(key)
    } else {
        Err(Unstorable::new(key, UNREADABLE_KEY))
    }
}
