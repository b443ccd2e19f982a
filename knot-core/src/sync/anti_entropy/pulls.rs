//! Requests for the items that a comparison has found missing.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use super::{
    AntiEntropy, MAX_WANTED_ITEMS, Output, Peer, QUIET_PERIOD, following, former::FormerStates,
};
use crate::{
    id::ServerId,
    sync::tree::{ItemKey, Tree},
};

/// The maximum number of items in one `Pull`.
const MAX_PULL_ITEMS: usize = 512;
/// The maximum number of open pulls from one peer.
const MAX_OPEN_PULLS: usize = 4;

impl AntiEntropy {
    /// Returns whether updates may be on their way. Those of a third server make two replicas differ too.
    fn updates_flow(&self, now: Duration) -> bool {
        self.last_update.max(self.spreading).is_some_and(|at| now < at + QUIET_PERIOD)
    }

    pub(super) fn want(
        &mut self,
        now: Duration,
        id: ServerId,
        items: impl IntoIterator<Item = (ItemKey, u64)>,
    ) {
        let updates_flow = self.updates_flow(now);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if peer.wanted.is_empty() && updates_flow {
            peer.pull_after = now + QUIET_PERIOD;
        }
        let former = updates_flow.then_some(&self.former);
        for (key, digest) in items {
            if !is_known(&self.tree, former, key, digest) && peer.wanted.len() < MAX_WANTED_ITEMS {
                peer.wanted.insert(key, digest);
            }
        }
    }

    /// Requests missing items from a peer, except those already requested from another, within the
    /// limits.
    pub(super) fn pull(&mut self, now: Duration, id: ServerId) -> Vec<Output> {
        let former = self.updates_flow(now).then_some(&self.former);
        let Some(peer) = self.peers.get_mut(&id) else { return Vec::new() };
        let mut outputs = Vec::new();
        if now < peer.pull_after {
            return outputs;
        }
        while peer.pulls.len() < MAX_OPEN_PULLS && !peer.wanted.is_empty() {
            let (mut keys, mut done) = (Vec::new(), Vec::new());
            // Start at a different key for each peer, so that several peers share the work.
            let start = ItemKey::from_bytes(*id.0.as_bytes());
            let wanted = peer.wanted.range(start..).chain(peer.wanted.range(..start));
            for (key, digest) in wanted {
                if is_known(&self.tree, former, *key, *digest) {
                    done.push(*key);
                } else if let Entry::Vacant(entry) = self.in_flight.entry(*key) {
                    entry.insert(id);
                    keys.push(*key);
                }
                if keys.len() == MAX_PULL_ITEMS {
                    break;
                }
            }
            for key in keys.iter().chain(&done) {
                peer.wanted.remove(key);
            }
            if keys.is_empty() {
                break;
            }
            if peer.pulls.is_empty() {
                peer.last_pull_progress = now;
            }
            self.number = following(self.number);
            peer.pulls.insert(self.number, keys.clone());
            outputs.push(Output::Pull(id, self.number, keys));
        }
        outputs
    }

    pub(super) fn pulled(
        &mut self,
        now: Duration,
        id: ServerId,
        number: u32,
        rest: Vec<ItemKey>,
    ) -> Vec<Output> {
        let Some(peer) = self.peers.get_mut(&id) else { return Vec::new() };
        let Some(keys) = peer.pulls.remove(&number) else { return Vec::new() };
        peer.last_pull_progress = now;
        peer.comparing = None;
        for key in rest.into_iter().filter(|key| keys.contains(key)) {
            // The digest is no longer known. Use one that differs from ours, so that the item is
            // requested.
            peer.wanted.insert(key, !self.tree.item(key).unwrap_or_default());
        }
        self.release(BTreeMap::from([(number, keys)]));
        let more = self.pull(now, id);
        let busy = self.peers.get(&id).is_some_and(Peer::is_busy);
        if busy { more } else { vec![self.send_root(id)] }
    }

    /// Frees the items of ended pulls, so that they can be requested from other peers.
    pub(super) fn release(&mut self, pulls: BTreeMap<u32, Vec<ItemKey>>) {
        for key in pulls.into_values().flatten() {
            self.in_flight.remove(&key);
        }
    }
}

/// Returns whether an item has this digest, or had it in one of the `former` states.
fn is_known(tree: &Tree, former: Option<&FormerStates>, key: ItemKey, digest: u64) -> bool {
    tree.item(key) == Some(digest) || former.is_some_and(|former| former.contains(key, digest))
}
