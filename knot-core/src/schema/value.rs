//! Scalars, and the Rust types that can be stored as one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use knot_protocol::{generation::Generation, net::KeyFingerprint};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Field, Map, Plain, Set};
use crate::{clock::Timestamp, id::Id};

/// The value of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Scalar {
    /// No value: removed, or never written.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A string.
    Text(String),
}

/// The values of a document by key, after merging. Keys whose value is null are left out.
pub type Fields = BTreeMap<String, Scalar>;

/// A Rust type that is stored as one scalar.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored in a field",
    note = "a struct from `nested!` needs `Nested<S>`, `List<Nested<S>>` or `Map<K, Nested<S>>`",
    note = "declare an enum with `field_enum!`",
    note = "an address or a time has no default, and needs an option: `Field<Option<SocketAddr>>`",
    note = "any other serde type with a default fits into `Field<Serde<T>>`"
)]
pub trait FieldValue: Default {
    /// Whether the scalars sort like the values, as `[LargestWins]` requires.
    const IS_ORDERED: bool = true;
    /// Whether a value has members, which [`FieldValue::to_scalar_over`] may have to keep.
    const HAS_MEMBERS: bool = false;
    /// Whether some value is stored as null, as `None` is. A field of such a type cannot declare a default.
    const IS_OPTIONAL: bool = false;

    /// Encodes the value. Returns null if reading null gives the same value.
    fn to_scalar(&self) -> Scalar;
    /// Decodes a scalar. Returns `None` if the scalar has another type or breaks the rules of this
    /// type.
    fn from_scalar(scalar: &Scalar) -> Option<Self>;

    /// Encodes the value in place of a stored one, and keeps the members that only another version knows.
    /// Returns `None` if that is impossible.
    fn to_scalar_over(&self, _stored: &Scalar) -> Option<Scalar> {
        Some(self.to_scalar())
    }

    /// Returns whether the value only stands for one that this version does not know.
    fn stands_for_unknown(&self) -> bool {
        false
    }

    /// Converts a scalar of this type for [other programs](crate::interchange).
    fn to_plain(scalar: &Scalar) -> Option<Plain> {
        Some(scalar.into())
    }

    /// Reverses [`FieldValue::to_plain`]. [`FieldValue::from_scalar`] then checks the result.
    fn from_plain(plain: &Plain) -> Option<Scalar> {
        plain.to_scalar()
    }
}

/// Returns the scalar that replaces a stored one after an edit of the value, or why there is none.
pub(super) fn edited<T: FieldValue>(
    value: &T,
    stored: Option<&Scalar>,
) -> Result<Scalar, &'static str> {
    let scalar = match stored {
        _ if value.stands_for_unknown() => Err("this variant only stands for unknown ones"),
        Some(stored) if T::from_scalar(stored).is_none() => Err(UNREADABLE),
        Some(stored) => value.to_scalar_over(stored).ok_or(UNPLACED),
        None => Ok(value.to_scalar()),
    }?;
    let is_readable = scalar == Scalar::Null || T::from_scalar(&scalar).is_some();
    is_readable.then_some(scalar).ok_or("its type could not read this value again")
}

pub(super) const UNPLACED: &str = "it has members of another version, and `Serde` cannot tell which item they belong to; \
    edit it with that version, or store the items in a `List<Nested<S>>` or a `Map<K, Nested<S>>`";

pub(super) const UNREADABLE: &str = "this version cannot read its stored value; edit it with the version that wrote it, or `reset` it";

/// Returns the scalar for an entry of a map whose value is null, such as `None`. Null itself would remove the
/// entry.
pub(super) fn empty_entry<T: FieldValue>() -> Scalar {
    let is_taken = T::from_scalar(&Scalar::Bool(false)).is_some();
    if is_taken { Scalar::Int(0) } else { Scalar::Bool(false) }
}

/// A Rust type that can be an element of a [`Set`] or a key of a [`Map`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an element of a set or a key of a map",
    note = "use a string, an integer, an id or an enum from `field_enum!`, or implement `MapKey`"
)]
pub trait MapKey: Ord + Sized {
    /// Encodes the key, without the field's name.
    fn to_key(&self) -> String;
    /// Parses the output of [`MapKey::to_key`].
    fn from_key(key: &str) -> Option<Self>;
}

impl FieldValue for String {
    fn to_scalar(&self) -> Scalar {
        Scalar::Text(self.clone())
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Text(text) => Some(text.clone()),
            _ => None,
        }
    }
}

impl FieldValue for bool {
    fn to_scalar(&self) -> Scalar {
        Scalar::Bool(*self)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Bool(value) => Some(*value),
            _ => None,
        }
    }
}

