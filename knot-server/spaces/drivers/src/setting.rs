//! Reads the values of the configuration file in each usual spelling. The server's own sections use
//! these functions too, with `deserialize_with`.

use knot_input::{Invalid, keyword};
use serde::{Deserialize, Deserializer, de::Error as _};

/// A value that stands for its text.
#[derive(Deserialize)]
#[serde(untagged, expecting = "invalid type: expected a string, a whole number or a boolean")]
enum Scalar {
    Text(String),
    Number(u64),
    Bool(bool),
}

/// Reads a string, a number or a boolean with one of the shared grammars.
///
/// # Errors
/// The value has another type, or the grammar refuses it.
pub fn parsed<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    parse: impl FnOnce(&str) -> Result<T, Invalid>,
) -> Result<Option<T>, D::Error> {
    let text = match Scalar::deserialize(deserializer)? {
        Scalar::Text(text) => text,
        Scalar::Number(number) => number.to_string(),
        Scalar::Bool(value) => value.to_string(),
    };
    parse(&text).map(Some).map_err(D::Error::custom)
}

/// Reads a boolean, which may also be a word in quotes.
///
/// # Errors
/// The value is not a boolean.
pub fn boolean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    parsed(deserializer, keyword::boolean)
}

/// Reads a list, or its items in one string with commas.
///
/// # Errors
/// The value is neither.
pub fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "invalid type: expected a list of strings")]
    enum List {
        One(String),
        Many(Vec<String>),
    }
    Ok(Some(match List::deserialize(deserializer)? {
        List::One(text) => text.split(',').map(|item| item.trim().to_owned()).collect(),
        List::Many(items) => items,
    }))
}

/// A setting of a driver is invalid.
#[derive(Debug, thiserror::Error)]
#[error("invalid `{key}`: {why}")]
pub struct InvalidSetting {
    pub(crate) key: &'static str,
    pub(crate) why: String,
}
