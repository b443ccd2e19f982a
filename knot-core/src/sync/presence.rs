//! The state machine that delivers presence, including live entries, to linked peers.
//!
//! A sender numbers its messages to each peer. The peer applies them only in rising order, and confirms them with
//! receipts. If a receipt shows a gap, the sender sends the current values of the lost subjects. Once everything is
//! confirmed, neither sends anything.

mod incoming;
mod mark;
mod outgoing;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use incoming::{Arrival, Incoming};
use mark::Mark;
use outgoing::Outgoing;

use super::message::Message;
use crate::{
    id::{DocId, ServerId},
    record::Record,
};

/// The exchange of presence between one replica and its peers.
#[derive(Debug)]
pub(crate) struct Presence {
    me: ServerId,
    own: BTreeMap<DocId, Bytes>,
    /// Whether a peer may hold presence of this run. Until then, no session needs to be opened.
    has_published: bool,
    last_session: u64,
    peers: BTreeMap<ServerId, (Outgoing, Incoming)>,
}

/// The effect of a message on its sender's presence.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// Whether all earlier presence of the sender has ended.
    pub(crate) starts_over: bool,
    pub(crate) records: Vec<Record>,
}

impl Presence {
    pub(crate) fn new(me: ServerId, run: u64) -> Self {
        // A late receipt for an earlier run must not match a session of this one.
        let last_session = (run % (1 << 24)) << 32;
        Self {
            me,
            own: BTreeMap::new(),
            has_published: false,
            last_session,
            peers: BTreeMap::new(),
        }
    }

    pub(crate) fn peer_up(&mut self, peer: ServerId) {
        self.last_session += 1;
        self.peers.insert(peer, (Outgoing::new(self.last_session, &self.own), Incoming::default()));
    }

    pub(crate) fn peer_down(&mut self, peer: ServerId) {
        self.peers.remove(&peer);
    }

    /// Sets or withdraws this server's presence about a subject.
    pub(crate) fn publish(&mut self, subject: DocId, value: Option<Bytes>) {
        self.has_published = true;
        let peers = self.peers.values_mut().map(|(outgoing, _)| outgoing);
        if let Some(value) = value {
            let is_new = self.own.insert(subject, value).is_none();
            peers.for_each(|peer| peer.set(subject, is_new));
        } else {
            self.own.remove(&subject);
            peers.for_each(|peer| peer.withdraw(subject));
        }
    }

    /// Notes that some frame for a peer was dropped since the last [`Presence::flush`].
    pub(crate) fn missed(&mut self, now: Duration, peer: ServerId) {
        if let Some((outgoing, _)) = self.peers.get_mut(&peer) {
            outgoing.missed(now);
        }
    }

    /// Processes a message. Presence is never forwarded, so records of other servers are ignored.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        peer: ServerId,
        mut records: Vec<Record>,
    ) -> Received {
        let Some((outgoing, incoming)) = self.peers.get_mut(&peer) else {
            return Received::default();
        };
        records.retain(|record| record.server == peer);
        match records.first().and_then(Mark::read) {
            None => Received::default(),
            Some(Mark::Sequence { session, number }) => {
                records.remove(0);
                match incoming.arrive(now, session, number, &records) {
                    Arrival::Late => Received::default(),
                    arrival => Received { starts_over: arrival == Arrival::StartsOver, records },
                }
            }
            Some(Mark::Receipt(receipt)) => {
                outgoing.confirm(now, receipt);
                Received::default()
            }
        }
    }

    /// Returns the messages that are due.
    pub(crate) fn flush(&mut self, now: Duration) -> Vec<(ServerId, Message)> {
        let mut sends = Vec::new();
        for (peer, (outgoing, incoming)) in &mut self.peers {
            let mut send = |records| sends.push((*peer, Message::Presence(records)));
            for receipt in incoming.flush(now) {
                send(vec![Mark::Receipt(receipt).to_record(self.me)]);
            }
            if self.has_published {
                outgoing.flush(now, self.me, &self.own).into_iter().for_each(send);
            }
        }
        sends
    }
}