impl<T: FieldValue> FieldValue for Option<T> {
    const IS_ORDERED: bool = T::IS_ORDERED;
    const HAS_MEMBERS: bool = T::HAS_MEMBERS;
    const IS_OPTIONAL: bool = true;

    fn to_scalar(&self) -> Scalar {
        self.as_ref().map_or(Scalar::Null, T::to_scalar)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Null => Some(None),
            scalar => T::from_scalar(scalar).map(Some),
        }
    }

    fn to_scalar_over(&self, stored: &Scalar) -> Option<Scalar> {
        self.as_ref().map_or(Some(Scalar::Null), |value| value.to_scalar_over(stored))
    }

    fn stands_for_unknown(&self) -> bool {
        self.as_ref().is_some_and(T::stands_for_unknown)
    }

    fn to_plain(scalar: &Scalar) -> Option<Plain> {
        T::to_plain(scalar)
    }

    fn from_plain(plain: &Plain) -> Option<Scalar> {
        if *plain == Plain::Null { Some(Scalar::Null) } else { T::from_plain(plain) }
    }
}

/// A list is stored as one string, so two concurrent edits of a list conflict.
impl FieldValue for Vec<String> {
    fn to_scalar(&self) -> Scalar {
        let mut text = String::new();
        for item in self {
            for c in item.chars() {
                match c {
                    '\\' => text.push_str("\\\\"),
                    '\n' => text.push_str("\\n"),
                    c => text.push(c),
                }
            }
            text.push('\n');
        }
        Scalar::Text(text)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        let Scalar::Text(text) = scalar else { return None };
        let mut items = Self::new();
        let mut item = String::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            match c {
                '\n' => items.push(std::mem::take(&mut item)),
                '\\' => item.push(if chars.next()? == 'n' { '\n' } else { '\\' }),
                c => item.push(c),
            }
        }
        item.is_empty().then_some(items)
    }

    fn to_plain(scalar: &Scalar) -> Option<Plain> {
        Some(Plain::List(Self::from_scalar(scalar)?.into_iter().map(Plain::Text).collect()))
    }

    fn from_plain(plain: &Plain) -> Option<Scalar> {
        let Plain::List(items) = plain else { return None };
        let texts = items.iter().map(|item| String::from_scalar(&item.to_scalar()?));
        Some(texts.collect::<Option<Self>>()?.to_scalar())
    }
}

/// Implements [`FieldValue`] by `Display` and `FromStr`. A string that does not parse reads as
/// absent.
macro_rules! by_text {
    ($([$($generic:ident)?] $type:ty),+) => {$(
        #[diagnostic::do_not_recommend]
        impl<$($generic)?> $crate::schema::FieldValue for $type {
            fn to_scalar(&self) -> $crate::schema::Scalar {
                $crate::schema::Scalar::Text(self.to_string())
            }

            fn from_scalar(scalar: &$crate::schema::Scalar) -> Option<Self> {
                match scalar {
                    $crate::schema::Scalar::Text(text) => text.parse().ok(),
                    _ => None,
                }
            }
        }
    )+};
}

pub(crate) use by_text;

by_text!([] Uuid, [] KeyFingerprint, [E] Id<E>);

/// Zero-padded, so that strings sort in the order of the generations.
#[diagnostic::do_not_recommend]
impl FieldValue for Generation {
    fn to_scalar(&self) -> Scalar {
        Scalar::Text(format!("{:020}.{:020}", self.term, self.n))
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Text(text) => text.parse().ok(),
            _ => None,
        }
    }
}

impl FieldValue for Timestamp {
    fn to_scalar(&self) -> Scalar {
        Scalar::Int(self.0)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        match scalar {
            Scalar::Int(millis) => Some(Self(*millis)),
            _ => None,
        }
    }

    fn to_plain(scalar: &Scalar) -> Option<Plain> {
        Some(Plain::Time(Self::from_scalar(scalar)?))
    }

    fn from_plain(plain: &Plain) -> Option<Scalar> {
        let Plain::Time(time) = plain else { return None };
        Some(time.to_scalar())
    }
}

impl MapKey for String {
    fn to_key(&self) -> String {
        self.clone()
    }

    fn from_key(key: &str) -> Option<Self> {
        Some(key.to_owned())
    }
}

impl MapKey for KeyFingerprint {
    fn to_key(&self) -> String {
        self.to_string()
    }

    fn from_key(key: &str) -> Option<Self> {
        key.parse().ok()
    }
}

impl<E> MapKey for Id<E> {
    fn to_key(&self) -> String {
        self.to_string()
    }

