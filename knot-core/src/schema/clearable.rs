//! The member of a struct for an option in which removals win: it remembers that an edit has cleared it.

use std::{fmt, ops::Deref};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::shape::Holder;

/// The value of a `Field<Option<T>>` with `[RemovalWins]`. It dereferences to the option.
///
/// `take`, and assigning `None.into()`, also beat a value that has not arrived on this node. A default, and a `None` that was
/// deserialized, remove only what the closure has got.
///
/// ```
/// use knot_core::prelude::*;
///
/// entity! { struct Project("project") { deputy: Field<Option<String>> [RemovalWins] } }
///
/// async fn appoint_and_dismiss(projects: &Collection<Project>) -> Result<(), Error> {
///     projects.edit("website", |project| project.deputy = Some("anna".to_owned()).into()).await?;
///     projects.edit("website", |project| _ = project.deputy.take()).await?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Copy, Default)]
pub struct Clearable<O> {
    held: O,
    /// Whether the program has said what the value is.
    is_assigned: bool,
}

impl<T> Clearable<Option<T>> {
    /// Removes the value, even if it has not arrived. Returns the value that this node had.
    pub fn take(&mut self) -> Option<T> {
        self.is_assigned = true;
        self.held.take()
    }
}

impl<O> Holder<O> for Clearable<O> {
    fn holding(held: O) -> Self {
        Self { held, is_assigned: false }
    }

    fn value(&self) -> &O {
        &self.held
    }

    fn revoked(&self) -> impl Iterator<Item = &str> {
        self.is_assigned.then_some("").into_iter()
    }
}

impl<O> Deref for Clearable<O> {
    type Target = O;

    fn deref(&self) -> &O {
        &self.held
    }
}

impl<T> From<Option<T>> for Clearable<Option<T>> {
    fn from(held: Option<T>) -> Self {
        Self { held, is_assigned: true }
    }
}

impl<T> From<Clearable<Self>> for Option<T> {
    fn from(option: Clearable<Self>) -> Self {
        option.held
    }
}

impl<O: PartialEq> PartialEq for Clearable<O> {
    fn eq(&self, other: &Self) -> bool {
        self.held == other.held
    }
}

impl<T: PartialEq> PartialEq<Option<T>> for Clearable<Option<T>> {
    fn eq(&self, other: &Option<T>) -> bool {
        self.held == *other
    }
}

impl<O: Eq> Eq for Clearable<O> {}

impl<O: fmt::Debug> fmt::Debug for Clearable<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.held.fmt(f)
    }
}

impl<O: Serialize> Serialize for Clearable<O> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.held.serialize(serializer)
    }
}

impl<'de, O: Deserialize<'de>> Deserialize<'de> for Clearable<O> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        O::deserialize(deserializer).map(Self::holding)
    }
}
