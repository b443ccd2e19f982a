//! The sending end of presence for one peer: the subjects that it lacks, and those that are on their way.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::mark::{Mark, RECEIPT_DELAY, Receipt, WINDOW_BYTES, WINDOW_LEN, weight};
use crate::{
    id::{DocId, ServerId},
    record::Record,
};

/// The maximum weight of a message, unless it has only one value.
const MAX_MESSAGE_BYTES: usize = 32 << 10;
/// How long to wait for a receipt before an empty message asks for it.
const PROBE_DELAY: Duration = RECEIPT_DELAY.saturating_add(Duration::from_secs(1));
/// The same after a dropped frame.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Sent {
    number: u64,
    subjects: Vec<DocId>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Outgoing {
    session: u64,
    /// The number of the last message.
    number: u64,
    /// The subjects to send, each with whether it is new to the peer. A new one needs no withdrawal, so this
    /// has only subjects that exist here, or may exist there.
    unsent: BTreeMap<DocId, bool>,
    /// Where the next message begins, so that busy subjects do not delay the others for ever.
    cursor: Option<DocId>,
    unconfirmed: VecDeque<Sent>,
    probe_at: Option<Duration>,
}

impl Outgoing {
    pub(super) fn new(session: u64, own: &BTreeMap<DocId, Bytes>) -> Self {
        let unsent = own.keys().map(|subject| (*subject, true)).collect();
        Self { session, unsent, ..Self::default() }
    }

    pub(super) fn set(&mut self, subject: DocId, is_new: bool) {
        self.unsent.entry(subject).or_insert(is_new);
    }

    pub(super) fn withdraw(&mut self, subject: DocId) {
        if self.unsent.insert(subject, false) == Some(true) {
            self.unsent.remove(&subject);
        }
    }

    pub(super) fn missed(&mut self, now: Duration) {
        self.probe_at = self.probe_at.map(|at| at.min(now + PAUSE));
    }

    pub(super) fn confirm(&mut self, now: Duration, receipt: Receipt) {
        if receipt.session != self.session {
            return;
        }
        let settled = self.unconfirmed.partition_point(|sent| sent.number <= receipt.last);
        let lost = self.unconfirmed.drain(..settled).filter(|sent| sent.number < receipt.first);
        self.unsent.extend(lost.flat_map(|sent| sent.subjects).map(|subject| (subject, false)));
        // A probe that a dropped frame has brought forward stays.
        let probe_at = self.probe_at.filter(|at| *at <= now + PAUSE).unwrap_or(now + PROBE_DELAY);
        self.probe_at = (!self.unconfirmed.is_empty()).then_some(probe_at);
    }

    /// Returns the messages that are due. `own` has the current values.
    pub(super) fn flush(
        &mut self,
        now: Duration,
        me: ServerId,
        own: &BTreeMap<DocId, Bytes>,
    ) -> Vec<Vec<Record>> {
        let mut messages = Vec::new();
        if self.number == 0 {
            messages.push(vec![self.next_mark(me)]);
            self.remember(now, Vec::new(), 0);
        }
        while !self.unsent.is_empty() && self.has_room() {
            let (subjects, bytes) = self.take_unsent(own);
            let mut message = vec![self.next_mark(me)];
            message.extend(subjects.iter().map(|&subject| Record {
                subject,
                server: me,
                run: 0,
                n: 0,
                value: own.get(&subject).cloned(),
            }));
            messages.push(message);
            self.remember(now, subjects, bytes);
        }
        if self.probe_at.is_some_and(|at| at <= now) {
            self.probe_at = Some(now + PROBE_DELAY);
            messages.push(vec![self.next_mark(me)]);
        }
        messages
    }

    fn next_mark(&mut self, me: ServerId) -> Record {
        self.number += 1;
        Mark::Sequence { session: self.session, number: self.number }.to_record(me)
    }

    fn remember(&mut self, now: Duration, subjects: Vec<DocId>, bytes: usize) {
        self.unconfirmed.push_back(Sent { number: self.number, subjects, bytes });
        self.probe_at.get_or_insert(now + PROBE_DELAY);
    }

    fn has_room(&self) -> bool {
        let bytes: usize = self.unconfirmed.iter().map(|sent| sent.bytes).sum();
        self.unconfirmed.len() < WINDOW_LEN && bytes < WINDOW_BYTES
    }

    /// Removes the subjects of one message, and returns them with their weight.
    fn take_unsent(&mut self, own: &BTreeMap<DocId, Bytes>) -> (Vec<DocId>, usize) {
        let (mut subjects, mut bytes) = (Vec::new(), 0);
        while let Some(subject) = self.next_unsent() {
            self.cursor = Some(subject);
            let size = weight(own.get(&subject));
            if bytes > 0 && bytes + size > MAX_MESSAGE_BYTES {
                break;
            }
            self.unsent.remove(&subject);
            subjects.push(subject);
            bytes += size;
        }
        (subjects, bytes)
    }

    fn next_unsent(&self) -> Option<DocId> {
        let later = self.cursor.and_then(|cursor| self.unsent.range(cursor..).next());
        later.or_else(|| self.unsent.first_key_value()).map(|(subject, _)| *subject)
    }
}
