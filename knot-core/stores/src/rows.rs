//! The stored format, which is the same in every database.
//!
//! A row is identified by a document and a [`Part`] of it, both in ASCII. Its value is a checksum
//! followed by CBOR. The checksum covers the key, so a row under a wrong key counts as damaged.

pub(crate) mod read;
pub(crate) mod write;

use std::fmt;

use bytes::Bytes;
use knot_core::{
    id::{DocId, ServerId},
    wire,
};
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

/// The version of the stored format.
pub(crate) const FORMAT: i64 = 1;

/// A group of rows that are read together.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Table {
    /// The rows that a replica reads when it starts.
    Start,
    /// The rows that a replica reads when it loads a document.
    History,
}

/// The meaning of a row within its document.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    /// The number of the commit, the heads, the view and the schema version.
    View,
    /// The number of the commit, and the tombstone.
    Tombstone,
    /// The time when this server first learned of the deletion.
    Deleted,
    /// The record of one server.
    Record(ServerId),
    /// The chunk of one layer. Chunks sort first, so that one range skips the cold layers.
    Chunk(u32),
    /// The lowest layer that a start needs, and the summary of the layers below it.
    Base,
    /// The layer and the bytes of the change with this number.
    Change(u32),
}

impl Part {
    pub(crate) fn of(self, doc: DocId) -> Key {
        let table = match self {
            Self::View | Self::Tombstone | Self::Deleted | Self::Record(_) => Table::Start,
            Self::Chunk(_) | Self::Base | Self::Change(_) => Table::History,
        };
        Key { table, doc: doc.to_string(), part: self.to_string() }
    }

    fn parse(part: &str) -> Option<Self> {
        match part.split_at_checked(1)? {
            ("v", "") => Some(Self::View),
            ("t", "") => Some(Self::Tombstone),
            ("d", "") => Some(Self::Deleted),
            ("r", server) => server.parse().ok().map(ServerId).map(Self::Record),
            ("a", layer) => u32::from_str_radix(layer, 16).ok().map(Self::Chunk),
            ("b", "") => Some(Self::Base),
            ("c", number) => u32::from_str_radix(number, 16).ok().map(Self::Change),
            _ => None,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::View => f.write_str("v"),
            Self::Tombstone => f.write_str("t"),
            Self::Deleted => f.write_str("d"),
            Self::Record(server) => write!(f, "r{}", server.0.simple()),
            Self::Chunk(layer) => write!(f, "a{layer:08x}"),
            Self::Base => f.write_str("b"),
            Self::Change(number) => write!(f, "c{number:08x}"),
        }
    }
}

/// The key of a row.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) table: Table,
    /// The document's id; empty in the store's own rows.
    pub(crate) doc: String,
    pub(crate) part: String,
}

impl Key {
    /// Returns a key as the database returned it, which may be damaged.
    pub(crate) fn found(table: Table, doc: &[u8], part: &[u8]) -> Self {
        let string = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Self { table, doc: string(doc), part: string(part) }
    }

    /// Returns the key of the number of the last run.
    pub(crate) fn run() -> Self {
        Self::own(Table::History, "run")
    }

    fn own(table: Table, part: &str) -> Self {
        Self { table, doc: String::new(), part: part.to_owned() }
    }
}

/// A key and its value.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) key: Key,
    pub(crate) value: Bytes,
}

impl Row {
    pub(crate) fn encode(key: Key, body: &impl Serialize) -> Result<Self, wire::Error> {
        let body = wire::encode(body)?;
        let sum = checksum(&[key.doc.as_bytes(), key.part.as_bytes(), &body]);
        Ok(Self { key, value: [sum.to_be_bytes().as_slice(), &body].concat().into() })
    }

    /// Returns the row's body, or `None` if the row is damaged.
    pub(crate) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        let (sum, body) = self.value.split_first_chunk()?;
        let expected = checksum(&[self.key.doc.as_bytes(), self.key.part.as_bytes(), body]);
        (*sum == expected.to_be_bytes()).then(|| wire::decode(body).ok())?
    }
}

/// One step of a commit.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    Put(Row),
    PutIfAbsent(Row),
    Delete(Key),
    /// Deletes all rows of a document from [`Table::History`].
    DeleteHistory(String),
}

/// Returns roughly how many bytes of memory the writes use.
pub(crate) fn size(writes: &[Write]) -> usize {
    const OVERHEAD: usize = 256;
    let size = |write: &Write| match write {
        Write::Put(row) | Write::PutIfAbsent(row) => OVERHEAD + row.value.len(),
        Write::Delete(_) | Write::DeleteHistory(_) => OVERHEAD,
    };
    OVERHEAD + writes.iter().map(size).sum::<usize>()
}

/// Returns the first 8 bytes of the SHA-256 of the parts and their lengths.
pub(crate) fn checksum(parts: &[&[u8]]) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().first_chunk().copied().map_or(0, u64::from_be_bytes)
}
