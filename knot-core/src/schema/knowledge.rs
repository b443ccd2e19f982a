//! How much of a stored value this version knows, and which removals that allows.

use super::{FieldValue, Scalar, value::empty_entry};

pub(super) const UNREADABLE_ENTRY: &str = "this version cannot read its stored value; edit it with the version that wrote it, or `revoke` it";

const REBUILT: &str = "this edit removes an item with members of another version and inserts an item, which would lack them; \
    change or move the item in place, remove it in a separate edit, or give a list of structs a `[Key(member)]`";

/// How much of a stored value this version knows. The largest one of its parts counts for a struct.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Knowledge {
    /// This version could write the value again from what it reads.
    #[default]
    Full,
    /// The value has unknown members, elements or variants. The rest reads correctly.
    Partial,
    /// A default stands in for the value, or for a part of it.
    Unreadable,
}

impl Knowledge {
    pub(super) fn of<T: FieldValue>(stored: &Scalar) -> Self {
        let Some(value) = T::from_scalar(stored) else { return Self::Unreadable };
        let has_more = T::HAS_MEMBERS && value.to_scalar_over(stored) != Some(value.to_scalar());
        if has_more || value.stands_for_unknown() { Self::Partial } else { Self::Full }
    }

    pub(super) fn of_entry<T: FieldValue>(stored: &Scalar) -> Self {
        if is_empty_entry::<T>(stored) { Self::Full } else { Self::of::<T>(stored) }
    }
}

fn is_empty_entry<T: FieldValue>(stored: &Scalar) -> bool {
    *stored == empty_entry::<T>() && T::from_scalar(&Scalar::Null).is_some()
}

/// Returns the default of an entry of a map, if its stored value is unreadable.
pub(super) fn stand_in<T: FieldValue>(stored: &Scalar) -> Option<Scalar> {
    let is_unreadable = T::from_scalar(stored).is_none() && !is_empty_entry::<T>(stored);
    is_unreadable.then(|| match T::default().to_scalar() {
        Scalar::Null => empty_entry::<T>(),
        default => default,
    })
}

/// The removals and insertions of structs in one edit, in all its lists without keys. An inserted struct may be a
/// removed one, without its unknown members.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Transfers {
    has_dropped_members: bool,
    has_inserted: bool,
}

impl Transfers {
    /// Records the removal of a struct. Returns the reason if the edit must fail.
    pub(super) fn remove(&mut self, knowledge: Knowledge) -> Result<(), &'static str> {
        self.has_dropped_members |= knowledge != Knowledge::Full;
        self.check()
    }

    /// Records the insertion of a struct. Returns the reason if the edit must fail.
    pub(super) fn insert(&mut self) -> Result<(), &'static str> {
        self.has_inserted = true;
        self.check()
    }

    fn check(self) -> Result<(), &'static str> {
        if self.has_dropped_members && self.has_inserted { Err(REBUILT) } else { Ok(()) }
    }
}
