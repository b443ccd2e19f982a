//! Resets, which give a field a value whatever it has stored. Counters, lists, structs and paths have theirs in their modules.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Edit, Entity, Field, FieldValue, Map, MapKey, Scalar, Set, Unstorable,
    shape::check_key,
    value::{edited, empty_entry, entries},
};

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
            edit.force_key(check_key(self.name, element)?, Scalar::Bool(true));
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
        all.iter().try_for_each(|(key, value)| reset_entry(check_key(self.name, key)?, value, edit))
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
