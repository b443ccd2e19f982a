//! Links that come up and go down, and the presence that linked servers publish.

use std::{collections::BTreeSet, mem, time::Duration};

use super::{Changed, Core, Effects, SyncInput};
use crate::{
    id::{DocId, ServerId},
    record::Record,
    replica::live_table::LiveTable,
};

impl Core {
    pub(super) fn peer_up(&mut self, now: Duration, peer: ServerId, effects: &mut Effects) {
        self.gossip.peer_up(now, peer);
        self.sync_input(now, SyncInput::PeerUp(peer), effects);
        self.presence.peer_up(peer);
        self.ack_peer_up(peer, effects);
        self.searches.peer_up();
        self.unsettled.peer_up();
    }

    /// Handles the end of a link. The peer's presence is no longer valid, except for live entries with a grace period.
    pub(super) fn peer_down(&mut self, now: Duration, peer: ServerId, effects: &mut Effects) {
        self.gossip.peer_down(now, peer);
        self.sync_input(now, SyncInput::PeerDown(peer), effects);
        self.ack_peer_down(peer);
        self.searches.peer_down(peer);
        self.presence.peer_down(peer);
        self.drop_presence(now, peer);
    }

    /// Ends the live entries whose grace period is over, or whose owner has `stopped` or was removed.
    pub(super) fn end_lingering(&mut self, now: Duration, stopped: Option<ServerId>) {
        let mut lingering = mem::take(&mut self.lingering);
        let ended =
            lingering.take_ended(now, |owner| Some(owner) == stopped || !self.is_member(owner));
        self.lingering = lingering;
        self.shown.live.show(ended.into_iter().map(|(subject, owner)| (subject, owner, None)));
    }

    fn drop_presence(&mut self, now: Duration, peer: ServerId) {
        self.shown.live.remove_where(|subject, owner, value| {
            owner == peer && !self.lingering.begin(now, owner, subject, value)
        });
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

    pub(super) fn publish_presence(&mut self, subject: DocId, value: Option<bytes::Bytes>) {
        self.presence.publish(subject, value.clone());
        let record = self.own_record(subject, value);
        self.show_presence(vec![record]);
    }

    /// Sends the presence, live entries and receipts that are due.
    pub(super) fn send_presence(&mut self, now: Duration, effects: &mut Effects) {
        for (subject, value) in self.shown.live.take_changes() {
            self.presence.publish(subject, value);
        }
        let due = self.presence.flush(now).into_iter();
        effects.sends.extend(due.map(|(peer, message)| (vec![peer], message)));
    }

    pub(super) fn receive_presence(&mut self, now: Duration, peer: ServerId, records: Vec<Record>) {
        let received = self.presence.receive(now, peer, records);
        if received.starts_over {
            self.drop_presence(now, peer);
        }
        let (live, others): (Vec<_>, Vec<_>) =
            received.records.into_iter().partition(|record| LiveTable::is_live(record.subject));
        live.iter().for_each(|record| self.lingering.confirm(peer, record.subject));
        self.shown.live.show(live.into_iter().map(|record| (record.subject, peer, record.value)));
        if !others.is_empty() {
            self.show_presence(others);
        }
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
