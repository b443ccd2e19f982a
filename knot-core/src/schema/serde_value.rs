//! Any serde type as the value of one key.

use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    FieldValue, Plain, Scalar,
    in_order::InOrder,
    ordinary::{decode, encode},
};
use crate::wire::{self, versions};

/// Any serde type as one value, as in `Field<Serde<Vec<Rule>>>`. It dereferences to the value.
///
/// Two concurrent edits of the value conflict, even if they change different parts of it. A
/// [`Nested`](super::Nested) struct merges by member instead. The value is stored as CBOR, in base64.
///
/// Versions of `T` can differ in their members:
///
/// - A member that the stored value lacks is taken from `T::default()`. Inside a list, a map, an option or an
///   enum, it needs `#[serde(default)]`.
/// - An edit keeps the members that `T` does not know, under their names and keys.
/// - Items of a list, a set or a tuple have no names. If one has unknown members, an edit that changes that collection
///   fails. Use `List<Nested<S>>` or `Map<K, Nested<S>>` for such items.
/// - A value that `T` cannot read, such as an unknown variant, reads as the default. An edit of it fails.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Serde<T>(pub T);

impl<T: Serialize + DeserializeOwned + Default> FieldValue for Serde<T> {
    const IS_ORDERED: bool = false;
    const HAS_MEMBERS: bool = true;

    /// If the value cannot be serialized, returns a scalar that no type can read.
    fn to_scalar(&self) -> Scalar {
        encode(&wire::encode(&InOrder(&self.0)).unwrap_or_default())
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        let stored = decode(scalar)?;
        let completed = || {
            let default = wire::encode(&T::default()).ok()?;
            wire::decode(&versions::complete(&stored, &default, reread::<T>)?).ok()
        };
        wire::decode(&stored).ok().or_else(completed).map(Self)
    }

    fn to_scalar_over(&self, stored: &Scalar) -> Option<Scalar> {
        let Ok(after) = wire::encode(&InOrder(&self.0)) else { return Some(self.to_scalar()) };
        let before = wire::encode(&InOrder(&Self::from_scalar(stored)?.0)).ok()?;
        Some(encode(&versions::keep_unknown(&decode(stored)?, &before, &after, reread::<T>)?))
    }

    /// Other programs know only strings as keys of maps. So a value with other keys stays CBOR.
    fn to_plain(scalar: &Scalar) -> Option<Plain> {
        let bytes = decode(scalar)?;
        Some(wire::decode(&bytes).unwrap_or(Plain::Bytes(bytes)))
    }

    fn from_plain(plain: &Plain) -> Option<Scalar> {
        let given = wire::encode(plain).ok()?;
        let scalar = encode(&given);
        match plain {
            _ if Self::from_scalar(&scalar).is_some() => Some(scalar),
            Plain::Bytes(cbor) => Some(encode(cbor)),
            _ => {
                let default = wire::encode(&T::default()).ok()?;
                let complete = versions::complete(&given, &default, compact::<T>)?;
                Some(encode(&compact::<T>(&complete).ok()?))
            }
        }
    }
}

/// Replaces the strings that other programs write for UUIDs and addresses.
fn compact<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Vec<u8>, wire::Error> {
    wire::encode(&wire::decode_readable::<T>(bytes)?)
}

fn reread<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Vec<u8>, wire::Error> {
    wire::encode(&wire::decode::<T>(bytes)?)
}

impl<T> From<T> for Serde<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T> Deref for Serde<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Serde<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
