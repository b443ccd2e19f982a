//! Identifiers of documents, servers, authors and changes.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    marker::PhantomData,
    str::FromStr,
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
pub use knot_protocol::ParseError;
use serde::{Deserialize, Serialize, Serializer};
use uuid::Uuid;

use crate::digest;

/// The type of a document: 1 to 16 lower-case letters, digits and dashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Kind([u8; Self::MAX]);

impl Kind {
    const MAX: usize = 16;
    /// The kind of the documents that define the members.
    pub(crate) const SERVER: Self = Self::new("server");

    /// Returns the kind `name`, for names that are constants in the source code.
    ///
    /// An invalid name gives 16 question marks, which no valid kind equals.
    #[allow(clippy::indexing_slicing)]
    pub const fn new(name: &str) -> Self {
        match Self::checked(name.as_bytes()) {
            Some(kind) => kind,
            None => Self([b'?'; Self::MAX]),
        }
    }

    /// Returns whether `name` is a valid kind.
    pub const fn is_valid(name: &str) -> bool {
        Self::checked(name.as_bytes()).is_some()
    }

    /// Returns whether the library uses the kind for documents of its own.
    #[cfg(feature = "net")]
    pub(crate) const fn is_reserved(self) -> bool {
        matches!(
            self.0,
            [b'k', b'n', b'o', b't', b'-', ..] | [b's', b'e', b'r', b'v', b'e', b'r', 0, ..]
        )
    }

    #[allow(clippy::indexing_slicing)]
    const fn checked(name: &[u8]) -> Option<Self> {
        if name.is_empty() || name.len() > Self::MAX {
            return None;
        }
        let mut kind = [0; Self::MAX];
        let mut at = 0;
        while at < name.len() {
            if !matches!(name[at], b'a'..=b'z' | b'0'..=b'9' | b'-') {
                return None;
            }
            kind[at] = name[at];
            at += 1;
        }
        Some(Self(kind))
    }

    /// Returns the name.
    pub fn as_str(&self) -> &str {
        let end = self.0.iter().position(|byte| *byte == 0).unwrap_or(Self::MAX);
        self.0.get(..end).and_then(|name| std::str::from_utf8(name).ok()).unwrap_or_default()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl FromStr for Kind {
    type Err = ParseError;

    fn from_str(name: &str) -> Result<Self, ParseError> {
        Self::checked(name.as_bytes()).ok_or_else(|| {
            ParseError::new(name, "a document kind: 1 to 16 lower-case letters, digits and dashes")
        })
    }
}

impl From<Kind> for String {
    fn from(kind: Kind) -> Self {
        kind.as_str().to_owned()
    }
}

impl TryFrom<String> for Kind {
    type Error = ParseError;

    fn try_from(name: String) -> Result<Self, ParseError> {
        name.parse()
    }
}

/// A document's identifier: its kind, and a UUID that is unique within the kind.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DocId {
    /// The document's type.
    pub kind: Kind,
    /// A UUIDv7, or a hash if the document has a natural key.
    pub uuid: Uuid,
}

/// Orders by kind, then by UUID, byte by byte. Numbers compare several times faster than arrays.
impl Ord for DocId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let numbers = |doc: &Self| (u128::from_be_bytes(doc.kind.0), doc.uuid.as_u128());
        numbers(self).cmp(&numbers(other))
    }
}

impl PartialOrd for DocId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for DocId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.uuid)
    }
}

/// Parses the format of `Display`: `kind/uuid`.
impl FromStr for DocId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error = || ParseError::new(text, "a document id, KIND/UUID");
        let (kind, uuid) = text.split_once('/').ok_or_else(error)?;
        let kind = kind.parse().map_err(|_| error())?;
        Ok(Self { kind, uuid: Uuid::parse_str(uuid).map_err(|_| error())? })
    }
}

impl fmt::Debug for DocId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The id of a document of type `E`, which is an [`Entity`](crate::schema::Entity).
pub struct Id<E> {
    uuid: Uuid,
    entity: PhantomData<fn() -> E>,
}

impl<E> Id<E> {
    /// Wraps a UUID.
    pub const fn from_uuid(uuid: Uuid) -> Self {
        Self { uuid, entity: PhantomData }
    }

    /// Derives the id of a document with a natural key, so that every server gets the same id for
    /// the same key.
    pub fn from_natural_key(parts: &[&[u8]]) -> Self {
        let hash = digest::of_parts(parts.iter().copied());
        let bytes = hash.first_chunk().copied().unwrap_or_default();
        Self::from_uuid(uuid::Builder::from_custom_bytes(bytes).into_uuid())
    }

    /// Returns the UUID.
    pub const fn uuid(self) -> Uuid {
        self.uuid
    }
}

/// The nil UUID, which identifies no document.
impl<E> Default for Id<E> {
    fn default() -> Self {
        Self::from_uuid(Uuid::nil())
    }
}

impl<E> Clone for Id<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Id<E> {}

impl<E> PartialEq for Id<E> {
    fn eq(&self, other: &Self) -> bool {
        self.uuid == other.uuid
    }
}

