//! The types of live entries, and their encoding: the key and the value as a CBOR array.

use std::time::Duration;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    id::{DocId, Kind, ServerId},
    replica::{EditError, LiveTable, encode_within, grace},
    wire,
};

/// The maximum encoded size of a key and its value, in bytes.
const MAX_ENTRY_LEN: usize = 64 << 10;

/// A type whose values can be [live entries](super). Give members that you add later `#[serde(default)]`.
pub trait LiveValue: Serialize + DeserializeOwned {
    /// The name of the type on all nodes: 1 to 16 lower-case letters, digits and dashes. Documents may have
    /// the same kind.
    const KIND: &'static str;

    /// How long an entry outlasts the link to its owner: at most an hour, and by default not at all.
    ///
    /// A link ends within two seconds of a crash or a partition. If the owner returns with the entry during the
    /// period, readers notice nothing. An entry that has ended while its owner was away stays for the whole period.
    /// A clean stop, a removal and a dropped guard end entries at once on each linked member.
    ///
    /// The owner's version of the type decides.
    const GRACE: Duration = Duration::ZERO;
}

/// One member's value for a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LiveEntry<T> {
    /// The key.
    pub key: String,
    /// The member that has set the entry.
    pub owner: ServerId,
    /// The value.
    pub value: T,
}

pub(crate) fn kind<T: LiveValue>() -> Kind {
    const {
        assert!(
            Kind::is_valid(T::KIND),
            "invalid kind: expected 1 to 16 lower-case letters, digits and dashes"
        );
        assert!(
            T::GRACE.as_millis() <= grace::LONGEST.as_millis(),
            "invalid grace period: expected at most an hour"
        );
        Kind::new(T::KIND)
    }
}

pub(crate) fn subject<T: LiveValue>(key: &str) -> DocId {
    LiveTable::subject(kind::<T>(), key)
}

pub(crate) fn encode<T: LiveValue>(key: &str, value: &T) -> Result<Bytes, EditError> {
    Ok(grace::add(encode_within(&(key, value), MAX_ENTRY_LEN)?, T::GRACE))
}

pub(super) fn decode<T: LiveValue>(owner: ServerId, bytes: &[u8]) -> Option<LiveEntry<T>> {
    let (key, value) = wire::decode(bytes).ok()?;
    Some(LiveEntry { key, owner, value })
}
