//! The receiving end of one peer's presence: decides which messages count, and when to confirm them.

use std::{mem, time::Duration};

use super::mark::{RECEIPT_DELAY, Receipt, WINDOW_BYTES, WINDOW_LEN, weight};
use crate::record::Record;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The message is a duplicate, or was overtaken. Its values may be outdated.
    Late,
    Continues,
    /// The message is the first to arrive of a session that replaces another.
    StartsOver,
}

#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// The messages since the last gap.
    applied: Option<Receipt>,
    /// The receipts for messages before a gap, until the next flush.
    closed: Vec<Receipt>,
    /// When to send the next receipt.
    due: Option<Duration>,
    /// The number and weight of the messages since the last receipt.
    messages: usize,
    bytes: usize,
}

impl Incoming {
    pub(super) fn arrive(
        &mut self,
        now: Duration,
        session: u64,
        number: u64,
        records: &[Record],
    ) -> Arrival {
        let before = self.applied;
        if before.is_some_and(|before| (session, number) <= (before.session, before.last)) {
            return Arrival::Late;
        }
        let same_session = before.filter(|before| before.session == session);
        let continued = same_session.filter(|before| number - before.last == 1);
        let first = continued.map_or(number, |before| before.first);
        self.applied = Some(Receipt { session, first, last: number });
        self.closed.extend(same_session.filter(|_| continued.is_none()));
        self.messages += 1;
        self.bytes += records.iter().map(|record| weight(record.value.as_ref())).sum::<usize>();
        let is_urgent = continued.is_none()
            || records.is_empty()
            || self.messages >= WINDOW_LEN / 4
            || self.bytes >= WINDOW_BYTES / 4;
        self.due = Some(if is_urgent { now } else { self.due.unwrap_or(now + RECEIPT_DELAY) });
        if before == same_session { Arrival::Continues } else { Arrival::StartsOver }
    }

    /// Returns the receipts that are due.
    pub(super) fn flush(&mut self, now: Duration) -> Vec<Receipt> {
        let mut receipts = mem::take(&mut self.closed);
        if self.due.is_some_and(|due| due <= now) {
            (self.due, self.messages, self.bytes) = (None, 0, 0);
            receipts.extend(self.applied);
        }
        receipts
    }
}
