//! The settings for the isolation of local spaces.

use std::{fmt, str::FromStr};

use knot_input::keyword;
use serde::{Deserialize, Serialize};

use crate::local::{level::Level, users::UserRange};

/// The settings of platform `local` that concern isolation.
#[derive(Clone, Copy, Debug, Default)]
pub struct IsolationSettings {
    /// By default, the server chooses the highest level that the machine offers.
    pub required: Option<RequiredIsolation>,
    /// The Unix users for spaces, if the server is root.
    pub users: UserRange,
}

/// The value of `local.isolation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum RequiredIsolation {
    /// Do not start with less than [`Level::Full`].
    Full,
    /// Do not start with less than [`Level::Files`].
    Files,
    /// Isolate nothing, even if the machine offers it. Only admins can then use local spaces.
    None,
}

/// A string is not a value of `local.isolation`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid isolation `{0}`: expected full, files or none")]
pub struct ParseIsolationError(String);

impl RequiredIsolation {
    const ALL: [Self; 3] = [Self::Full, Self::Files, Self::None];

    /// Returns whether the server must not start if the machine does not offer this level.
    pub(super) fn is_lowest(self, level: Level) -> bool {
        match self {
            Self::Full => level == Level::Full,
            Self::Files => level == Level::Files,
            Self::None => false,
        }
    }
}

impl FromStr for RequiredIsolation {
    type Err = ParseIsolationError;

    fn from_str(text: &str) -> Result<Self, ParseIsolationError> {
        let found = Self::ALL.into_iter().find(|value| value.to_string() == keyword::normal(text));
        found.ok_or_else(|| ParseIsolationError(text.to_owned()))
    }
}

impl TryFrom<String> for RequiredIsolation {
    type Error = ParseIsolationError;

    fn try_from(text: String) -> Result<Self, ParseIsolationError> {
        text.parse()
    }
}

impl fmt::Display for RequiredIsolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "full",
            Self::Files => "files",
            Self::None => "none",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_the_configuration_file_use_the_same_words() {
        for value in RequiredIsolation::ALL {
            assert_eq!(value.to_string().parse(), Ok(value));
            assert_eq!(serde_json::to_string(&value).unwrap(), format!("\"{value}\""));
        }
        assert!("high".parse::<RequiredIsolation>().is_err());
    }
}