impl<E> Eq for Id<E> {}

impl<E> PartialOrd for Id<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Id<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.uuid.cmp(&other.uuid)
    }
}

impl<E> Hash for Id<E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.uuid.hash(state);
    }
}

impl<E> fmt::Display for Id<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.uuid.fmt(f)
    }
}

impl<E> fmt::Debug for Id<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.uuid.fmt(f)
    }
}

impl<E> Serialize for Id<E> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.uuid().serialize(serializer)
    }
}

impl<'de, E> Deserialize<'de> for Id<E> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Uuid::deserialize(deserializer).map(Self::from_uuid)
    }
}

impl<E> FromStr for Id<E> {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        Uuid::parse_str(text).map(Self::from_uuid).map_err(|_| ParseError::new(text, "a UUID"))
    }
}

/// A server of the cluster, identified by the UUID of its `Server` document.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ServerId(pub Uuid);

impl ServerId {
    /// Returns the id of the server's document. If this document is deleted, the server was removed
    /// from the cluster.
    pub fn document(self) -> DocId {
        DocId { kind: Kind::SERVER, uuid: self.0 }
    }
}

impl FromStr for ServerId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        Uuid::parse_str(text).map(Self).map_err(|_| ParseError::new(text, "a UUID"))
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The author of a change. Each change records it, so a document's history is its audit trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Author {
    /// A user, identified by the UUID of the user's document.
    User(Uuid),
    /// A server that acts on its own.
    Server(ServerId),
}

impl Author {
    /// Encodes the author for a change's commit message, in 23 characters.
    pub fn to_message(self) -> String {
        let (prefix, uuid) = match self {
            Self::User(user) => ('u', user),
            Self::Server(server) => ('s', server.0),
        };
        format!("{prefix}{}", BASE64_URL_SAFE_NO_PAD.encode(uuid.as_bytes()))
    }

    /// Parses the output of [`Author::to_message`].
    pub fn from_message(message: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(message.get(1..)?).ok()?;
        let uuid = Uuid::from_slice(&bytes).ok()?;
        match message.chars().next()? {
            'u' => Some(Self::User(uuid)),
            's' => Some(Self::Server(ServerId(uuid))),
            _ => None,
        }
    }
}

/// The SHA-256 hash that identifies a change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "serde_bytes_32::Bytes", into = "serde_bytes_32::Bytes")]
pub struct ChangeHash(pub [u8; 32]);

impl ChangeHash {
    /// The all-zero hash, which no change has. A request for it asks for the document's tombstone.
    pub const TOMBSTONE: Self = Self([0; 32]);
}

/// Parses 64 hexadecimal digits.
impl FromStr for ChangeHash {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let hash = hex::FromHex::from_hex(text)
            .map_err(|_| ParseError::new(text, "a change hash, 64 hexadecimal digits"))?;
        Ok(Self(hash))
    }
}

impl fmt::Display for ChangeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ChangeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0.split_at(4).0))
    }
}

/// Serializes a hash as one CBOR byte string, half the size of a list of numbers.
mod serde_bytes_32 {
    use super::ChangeHash;

    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(transparent)]
    pub(super) struct Bytes(bytes::Bytes);

    impl From<ChangeHash> for Bytes {
        fn from(hash: ChangeHash) -> Self {
            Self(bytes::Bytes::copy_from_slice(&hash.0))
        }
    }

    /// Bytes of any other length become the all-zero hash, which no change has.
    impl From<Bytes> for ChangeHash {
        fn from(bytes: Bytes) -> Self {
            Self(<[u8; 32]>::try_from(bytes.0.as_ref()).unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_reject_invalid_characters_and_lengths() {
        assert_eq!("space".parse::<Kind>().unwrap(), Kind::new("space"));
        assert_eq!(Kind::new("space").as_str(), "space");
        for name in ["", "Space", "a b", "seventeen-letters", "é"] {
            assert!(name.parse::<Kind>().is_err(), "{name}");
        }
    }

    #[test]
    fn document_ids_parse_their_display_format() {
        let doc = DocId { kind: Kind::new("space"), uuid: Uuid::max() };
        assert_eq!(doc.to_string().parse(), Ok(doc));
        for text in ["", "space", "space/", "Space/ffffffff-ffff-ffff-ffff-ffffffffffff", "a/b/c"] {
            assert!(text.parse::<DocId>().is_err(), "{text}");
        }
    }

    #[test]
    fn authors_round_trip_through_commit_messages() {
        for author in [Author::User(Uuid::max()), Author::Server(ServerId(Uuid::now_v7()))] {
            assert_eq!(Author::from_message(&author.to_message()), Some(author));
        }
        for message in ["", "u", "x7777777777777777777777", "é"] {
            assert_eq!(Author::from_message(message), None, "{message}");
        }
    }

    #[test]
    fn natural_keys_hash_their_parts_separately() {
        let id = Id::<()>::from_natural_key(&[b"ab", b"c"]);
        assert_eq!(id, Id::from_natural_key(&[b"ab", b"c"]));
        assert_ne!(id, Id::from_natural_key(&[b"a", b"bc"]));
    }
}
