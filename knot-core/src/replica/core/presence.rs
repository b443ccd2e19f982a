//! Links that come up and go down, and the presence that linked servers publish.

use std::{collections::BTreeSet, time::Duration};

use super::{Changed, Core, Effects, SyncInput};
use crate::{
    id::{DocId, ServerId},
    record::Record,
    sync::Message,
};

/// The maximum number of records in one message, so that it fits into a frame.
const MAX_RECORDS_PER_MESSAGE: usize = 512;

impl Core {
    pub(super) fn peer_up(&mut self, now: Duration, peer: ServerId, effects: &mut Effects) {
        self.gossip.peer_up(now, peer);
        self.sync_input(now, SyncInput::PeerUp(peer), effects);
        let own: Vec<_> = self.read(|index| {
            index.presence.values().filter(|record| record.server == self.me).cloned().collect()
        });
        for records in own.chunks(MAX_RECORDS_PER_MESSAGE) {
            effects.sends.push((vec![peer], Message::Presence(records.to_vec())));
        }
        self.ack_peer_up(peer, effects);
        self.searches.peer_up();
        self.unsettled.peer_up();
    }

    /// Handles the end of a link. The peer's presence is no longer valid.
    pub(super) fn peer_down(&mut self, now: Duration, peer: ServerId, effects: &mut Effects) {
        self.gossip.peer_down(now, peer);
        self.sync_input(now, SyncInput::PeerDown(peer), effects);
        self.ack_peer_down(peer);
        self.searches.peer_down(peer);
        let mut changed = BTreeSet::new();
        self.write(|index| {
            index.presence.retain(|(subject, server), _| {
                if *server == peer {
                    changed.insert(Changed::Record(*subject));
                }
                *server != peer
            });
        });
        self.shown.watches.notify(&changed);
    }

    pub(super) fn publish_presence(
        &mut self,
        subject: DocId,
        value: Option<bytes::Bytes>,
        effects: &mut Effects,
    ) {
        let record = self.own_record(subject, value);
        let peers: Vec<_> = self.anti_entropy.peers().collect();
        effects.sends.push((peers, Message::Presence(vec![record.clone()])));
        self.show_presence(vec![record]);
    }

    /// Stores presence that a peer published about itself. Presence is never forwarded, so any
    /// other is ignored.
    pub(super) fn receive_presence(&mut self, peer: ServerId, records: Vec<Record>) {
        self.show_presence(records.into_iter().filter(|record| record.server == peer).collect());
    }

    fn show_presence(&mut self, records: Vec<Record>) {
        let changed = records.iter().map(|record| Changed::Record(record.subject)).collect();
        self.write(|index| {
            for record in records {
                let key = (record.subject, record.server);
                if record.value.is_some() {
                    index.presence.insert(key, record);
                } else {
                    index.presence.remove(&key);
                }
            }
        });
        self.shown.watches.notify(&changed);
    }

    pub(super) fn own_record(&mut self, subject: DocId, value: Option<bytes::Bytes>) -> Record {
        self.number += 1;
        Record { subject, server: self.me, run: self.run, n: self.number, value }
    }
}
