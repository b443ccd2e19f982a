//! How each type of field is read into a plain struct, and how changes to the struct are written.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Edit, Entity, Field, FieldValue, Fields, Items, Map, MapKey, Members, MergeRule, Nested,
    Scalar, Set,
    knowledge::{Knowledge, UNREADABLE_ENTRY, stand_in},
    path::Route,
    value::{edited, empty_entry, entries},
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
    key: String,
    reason: &'static str,
}

impl Unstorable {
    /// Describes why the value of a key cannot be stored.
    pub fn new(key: impl Into<String>, reason: &'static str) -> Self {
        Self { key: key.into(), reason }
    }
}

impl<E: Entity, T: FieldValue + PartialEq> Shape<E> for Field<E, T> {
    type Value = T;
    const RULES: &'static [MergeRule] = if T::IS_ORDERED { ALL_RULES } else { UNORDERED_RULES };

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
            check_key(self, element)?;
            edit.insert(*self, element);
        }
        Ok(())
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
            let key = self.key_of(key);
            if edit.stored(&key).map(Knowledge::of_entry::<T>) == Some(Knowledge::Unreadable) {
                return Err(Unstorable::new(key, UNREADABLE_ENTRY));
            }
            edit.set_key(key, Scalar::Null);
        }
        for (key, value) in after {
            if before.get(key).is_some_and(|before| !is_changed(before, value)) {
                continue;
            }
            let (stored_key, empty) = (check_key(self, key)?, empty_entry::<T>());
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
}

/// A field with one key for each element: a [`Set`], a [`Map`], or a [`Path`](super::Path) to one.
pub trait Elements<E> {
    /// The elements of the set, or the keys of the map.
    type Key;
    /// Returns the key under which an element is stored. For a path, it lacks the ids of the items.
    fn key_of(&self, element: &Self::Key) -> String;
    /// Returns the items around the field.
    #[doc(hidden)]
    fn route(&self) -> Route {
        Route::default()
    }
}

impl<E, K: MapKey> Elements<E> for Set<E, K> {
    type Key = K;

    fn key_of(&self, element: &K) -> String {
        format!("{}/{}", self.name, element.to_key())
    }
}

impl<E, K: MapKey, T> Elements<E> for Map<E, K, T> {
    type Key = K;

    fn key_of(&self, element: &K) -> String {
        format!("{}/{}", self.name, element.to_key())
    }
}

impl<E: Entity> Edit<'_, E> {
    /// Removes an element from a set or a map, even if it has not arrived on this server. Under
    /// [`MergeRule::RemovalWins`], the removal then beats a concurrent addition.
    ///
    /// The edit fails if this server lacks an item on the [path](super::Path) to the field.
    pub fn revoke<S: Elements<E>>(&mut self, field: S, element: &S::Key) {
        if let Err(Unstorable { key, reason }) =
            self.revoke_in(&field.route(), &field.key_of(element))
        {
            self.intents.refusal = Some((key, reason));
        }
    }
}

/// A place that [`Edit::reset`] can give a value: any field, a [`Path`](super::Path) or an
/// [`ItemPath`](super::ItemPath).
pub trait Resettable<E> {
    /// The value of the field, the count, or the values of the items.
    type Value;
    /// Gives the field this value.
    ///
    /// # Errors
    /// The value cannot be stored.
    fn reset(&self, value: Self::Value, edit: &mut Edit<'_, E>) -> Result<(), Unstorable>;
}

impl<E: Entity, T: FieldValue> Resettable<E> for Field<E, T> {
    type Value = T;

    fn reset(&self, value: T, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let value = edited(&value, None).map_err(|why| Unstorable::new(self.name, why))?;
        edit.force_key(self.name.to_owned(), value);
        Ok(())
    }
}

impl<E: Entity, K: MapKey> Resettable<E> for Set<E, K> {
    type Value = BTreeSet<K>;

    fn reset(&self, elements: BTreeSet<K>, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        for (element, _) in entries(edit.fields(), self.name) {
            edit.set_key(format!("{}/{element}", self.name), Scalar::Null);
        }
        for element in &elements {
            edit.force_key(check_key(self, element)?, Scalar::Bool(true));
        }
        Ok(())
    }
}

impl<E: Entity, K: MapKey, T: FieldValue> Resettable<E> for Map<E, K, T> {
    type Value = BTreeMap<K, T>;

    fn reset(&self, all: BTreeMap<K, T>, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        for (key, _) in entries(edit.fields(), self.name) {
            edit.set_key(format!("{}/{key}", self.name), Scalar::Null);
        }
        all.iter().try_for_each(|(key, value)| reset_entry(check_key(self, key)?, value, edit))
    }
}

/// Gives the entry of a map that is stored under `key` a value.
pub(super) fn reset_entry<E: Entity, T: FieldValue>(
    key: String,
    value: &T,
    edit: &mut Edit<'_, E>,
) -> Result<(), Unstorable> {
    let value = edited(value, None).map_err(|why| Unstorable::new(&key, why))?;
    edit.force_key(key, if value == Scalar::Null { empty_entry::<T>() } else { value });
    Ok(())
}

impl<E: Entity, S: Members> Resettable<E> for Nested<E, S> {
    type Value = S;

    fn reset(&self, value: S, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        value.reset_members(self.name, edit)
    }
}

/// Resets a member of a struct to a copy of `value`.
///
/// # Errors
/// The value cannot be stored.
pub fn reset_member<E, F: Resettable<E>>(
    field: &F,
    value: &(impl Clone + Into<F::Value>),
    edit: &mut Edit<'_, E>,
) -> Result<(), Unstorable> {
    field.reset(value.clone().into(), edit)
}

impl<T> From<Items<T>> for Vec<T> {
    fn from(items: Items<T>) -> Self {
        items.into_iter().collect()
    }
}

impl<E: Entity> Edit<'_, E> {
    /// Gives a field, or the place that a [path](super::Path) names, a value, even over an unreadable one. If several servers do that at once
    /// with equal values, the result is that of one of them.
    ///
    /// Additions and items that this server has not received yet are kept. A struct is reset member by member, and keeps
    /// its unknown and retired members. A missing entry of a map is created.
    ///
    /// # Errors
    /// The value cannot be stored, or this server lacks an item that the path leads through.
    pub fn reset<S: Resettable<E>>(&mut self, field: S, value: S::Value) -> Result<(), Unstorable> {
        field.reset(value, self)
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

/// Returns the key under which an element is stored, if its type can read it again.
pub(super) fn check_key<E, S: Elements<E, Key: MapKey>>(
    field: &S,
    element: &S::Key,
) -> Result<String, Unstorable> {
    let key = field.key_of(element);
    if S::Key::from_key(&element.to_key()).is_some() {
        Ok(key)
    } else {
        Err(Unstorable::new(key, UNREADABLE_KEY))
    }
}
