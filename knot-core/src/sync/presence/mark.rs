//! The first record of a message with presence, and the limits on which both ends rely.
//!
//! A mark has the form of a withdrawal, so releases that do not know it remove nothing and keep nothing.

use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    id::{DocId, Kind, ServerId},
    record::Record,
};

/// A sender waits once its unconfirmed messages reach this number or this [`weight`].
pub(super) const WINDOW_LEN: usize = 64;
pub(super) const WINDOW_BYTES: usize = 1 << 20;
/// How long a receipt may wait for further messages.
pub(super) const RECEIPT_DELAY: Duration = Duration::from_secs(2);

const SEQUENCE: Kind = Kind::new("knot-sequence");
const RECEIPT: Kind = Kind::new("knot-receipt");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// The position of this message. A later session replaces all presence of an earlier one.
    Sequence {
        session: u64,
        number: u64,
    },
    Receipt(Receipt),
}

/// Confirms the messages from `first` to `last`. The peer will apply no earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Receipt {
    pub(super) session: u64,
    pub(super) first: u64,
    pub(super) last: u64,
}

impl Mark {
    pub(super) fn read(record: &Record) -> Option<Self> {
        let (session, first) = record.subject.uuid.as_u64_pair();
        match (record.subject.kind, &record.value) {
            (SEQUENCE, None) => Some(Self::Sequence { session, number: record.n }),
            (RECEIPT, None) => Some(Self::Receipt(Receipt { session, first, last: record.n })),
            _ => None,
        }
    }

    pub(super) fn to_record(self, server: ServerId) -> Record {
        let (kind, session, first, n) = match self {
            Self::Sequence { session, number } => (SEQUENCE, session, 0, number),
            Self::Receipt(Receipt { session, first, last }) => (RECEIPT, session, first, last),
        };
        let subject = DocId { kind, uuid: Uuid::from_u64_pair(session, first) };
        Record { subject, server, run: 0, n, value: None }
    }
}

/// Returns an upper bound for the encoded size of a record with this value.
pub(super) fn weight(value: Option<&Bytes>) -> usize {
    128 + value.map_or(0, Bytes::len)
}
