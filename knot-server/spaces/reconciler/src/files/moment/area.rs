//! The directories of a tree in which entries keep changing.

use std::collections::BTreeSet;

use bytes::Bytes;
use knot_core::agent::files::{Entry, Kind};

/// Maximum size of the paths in a request, in bytes. They must fit into one frame.
pub(super) const MAX_PATHS: usize = 48 << 10;
/// The bytes that a request needs for a path, in addition to its own.
pub(super) const PATH_OVERHEAD: usize = 4;

/// Directories with all those above them. An area has their entries, but nothing below those.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Area {
    /// With the size of their paths in a request.
    Directories(BTreeSet<Bytes>, usize),
    Whole,
}

impl Default for Area {
    fn default() -> Self {
        Self::Directories(BTreeSet::new(), 0)
    }
}

fn parent(path: &[u8]) -> &[u8] {
    path.rsplitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default()
}

/// Returns the directory that must be read again if an entry changes.
fn directory_of(entry: &Entry) -> &[u8] {
    if entry.kind == Kind::Directory { &entry.path } else { parent(&entry.path) }
}

impl Area {
    fn has(&self, directory: &[u8]) -> bool {
        match self {
            Self::Directories(all, _) => all.contains(directory),
            Self::Whole => true,
        }
    }

    /// Returns whether a reading of the area lists a path.
    pub(super) fn lists(&self, path: &[u8]) -> bool {
        self.has(parent(path))
    }

    /// Returns whether a reading of the area has an entry completely. A directory needs its own entries for that.
    pub(super) fn covers(&self, entry: &Entry) -> bool {
        self.has(directory_of(entry))
    }

    /// Grows until it covers an entry.
    pub(super) fn cover(&mut self, entry: &Entry) {
        let Self::Directories(all, size) = self else { return };
        let mut directory = directory_of(entry);
        while all.insert(Bytes::copy_from_slice(directory)) {
            *size += directory.len() + PATH_OVERHEAD;
            directory = parent(directory);
        }
        if *size > MAX_PATHS {
            *self = Self::Whole;
        }
    }
}
