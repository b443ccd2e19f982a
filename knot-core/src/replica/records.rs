//! Records and presence, which servers publish about a subject. Only records are stored.

use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{EditError, Replica, core::Input};
use crate::{
    id::{DocId, ServerId},
    wire,
};

/// Maximum number of decoded records that [`Replica::shared_record`] keeps of one type.
const MAX_DECODED: usize = 1_024;
/// Maximum encoded size of a record's value, in bytes. It leaves room for the rest of a frame.
const MAX_VALUE_LEN: usize = wire::MAX_PEER_FRAME - 1_024;

/// A record's value, and the bytes that it was decoded from.
struct Decoded<T> {
    bytes: Bytes,
    value: Arc<T>,
}

/// A record exists, but cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableRecord {
    /// The stored record is damaged, and no peer has sent it since.
    #[error("the record is damaged")]
    Damaged,
    /// The value has another form than expected, probably because a newer version wrote it.
    #[error("the record is from a newer version")]
    Unknown,
}

impl Replica {
    /// Replaces this server's record about a subject.
    ///
    /// # Errors
    /// Fails if the value cannot be encoded or committed, or exceeds 4,095 KiB.
    pub async fn publish_record<T: Serialize>(
        &self,
        subject: impl Into<DocId>,
        value: &T,
    ) -> Result<(), EditError> {
        let (subject, value) = (subject.into(), Some(encode(value)?));
        self.ask(|reply| Input::PublishRecord { subject, value, reply }).await.map(drop)
    }

    /// Returns the latest record by server `by` about a subject, as far as this server knows it.
    pub fn record<T: DeserializeOwned>(
        &self,
        subject: impl Into<DocId>,
        by: ServerId,
    ) -> Option<T> {
        self.try_record(subject, by).ok().flatten()
    }

    /// Like [`Replica::record`], but decodes the record only if it has changed since the last call.
    /// Meant for a few records that are read often.
    pub fn shared_record<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        subject: impl Into<DocId>,
        by: ServerId,
    ) -> Option<Arc<T>> {
        let key = (subject.into(), by);
        let bytes = self.shown.read(|index| index.records.get(&key)?.value.clone())?;
        let shared = self.shared(Mutex::<HashMap<(DocId, ServerId), Decoded<T>>>::default);
        let mut all = shared.lock();
        if let Some(decoded) = all.get(&key).filter(|decoded| decoded.bytes == bytes) {
            return Some(Arc::clone(&decoded.value));
        }
        if all.len() == MAX_DECODED {
            all.clear();
        }
        let value = Arc::new(wire::decode(&bytes).ok()?);
        all.insert(key, Decoded { bytes, value: Arc::clone(&value) });
        Some(value)
    }

    /// Like [`Replica::record`], but tells a missing record from an unreadable one.
    ///
    /// # Errors
    /// The record is damaged or cannot be decoded.
    pub fn try_record<T: DeserializeOwned>(
        &self,
        subject: impl Into<DocId>,
        by: ServerId,
    ) -> Result<Option<T>, UnreadableRecord> {
        let key = (subject.into(), by);
        let value = self.shown.read(|index| match index.records.get(&key) {
            None if index.damaged_records.contains(&key) => Err(UnreadableRecord::Damaged),
            record => Ok(record.and_then(|record| record.value.clone())),
        })?;
        value.map(|value| wire::decode(&value).map_err(|_| UnreadableRecord::Unknown)).transpose()
    }

    /// Returns the latest record of each server about a subject. Skips records that cannot be
    /// decoded.
    pub fn all_records<T: DeserializeOwned>(
        &self,
        subject: impl Into<DocId>,
    ) -> Vec<(ServerId, T)> {
        let subject = subject.into();
        let (first, last) = ((subject, ServerId(Uuid::nil())), (subject, ServerId(Uuid::max())));
        let records: Vec<_> = self.shown.read(|index| {
            let records = index.records.range(first..=last);
            records.map(|((_, server), record)| (*server, record.value.clone())).collect()
        });
        let read = |(server, value): (ServerId, Option<Bytes>)| {
            Some((server, wire::decode(&value?).ok()?))
        };
        records.into_iter().filter_map(read).collect()
    }

    /// Publishes this server's presence about a subject to all linked servers, or withdraws it with
    /// `None`.
    ///
    /// Presence is never stored. A server drops it when it loses the link to this one. A lost message is
    /// repaired, and values that are replaced quickly may be skipped.
    ///
    /// # Errors
    /// Fails if the value cannot be encoded or exceeds 4,095 KiB, or if the replica has been stopped.
    pub async fn publish_presence<T: Serialize>(
        &self,
        subject: impl Into<DocId>,
        value: Option<&T>,
    ) -> Result<(), EditError> {
        let value = value.map(encode).transpose()?;
        let input = Input::PublishPresence { subject: subject.into(), value };
        self.send(input).await
    }

    /// Returns the current presence of each linked server about a subject, including this server's
    /// own.
    pub fn presence<T: DeserializeOwned>(&self, subject: impl Into<DocId>) -> Vec<(ServerId, T)> {
        let subject = subject.into();
        let first = (subject, ServerId(Uuid::nil()));
        let last = (subject, ServerId(Uuid::max()));
        self.shown.read(|index| {
            let records = index.presence.range(first..=last);
            records
                .filter_map(|((_, server), record)| {
                    Some((*server, wire::decode(record.value.as_ref()?).ok()?))
                })
                .collect()
        })
    }
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes, EditError> {
    encode_within(value, MAX_VALUE_LEN)
}

/// Encodes a value, unless that takes more than `limit` bytes.
pub(crate) fn encode_within<T: Serialize>(value: &T, limit: usize) -> Result<Bytes, EditError> {
    let bytes = wire::encode(value).map_err(|error| EditError::Refused(error.to_string()))?;
    let size = bytes.len();
    if size > limit { Err(EditError::ValueTooLarge { size, limit }) } else { Ok(bytes.into()) }
}
