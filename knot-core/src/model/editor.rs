//! The editor in the browser: the releases of code-server that an admin has added.

use std::{fmt, str::FromStr};

use crate::{agent::query::is_checksum, id::Id};

crate::entity! {
    /// The editor that all spaces get. There is only one, with the id [`Editor::id`]. Servers keep its archives
    /// as files.
    pub struct Editor("editor", 1) {
        /// One [`EditorRelease`] for each architecture, such as `x86_64`.
        releases: Map<String, String>,
    }
}

/// An archive with a standalone release of code-server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EditorRelease {
    /// The SHA-256 checksum of the archive, in hexadecimal digits.
    pub checksum: String,
    /// The version of code-server, without spaces.
    pub version: String,
    /// The address of the archive; empty if it was uploaded.
    pub url: String,
}

impl Editor {
    /// Returns the id of the only editor.
    pub fn id() -> Id<Self> {
        Id::from_natural_key(&[b"editor"])
    }

    /// Returns the valid releases, each with its architecture.
    pub fn all(&self) -> impl Iterator<Item = (&String, EditorRelease)> {
        self.releases
            .iter()
            .filter_map(|(architecture, text)| Some((architecture, text.parse().ok()?)))
    }
}

impl fmt::Display for EditorRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.checksum, self.version, self.url)
    }
}

impl FromStr for EditorRelease {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let mut parts = text.split(' ').map(str::to_owned);
        let [checksum, version, url] = [(); 3].map(|()| parts.next().unwrap_or_default());
        is_checksum(&checksum).then_some(Self { checksum, version, url }).ok_or("invalid checksum")
    }
}