    fn from_key(key: &str) -> Option<Self> {
        key.parse().ok()
    }
}

impl<E, T: FieldValue> Field<E, T> {
    /// Returns the value, or the default if it is absent or unreadable.
    pub fn read(&self, fields: &Fields) -> T {
        fields.get(self.name).and_then(T::from_scalar).unwrap_or_else(|| self.missing())
    }

    /// Returns the default of the declaration, or else that of the type.
    pub(super) fn missing(&self) -> T {
        self.default.map_or_else(T::default, |default| default())
    }
}

impl<E, K: MapKey> Set<E, K> {
    /// Returns the elements of the set.
    pub fn read(&self, fields: &Fields) -> BTreeSet<K> {
        let present = entries(fields, self.name).filter(|(_, value)| **value == Scalar::Bool(true));
        inserted(present.filter_map(|(key, _)| K::from_key(key)))
    }
}

impl<E, K: MapKey, T: FieldValue> Map<E, K, T> {
    /// Returns the entries that are readable.
    pub fn read(&self, fields: &Fields) -> BTreeMap<K, T> {
        let empty = |value| T::from_scalar(&Scalar::Null).filter(|_| value == &empty_entry::<T>());
        let read = |value| T::from_scalar(value).or_else(|| empty(value));
        let entry = |(key, value)| Some((K::from_key(key)?, read(value)?));
        inserted(entries(fields, self.name).filter_map(entry))
    }
}

/// Fills a sorted map or set item by item. With `collect`, each type of field would compile a sort of its own.
pub(super) fn inserted<T, C: Default + Extend<T>>(items: impl Iterator<Item = T>) -> C {
    let mut collection = C::default();
    collection.extend(items);
    collection
}

/// Returns the key under which an element of the set or map `name` is stored.
pub(super) fn element_key(name: &str, element: &impl MapKey) -> String {
    format!("{name}/{}", element.to_key())
}

/// Iterates over the keys `name/…`, without that prefix.
pub(crate) fn entries<'a>(
    fields: &'a Fields,
    name: &str,
) -> impl Iterator<Item = (&'a str, &'a Scalar)> {
    let from = |first: &str| fields.range::<str, _>((Bound::Included(first), Bound::Unbounded));
    let mut rest = from(name);
    // Most reads save the string. All members of a list's items come before its positions.
    if rest.clone().next().and_then(|(key, _)| key.strip_prefix(name)).is_some_and(|own| own < "/")
    {
        rest = from(&format!("{name}/"));
    }
    rest.map_while(move |(key, value)| Some((key.strip_prefix(name)?.strip_prefix('/')?, value)))
}

impl Plain {
    /// Returns the scalar of the same type, if there is one.
    pub(crate) fn to_scalar(&self) -> Option<Scalar> {
        match self {
            Self::Null => Some(Scalar::Null),
            Self::Bool(value) => Some(Scalar::Bool(*value)),
            Self::Int(value) => Some(Scalar::Int(*value)),
            Self::Text(text) => Some(Scalar::Text(text.clone())),
            _ => None,
        }
    }
}

impl From<&Scalar> for Plain {
    fn from(scalar: &Scalar) -> Self {
        match scalar {
            Scalar::Null => Self::Null,
            Scalar::Bool(value) => Self::Bool(*value),
            Scalar::Int(value) => Self::Int(*value),
            Scalar::Text(text) => Self::Text(text.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_those_of_one_field() {
        let keys = ["tag", "tag+/1", "tag-x/2", "tag/", "tag/a", "tag/b/c", "tag@/3", "tags/4"];
        let fields = Fields::from(keys.map(|key| (key.to_owned(), Scalar::Bool(true))));
        let of = |name| Vec::from_iter(entries(&fields, name).map(|(key, _)| key));
        assert_eq!((of("tag"), of("tag+"), of("ta")), (vec!["", "a", "b/c"], vec!["1"], vec![]));
    }

    #[test]
    fn lists_round_trip_with_newlines_and_backslashes() {
        for list in
            [vec![], vec![""], vec!["sh", "-c", "echo a\nb\n"], vec!["\\", "n", "\\n", "a\\\nb"]]
        {
            let list: Vec<String> = list.into_iter().map(str::to_owned).collect();
            assert_eq!(Vec::from_scalar(&list.to_scalar()), Some(list));
        }
    }

    #[test]
    fn stored_generations_sort_in_order() {
        let older = Generation { term: 9, n: 100 };
        let newer = Generation { term: 10, n: 1 };
        assert!(older.to_scalar() < newer.to_scalar());
        assert_eq!(Generation::from_scalar(&newer.to_scalar()), Some(newer));
    }
}
