//! Numbers, bytes, enums and serde types as values and keys.
//!
//! Whatever is not a boolean or a signed 64-bit integer is stored as a string, because every version
//! keeps and copies strings.

use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{FieldValue, MapKey, Scalar, by_text};
use crate::{clock::Timestamp, id::ServerId, wire};

/// Numbers beyond 64 signed bits are zero-padded strings, which sort above all other numbers.
macro_rules! integers {
    ($($type:ty),+) => {$(
        impl FieldValue for $type {
            const IS_ORDERED: bool = <$type>::MIN as i128 >= i64::MIN as i128;

            #[allow(clippy::unnecessary_fallible_conversions, clippy::useless_conversion)]
            fn to_scalar(&self) -> Scalar {
                i64::try_from(*self).map_or_else(|_| Scalar::Text(format!("{self:040}")), Scalar::Int)
            }

            #[allow(clippy::unnecessary_fallible_conversions, clippy::useless_conversion)]
            fn from_scalar(scalar: &Scalar) -> Option<Self> {
                match scalar {
                    Scalar::Int(value) => Self::try_from(*value).ok(),
                    Scalar::Text(digits) if digits.len() == 40 => digits.parse().ok(),
                    _ => None,
                }
            }
        }
    )+};
}

integers!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize);

/// The shortest decimal that reads back as the same number.
macro_rules! floats {
    ($($type:ty),+) => {$(
        impl FieldValue for $type {
            const IS_ORDERED: bool = false;

            fn to_scalar(&self) -> Scalar {
                Scalar::Text(format!("{self:?}"))
            }

            fn from_scalar(scalar: &Scalar) -> Option<Self> {
                match scalar {
                    Scalar::Text(text) => text.parse().ok(),
                    _ => None,
                }
            }
        }
    )+};
}

floats!(f32, f64);

by_text!([] char, [] ServerId);

/// Stored in nanoseconds.
impl FieldValue for Duration {
    fn to_scalar(&self) -> Scalar {
        self.as_nanos().to_scalar()
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        let nanos = u128::from_scalar(scalar)?;
        let (seconds, rest) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
        Some(Self::new(seconds.try_into().ok()?, rest.try_into().ok()?))
    }
}

fn encode(bytes: &[u8]) -> Scalar {
    Scalar::Text(BASE64_STANDARD_NO_PAD.encode(bytes))
}

fn decode(scalar: &Scalar) -> Option<Vec<u8>> {
    let Scalar::Text(text) = scalar else { return None };
    BASE64_STANDARD_NO_PAD.decode(text).ok()
}

impl FieldValue for Vec<u8> {
    const IS_ORDERED: bool = false;

    fn to_scalar(&self) -> Scalar {
        encode(self)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        decode(scalar)
    }
}

impl FieldValue for Bytes {
    const IS_ORDERED: bool = false;

    fn to_scalar(&self) -> Scalar {
        encode(self)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        decode(scalar).map(Self::from)
    }
}

impl<const N: usize> FieldValue for [u8; N]
where
    Self: Default,
{
    const IS_ORDERED: bool = false;

    fn to_scalar(&self) -> Scalar {
        encode(self)
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        decode(scalar)?.try_into().ok()
    }
}

/// Any serde type as one value, as in `Field<Serde<Vec<Rule>>>`. It dereferences to the value.
///
/// Two concurrent edits of the value conflict, even if they change different parts of it. It is
/// stored as CBOR, in base64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serde<T>(pub T);

impl<T: Serialize + DeserializeOwned + Default> FieldValue for Serde<T> {
    const IS_ORDERED: bool = false;

    /// If the value cannot be serialized, returns a scalar that no type can read.
    fn to_scalar(&self) -> Scalar {
        encode(&wire::encode(&self.0).unwrap_or_default())
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        wire::decode(&decode(scalar)?).ok().map(Self)
    }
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

macro_rules! keys {
    ($($type:ty),+) => {$(
        impl MapKey for $type {
            fn to_key(&self) -> String {
                self.to_string()
            }

            fn from_key(key: &str) -> Option<Self> {
                key.parse().ok()
            }
        }
    )+};
}

keys!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize);
keys!(bool, char, Uuid, ServerId, std::net::IpAddr, std::net::SocketAddr);

