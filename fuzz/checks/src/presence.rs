//! The marks that number and confirm presence, and what both ends of a link do with them.

#[path = "../../../knot-core/src/sync/presence/incoming.rs"]
mod incoming;
#[path = "../../../knot-core/src/sync/presence/mark.rs"]
mod mark;
#[allow(dead_code)]
#[path = "../../../knot-core/src/sync/presence/outgoing.rs"]
mod outgoing;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use incoming::{Arrival, Incoming};
use knot_core::{record::Record, sync::Message};
use mark::{Mark, Receipt};
use outgoing::Outgoing;

use crate::server;

/// Treats each record as the first one of a message.
pub(crate) fn check(records: &[Record]) {
    let own = BTreeMap::from_iter(records.iter().map(|record| (record.subject, Bytes::new())));
    let (mut incoming, mut outgoing) = (Incoming::default(), Outgoing::new(1, &own));
    let now = Duration::ZERO;
    for mark in records.iter().filter_map(Mark::read) {
        assert_eq!(Mark::read(&mark.to_record(server(1))), Some(mark));
        outgoing.flush(now, server(1), &own);
        match mark {
            Mark::Sequence { session, number } => {
                incoming.arrive(now, session, number, &[]);
                assert_eq!(incoming.arrive(now, session, number, &[]), Arrival::Late);
                assert!(incoming.flush(now).len() <= 2);
            }
            Mark::Receipt(receipt) => outgoing.confirm(now, receipt),
        }
    }
}

/// Returns a message with a mark of each kind.
pub(crate) fn seed() -> Message {
    let marks = [
        Mark::Sequence { session: 1, number: 1 },
        Mark::Receipt(Receipt { session: 1, first: 3, last: 3 }),
    ];
    Message::Presence(marks.map(|mark| mark.to_record(server(1))).into())
}
