//! Reads fields of requests in each usual spelling, for `deserialize_with`: `"10g"` as well as a
//! number of bytes, and keywords in any letter case.

use knot_input::{Invalid, duration, keyword};
use serde::{
    Deserialize as _, Deserializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::Value;

/// Reads a number of bytes, or a size.
pub(crate) fn size<'de, D: Deserializer<'de>>(value: D) -> Result<Option<u64>, D::Error> {
    number(value, knot_input::size::parse)
}

/// Reads a number of seconds, or a duration.
pub(crate) fn seconds<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    value: D,
) -> Result<T, D::Error> {
    number(value, |text| duration::parse_count(text, duration::SECOND))
}

/// Reads a number of days, or a duration.
pub(crate) fn days<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    value: D,
) -> Result<T, D::Error> {
    number(value, |text| duration::parse_count(text, duration::DAY))
}

/// Reads a keyword, or an object whose `kind` is one.
pub(crate) fn keyword<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    value: D,
) -> Result<T, D::Error> {
    let mut value = Value::deserialize(value)?;
    let word = if value.is_object() { value.get_mut("kind") } else { Some(&mut value) };
    if let Some(Value::String(word)) = word {
        *word = keyword::normal(word);
    }
    serde_json::from_value(value).map_err(D::Error::custom)
}

fn number<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    value: D,
    parse: fn(&str) -> Result<u64, Invalid>,
) -> Result<T, D::Error> {
    let value = match Value::deserialize(value)? {
        Value::String(text) => parse(&text).map_err(D::Error::custom)?.into(),
        other => other,
    };
    serde_json::from_value(value).map_err(D::Error::custom)
}
