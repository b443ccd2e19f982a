//! Numbers, bytes, addresses and times as values and keys.
//!
//! Whatever is not a boolean or a signed 64-bit integer is stored as a string, because every version
//! keeps and copies strings.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use uuid::Uuid;

use super::{FieldValue, MapKey, Plain, Scalar, by_text};
use crate::{clock::Timestamp, id::ServerId};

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

            fn to_plain(scalar: &Scalar) -> Option<Plain> {
                Some(plain_integer(scalar))
            }

            fn from_plain(plain: &Plain) -> Option<Scalar> {
                integer_of(plain)
            }
        }
    )+};
}

fn plain_integer(scalar: &Scalar) -> Plain {
    let large = u64::from_scalar(scalar).filter(|value| i64::try_from(*value).is_err());
    large.map_or_else(|| scalar.into(), Plain::Unsigned)
}

fn integer_of(plain: &Plain) -> Option<Scalar> {
    match plain {
        Plain::Unsigned(value) => Some(value.to_scalar()),
        plain => plain.to_scalar(),
    }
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

            fn to_plain(scalar: &Scalar) -> Option<Plain> {
                f64::from_scalar(scalar).map(Plain::Float)
            }

            fn from_plain(plain: &Plain) -> Option<Scalar> {
                match plain {
                    Plain::Float(value) => Some(value.to_scalar()),
                    Plain::Int(value) => Some(Scalar::Text(value.to_string())),
                    Plain::Unsigned(value) => Some(Scalar::Text(value.to_string())),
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

/// Addresses have no default, so a field holds an option of one.
macro_rules! addresses {
    ($($type:ty),+) => {$(
        impl FieldValue for Option<$type> {
            const IS_OPTIONAL: bool = true;
            const IS_ORDERED: bool = false;

            fn to_scalar(&self) -> Scalar {
                self.map(|address| address.to_string()).to_scalar()
            }

            fn from_scalar(scalar: &Scalar) -> Option<Self> {
                Option::<String>::from_scalar(scalar)?.map(|text| text.parse()).transpose().ok()
            }
        }
    )+};
}

addresses!(IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr);

const NANOS_PER_MILLI: i128 = 1_000_000;

/// Stored in nanoseconds since 1970. Other programs get whole milliseconds.
impl FieldValue for Option<SystemTime> {
    const IS_OPTIONAL: bool = true;

    fn to_scalar(&self) -> Scalar {
        let nanos = |time: SystemTime| match time.duration_since(UNIX_EPOCH) {
            Ok(after) => after.as_nanos().cast_signed(),
            Err(before) => -before.duration().as_nanos().cast_signed(),
        };
        self.map(nanos).to_scalar()
    }

    fn from_scalar(scalar: &Scalar) -> Option<Self> {
        let Some(nanos) = Option::<i128>::from_scalar(scalar)? else { return Some(None) };
        let apart = Duration::from_scalar(&nanos.unsigned_abs().to_scalar())?;
        let add = if nanos < 0 { SystemTime::checked_sub } else { SystemTime::checked_add };
        add(&UNIX_EPOCH, apart).map(Some)
    }

    fn to_plain(scalar: &Scalar) -> Option<Plain> {
        let millis = i128::from_scalar(scalar)?.div_euclid(NANOS_PER_MILLI);
        Some(Plain::Time(Timestamp(millis.try_into().ok()?)))
    }

    fn from_plain(plain: &Plain) -> Option<Scalar> {
        match plain {
            Plain::Time(time) => Some((i128::from(time.0) * NANOS_PER_MILLI).to_scalar()),
            plain => (*plain == Plain::Null).then_some(Scalar::Null),
        }
    }
}

pub(super) fn encode(bytes: &[u8]) -> Scalar {
    Scalar::Text(BASE64_STANDARD_NO_PAD.encode(bytes))
}

pub(super) fn decode(scalar: &Scalar) -> Option<Vec<u8>> {
    let Scalar::Text(text) = scalar else { return None };
    BASE64_STANDARD_NO_PAD.decode(text).ok()
}

/// Bytes are stored in base64, which is a third longer.
macro_rules! bytes {
    ($([$($generics:tt)*] $type:ty),+) => {$(
        impl<$($generics)*> FieldValue for $type where Self: Default {
            const IS_ORDERED: bool = false;

            fn to_scalar(&self) -> Scalar {
                encode(self)
            }

            #[allow(clippy::unnecessary_fallible_conversions, clippy::useless_conversion)]
            fn from_scalar(scalar: &Scalar) -> Option<Self> {
                decode(scalar)?.try_into().ok()
            }

            fn to_plain(scalar: &Scalar) -> Option<Plain> {
                decode(scalar).map(Plain::Bytes)
            }

            fn from_plain(plain: &Plain) -> Option<Scalar> {
                let Plain::Bytes(bytes) = plain else { return None };
                Some(encode(bytes))
            }
        }
    )+};
}

bytes!([] Vec<u8>, [] Bytes, [const N: usize] [u8; N]);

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
keys!(bool, char, Uuid, ServerId, IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr);

impl MapKey for Timestamp {
    fn to_key(&self) -> String {
        self.0.to_key()
    }

    fn from_key(key: &str) -> Option<Self> {
        i64::from_key(key).map(Self)
    }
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
        fn addresses_and_times_read_back_exactly(ip: Option<IpAddr>, port: u16, time: Option<SystemTime>) {
            let socket = ip.map(|ip| SocketAddr::new(ip, port));
            assert_eq!((round_trip(&ip), round_trip(&socket), round_trip(&time)), (ip, socket, time));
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
