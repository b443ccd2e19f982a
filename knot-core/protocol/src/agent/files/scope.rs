//! Narrows the reading of a tree, so that a home can prove that its copy has the files of one moment.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The part of a tree to read, and the purpose.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Scope {
    /// The purpose of the reading.
    pub purpose: Purpose,
    /// The directories whose entries the stream lists, with all directories above them. An empty set means all.
    pub open: BTreeSet<Bytes>,
    /// Subdirectories of those that the stream must name. A system's stream would otherwise omit unchanged ones.
    pub closed: BTreeSet<Bytes>,
}

/// The reason why a server reads a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Purpose {
    /// It compares stamps. Each file is sent as [`Unchanged`](super::Item::Unchanged).
    Compare,
    /// Paused programs wait for it. So no file is written to disk first, and a file with content has no stamp.
    Capture,
    /// It needs the content of each file whose stamp it has not named.
    #[default]
    #[serde(other)]
    Copy,
}

impl Scope {
    /// Returns whether the stream lists the entries of a directory.
    pub fn enters(&self, directory: &[u8]) -> bool {
        self.open.is_empty() || self.open.contains(directory)
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
