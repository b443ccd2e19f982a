//! A set of names of objects.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The number of bytes of each name's SHA-256 that a set keeps. This is part of the format.
const HASH_LEN: usize = 16;

/// A set of names. It keeps only their hashes, so long names cannot inflate it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Bytes", into = "Bytes")]
pub(crate) struct Names(BTreeSet<[u8; HASH_LEN]>);

impl Names {
    pub(crate) fn insert(&mut self, name: &str) {
        self.0.insert(hash(name));
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        !self.is_empty() && self.0.contains(&hash(name))
    }

    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn hash(name: &str) -> [u8; HASH_LEN] {
    Sha256::digest(name).first_chunk().copied().unwrap_or_default()
}

impl From<Bytes> for Names {
    fn from(bytes: Bytes) -> Self {
        Self(bytes.as_chunks().0.iter().copied().collect())
    }
}

impl From<Names> for Bytes {
    fn from(names: Names) -> Self {
        names.0.into_iter().flatten().collect()
    }
}
