//! The marks that number and confirm presence, what both ends of a link do with them, and grace periods.

#[allow(dead_code)]
#[path = "../../../knot-core/src/replica/grace.rs"]
mod grace;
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
    let mut values = records.iter().filter_map(|record| record.value.as_ref());
    assert!(values.all(|value| grace::of(value) <= grace::LONGEST));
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

/// Returns a message with a mark of each kind, and a value with a grace period.
pub(crate) fn seed() -> Message {
    let marks = [
        Mark::Sequence { session: 1, number: 1 },
        Mark::Receipt(Receipt { session: 1, first: 3, last: 3 }),
    ];
    let [sequence, receipt] = marks.map(|mark| mark.to_record(server(1)));
    let value = Some(grace::add(Bytes::from_static(&[0]), Duration::from_secs(10)));
    let entry = Record { value, ..sequence.clone() };
    Message::Presence(vec![sequence, receipt, entry])
}