impl MapKey for Timestamp {
    fn to_key(&self) -> String {
        self.0.to_key()
    }

    fn from_key(key: &str) -> Option<Self> {
        i64::from_key(key).map(Self)
    }
}

/// Declares an enum that can be a value of a field, an element of a set or a key of a map.
///
/// ```
/// knot_core::field_enum! {
///     /// How far a feature is.
///     pub enum Stage {
///         /// Only for its developers.
///         #[default]
///         Draft,
///         /// For everybody. The variant was renamed, and keeps its stored name.
///         Released as "Live",
///     }
/// }
/// assert_eq!("Live".parse(), Ok(Stage::Released));
/// assert_eq!(Stage::default().to_string(), "Draft");
/// ```
///
/// A variant is stored by its name. A version that does not know a name reads the default, and keeps
/// the stored value. For variants with data, use [`Serde`].
#[macro_export]
macro_rules! field_enum {
    (
        $(#[$doc:meta])*
        $vis:vis enum $name:ident {
            $( $(#[$variant_doc:meta])* $variant:ident $(as $word:literal)? ),+ $(,)?
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $vis enum $name { $( $(#[$variant_doc])* $variant ),+ }

        const _: () = {
            let words = [$( $crate::entity!(@key $variant $($word)?) ),+];
            $(
                let word = $crate::entity!(@key $variant $($word)?);
                assert!($crate::schema::checks::count(&words, word) == 1, "{}", concat!(
                    "variant `", stringify!($variant), "` has the same name as another variant"
                ));
            )+
        };

        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.pad(match self { $( Self::$variant => $crate::entity!(@key $variant $($word)?) ),+ })
            }
        }

        impl ::std::str::FromStr for $name {
            type Err = $crate::id::ParseError;

            fn from_str(text: &str) -> ::std::result::Result<Self, $crate::id::ParseError> {
                $(
                    if text == $crate::entity!(@key $variant $($word)?) {
                        return ::std::result::Result::Ok(Self::$variant);
                    }
                )+
                let expected = concat!("one of", $( " `", $crate::entity!(@key $variant $($word)?), "`" ),+);
                ::std::result::Result::Err($crate::id::ParseError::new(text, expected))
            }
        }

        impl $crate::schema::MapKey for $name {
            fn to_key(&self) -> ::std::string::String {
                ::std::string::ToString::to_string(self)
            }

            fn from_key(key: &str) -> ::std::option::Option<Self> {
                key.parse().ok()
            }
        }

        impl $crate::schema::FieldValue for $name {
            const IS_ORDERED: bool = false;

            fn to_scalar(&self) -> $crate::schema::Scalar {
                $crate::schema::Scalar::Text(::std::string::ToString::to_string(self))
            }

            fn from_scalar(scalar: &$crate::schema::Scalar) -> ::std::option::Option<Self> {
                match scalar {
                    $crate::schema::Scalar::Text(text) => text.parse().ok(),
                    _ => ::std::option::Option::None,
                }
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn round_trip<T: FieldValue>(value: &T) -> T {
        T::from_scalar(&value.to_scalar()).unwrap()
    }

    proptest! {
        #[test]
        fn numbers_read_back_exactly(small: i8, large: i128, huge: u128, bits: u64, time: Duration) {
            assert_eq!((round_trip(&small), round_trip(&large)), (small, large));
            assert_eq!((round_trip(&huge), round_trip(&bits), round_trip(&time)), (huge, bits, time));
            let float = f64::from_bits(bits);
            assert!(round_trip(&float).to_bits() == bits || float.is_nan());
        }

        #[test]
        fn unsigned_numbers_keep_their_order(one: u64, other: u64) {
            assert_eq!(one.to_scalar().cmp(&other.to_scalar()), one.cmp(&other));
        }
    }

    #[test]
    fn a_number_outside_the_range_of_its_type_is_unreadable() {
        assert_eq!(u8::from_scalar(&256_u64.to_scalar()), None);
        assert_eq!(u64::from_scalar(&(-1_i64).to_scalar()), None);
        assert_eq!(i64::from_scalar(&u64::MAX.to_scalar()), None);
        assert_eq!(u64::from_scalar(&"7".to_owned().to_scalar()), None);
    }
}
