//! Sends this server's updates, and forwards those of others; see [`crate::sync::plumtree`].

use std::{collections::BTreeMap, time::Duration};

use super::{Batch, Core, Effects, SyncInput, into_messages, wire_size};
use crate::{
    digest,
    id::ServerId,
    record::{Record, Tombstone},
    sync::{
        DocChanges, ItemKey, Message, Updates, Want,
        plumtree::{Output, UpdateId},
        record_digest, short_digest, tombstone_digest,
    },
};

/// The number of hops in the reply to a `Graft`, which has been forwarded at least once.
const GRAFT_HOPS: u8 = 1;

/// Updates with their encoded size.
type SizedUpdates = (usize, Updates);

impl Core {
    /// Removes updates that this server already holds from those that a peer pushed. Records in the
    /// batch who sent each of the others first.
    pub(super) fn keep_new(
        &mut self,
        now: Duration,
        batch: &mut Batch,
        peer: ServerId,
        mut updates: Updates,
        effects: &mut Effects,
    ) -> Updates {
        self.sync_input(now, SyncInput::Updates(peer), effects);
        let Some(hops) = updates.hops else { return updates };
        self.sync_input(now, SyncInput::Spreading, effects);
        let mut duplicates = 0;
        let mut is_first = |id| {
            let known = self.gossip.is_known(&id) || batch.received_from.contains_key(&id);
            if known {
                duplicates += 1;
            } else {
                batch.received_from.insert(id, (peer, hops));
            }
            !known
        };
        for DocChanges { doc, changes } in &mut updates.changes {
            let key = ItemKey::document(*doc);
            changes.retain(|change| is_first(change_id(key, change)));
        }
        updates.changes.retain(|doc| !doc.changes.is_empty());
        updates.tombstones.retain(|tombstone| is_first(tombstone_id(tombstone)));
        updates.records.retain(|record| is_first(record_id(record)));
        if duplicates > 0 {
            let outputs = self.gossip.received_duplicate(now, peer, duplicates);
            self.gossip_outputs(now, outputs, effects);
        }
        updates
    }

    /// Forwards the pushed updates of a committed batch.
    pub(super) fn forward(&mut self, now: Duration, batch: &Batch, effects: &mut Effects) {
        // A small cluster saves hashing and remembering each change.
        if batch.received_from.is_empty() && !self.gossip.needs_ids() {
            return;
        }
        let mut pushed: BTreeMap<(ServerId, u8), Vec<(UpdateId, SizedUpdates)>> = BTreeMap::new();
        // Only build updates that will be forwarded.
        batch.each_new(|id, part| match batch.received_from.get(&id) {
            Some(from) => pushed.entry(*from).or_default().push((id, part())),
            None => self.gossip.holds(id),
        });
        for ((peer, hops), updates) in pushed {
            let (ids, parts): (Vec<_>, Vec<_>) = updates.into_iter().unzip();
            let targets = self.gossip.received(now, peer, &ids);
            self.push(now, &targets, hops.saturating_add(1), into_messages(parts), effects);
        }
    }

    /// Pushes this server's own updates to eager peers and seeds.
    pub(super) fn push_own_updates(&mut self, now: Duration, batch: &Batch, effects: &mut Effects) {
        let own = batch.own_updates();
        let ids: Vec<_> = own.iter().flat_map(ids).collect();
        let targets = self.gossip.originated(now, &ids);
        self.push(now, &targets, 0, own, effects);
    }

    fn push(
        &mut self,
        now: Duration,
        targets: &[ServerId],
        hops: u8,
        updates: Vec<Updates>,
        effects: &mut Effects,
    ) {
        self.sync_input(now, SyncInput::Spreading, effects);
        for frame in updates.into_iter().filter(|_| !targets.is_empty()) {
            let message = Message::Updates(Updates { hops: Some(hops), ..frame });
            effects.sends.push((targets.to_vec(), message));
        }
    }

    /// Sends a peer the updates that it requests, and pushes future updates to it.
    pub(super) fn receive_graft(
        &mut self,
        peer: ServerId,
        wants: Vec<Want>,
        effects: &mut Effects,
    ) {
        self.gossip.graft(peer);
        for message in self.answer_pull(0, wants) {
            if let Message::Updates(updates) = message {
                let message = Message::Updates(Updates { hops: Some(GRAFT_HOPS), ..updates });
                effects.sends.push((vec![peer], message));
            }
        }
    }

    pub(super) fn gossip_outputs(
        &mut self,
        now: Duration,
        outputs: Vec<Output>,
        effects: &mut Effects,
    ) {
        for output in outputs {
            match output {
                Output::Send(peer, message) => effects.sends.push((vec![peer], message)),
                Output::Graft(peer, keys) => {
                    let wants = self.wants(keys);
                    effects.sends.push((vec![peer], Message::Graft(wants)));
                }
                Output::Probe(peer) => self.sync_input(now, SyncInput::Missed(peer), effects),
            }
        }
    }
}

impl Batch {
    /// Calls `visit` for everything new in the batch, with its id and a function that builds the
    /// update.
    fn each_new(&self, mut visit: impl FnMut(UpdateId, &dyn Fn() -> SizedUpdates)) {
        for (doc, held) in &self.changes {
            visit(change_id(ItemKey::document(*doc), &held.bytes), &|| {
                let changes = vec![DocChanges { doc: *doc, changes: vec![held.bytes.clone()] }];
                (held.bytes.len() + 64, Updates { changes, ..Updates::default() })
            });
        }
        for tombstone in self.tombstones.values() {
            visit(tombstone_id(tombstone), &|| {
                (96, Updates { tombstones: vec![*tombstone], ..Updates::default() })
            });
        }
        for (record, _) in self.records.values() {
            visit(record_id(record), &|| {
                let part = Updates { records: vec![record.clone()], ..Updates::default() };
                (wire_size(record), part)
            });
        }
    }
}

/// Returns the ids of everything in an update message.
fn ids(updates: &Updates) -> impl Iterator<Item = UpdateId> {
    let changes = updates.changes.iter().flat_map(|DocChanges { doc, changes }| {
        let key = ItemKey::document(*doc);
        changes.iter().map(move |change| change_id(key, change))
    });
    let tombstones = updates.tombstones.iter().map(tombstone_id);
    changes.chain(tombstones).chain(updates.records.iter().map(record_id))
}

/// Returns the id of a change. Its hash covers the bytes after the magic and the checksum.
fn change_id(key: ItemKey, change: &[u8]) -> UpdateId {
    (key, short_digest(&digest::of(change.get(8..).unwrap_or_default())))
}

fn tombstone_id(tombstone: &Tombstone) -> UpdateId {
    (ItemKey::document(tombstone.doc), short_digest(&tombstone_digest()))
}

fn record_id(record: &Record) -> UpdateId {
    (ItemKey::record(record.subject, record.server), short_digest(&record_digest(record)))
}
