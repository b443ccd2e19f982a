//! The setting `store`: which database a server uses.

use std::{fmt, str::FromStr};

use knot_stores::StoreUrl;

/// The place of a server's database. `Display` and `Debug` show no password.
#[derive(Clone, Default, PartialEq)]
pub enum StoreLocation {
    /// The file `knot.db` in the data directory.
    #[default]
    Sqlite,
    /// MySQL or Redis.
    Remote {
        /// The parsed URL.
        url: Box<StoreUrl>,
        /// The URL as it was given, including a password.
        text: String,
    },
}

impl StoreLocation {
    /// Returns the value of the setting, including a password.
    pub(super) fn setting(&self) -> &str {
        match self {
            Self::Sqlite => "sqlite",
            Self::Remote { text, .. } => text,
        }
    }
}

impl FromStr for StoreLocation {
    type Err = <StoreUrl as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            _ if text.trim().eq_ignore_ascii_case("sqlite") => Self::Sqlite,
            _ => Self::Remote { url: Box::new(text.parse()?), text: text.to_owned() },
        })
    }
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sqlite => f.write_str("sqlite"),
            Self::Remote { url, .. } => url.fmt(f),
        }
    }
}

impl fmt::Debug for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
