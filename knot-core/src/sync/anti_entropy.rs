//! The state machine of anti-entropy: `(state, input, now) -> (state, outputs)`.
//!
//! If two replicas differ, the one with the lower id starts a comparison of their trees. From this,
//! both learn what they lack, and pull it from each other, a limited number of items at a time. If
//! several peers offer an item, the replica pulls it from one of them.
//!
//! `now` is the time since any fixed moment.
//!
//! Pulls run in parallel, because one at a time would cost a round trip each. A joining server with
//! thirty peers receives everything once, from all of them.
//!
//! While updates flow, a comparison runs every few seconds, and finds each item whose update is on
//! its way. Pulling a document makes both sides load its history. So a replica remembers the
//! digests that its items have had in the last 2 to 4 s, and does not pull such a state: it holds
//! all of its changes. Damage can undo that, which is why the digests expire. Other pulls wait 300
//! ms while updates flow with any peer, since these items may arrive by themselves.

mod compare;
mod former;
mod pulls;

use std::{collections::BTreeMap, time::Duration};

use former::FormerStates;

use super::{
    message::Message,
    tree::{Fingerprint, ItemKey, Tree},
};
use crate::id::ServerId;

/// The minimum time between two ticks. More frequent ones are ignored.
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(50);
/// How long no updates may arrive before a comparison starts. Roots also differ while updates are
/// on their way.
const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// How long to wait for such a quiet period. If there is none, the comparison starts anyway, to
/// find lost updates.
const MAX_QUIET_WAIT: Duration = Duration::from_secs(3);
/// How long a comparison may wait for the next message. After that, the next root starts another
/// one.
const COMPARISON_TIMEOUT: Duration = Duration::from_millis(900);
/// How long pulls from a peer may make no progress before they are given up.
const PULL_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of peers to compare with, or pull from, at a time. Comparisons that others
/// start are ignored.
const MAX_COMPARISONS: usize = 4;
/// The maximum number of items remembered as missing, for each peer.
const MAX_WANTED_ITEMS: usize = 1 << 17;

/// An input to the state machine.
#[derive(Clone, Debug)]
pub enum Input {
    /// A peer was linked.
    PeerUp(ServerId),
    /// The link to a peer ended.
    PeerDown(ServerId),
    /// A message arrived from a peer. Messages that need the store or spread updates are ignored
    /// here.
    Message(ServerId, Message),
    /// Updates were sent to a peer or received from it.
    Updates(ServerId),
    /// Updates are spreading from server to server, so the roots of all servers are about to
    /// change.
    Spreading,
    /// A message to a peer was dropped. The peer is sent the root at the next tick.
    Missed(ServerId),
    /// This replica holds an item with this digest. Only for committed data.
    Put(ItemKey, [u8; 32]),
    /// Time has passed.
    Tick,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send this message to the peer.
    Send(ServerId, Message),
    /// Request these items from the peer, with this request number.
    Pull(ServerId, u32, Vec<ItemKey>),
}

/// The state of anti-entropy with one linked peer.
#[derive(Debug, Default)]
struct Peer {
    /// The last root that the peer sent.
    root: Option<Root>,
    /// Whether this root has always differed from ours, and has not started a comparison yet.
    is_new_root: bool,
    /// The last root sent to the peer in a `Root` message.
    sent_root: Option<Root>,
    /// Whether a message to the peer was dropped since the last tick.
    missed: bool,
    last_update: Option<Duration>,
    /// When the roots began to differ while updates were spreading.
    differs_since: Option<Duration>,
    /// When the current comparison last made progress; `None` if there is none.
    comparing: Option<Duration>,
    /// Items that the peer has offered and this replica lacks, with their digests.
    wanted: BTreeMap<ItemKey, u64>,
    /// The earliest time to pull them. Items found while updates are spreading may still arrive by
    /// themselves.
    pull_after: Duration,
    /// The open pulls by number.
    pulls: BTreeMap<u32, Vec<ItemKey>>,
    /// When the pulls last made progress. `progress` says whether an item has arrived since the
    /// last tick.
    last_pull_progress: Duration,
    progress: bool,
}

type Root = (u64, [u64; 4]);

impl Peer {
    fn is_busy(&self) -> bool {
        self.comparing.is_some() || !self.pulls.is_empty() || !self.wanted.is_empty()
    }

    /// Returns whether no updates have been exchanged with this peer, or spread through the
    /// cluster, for [`QUIET_PERIOD`].
    fn is_quiet(&self, now: Duration, spreading: Option<Duration>) -> bool {
        self.last_update.max(spreading).is_none_or(|at| now >= at + QUIET_PERIOD)
    }
}

/// Anti-entropy between one replica and its peers.
#[derive(Debug)]
pub struct AntiEntropy {
    me: ServerId,
    tree: Tree,
    former: FormerStates,
    peers: BTreeMap<ServerId, Peer>,
    /// The requested items, each with the peer that it was requested from.
    in_flight: BTreeMap<ItemKey, ServerId>,
    /// When updates were last spreading.
    spreading: Option<Duration>,
    /// When updates were last exchanged with any peer.
    last_update: Option<Duration>,
    /// The number of the last pull.
    number: u32,
    /// The number of the last comparison, used as the salt of its sums.
    salt: u32,
    last_tick: Option<Duration>,
    ticks: usize,
}

impl AntiEntropy {
    /// Returns the state of a replica that holds nothing and has no peers.
    pub fn new(me: ServerId) -> Self {
        Self {
            me,
            tree: Tree::default(),
            former: FormerStates::default(),
            peers: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            spreading: None,
            last_update: None,
            number: 0,
            salt: 0,
            last_tick: None,
            ticks: 0,
        }
    }

    /// Returns the fingerprint of everything held.
    pub fn root(&self) -> Fingerprint {
        self.tree.root()
    }

    /// Returns whether a linked peer's last root equals this replica's.
    pub fn equals(&self, peer: ServerId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.root == Some(self.wire_root()))
    }

    /// Returns the message that sends this replica's root to a linked peer. The peer replies if it
    /// holds the same.
    pub fn announce_root(&mut self, peer: ServerId) -> Option<Output> {
        self.peers.contains_key(&peer).then(|| self.send_root(peer))
    }

    /// Returns a number for a `Pull` that anti-entropy does not send itself.
    pub(crate) fn reserve_pull_number(&mut self) -> u32 {
        self.number = following(self.number);
        self.number
    }

    /// Returns the linked peers.
    pub fn peers(&self) -> impl Iterator<Item = ServerId> {
        self.peers.keys().copied()
    }

    /// Returns whether the missing items remembered for each peer are within their limit.
    #[cfg(feature = "sim")]
    pub(crate) fn is_bounded(&self) -> bool {
        self.peers.values().all(|peer| peer.wanted.len() <= MAX_WANTED_ITEMS)
    }

    /// Processes an input, and returns the resulting actions.
    pub fn handle(&mut self, now: Duration, input: Input) -> Vec<Output> {
        match input {
            Input::PeerUp(id) => {
                self.peers.insert(id, Peer::default());
                vec![self.send_root(id)]
            }
            Input::PeerDown(id) => {
                self.peers.remove(&id).into_iter().for_each(|peer| self.release(peer.pulls));
                Vec::new()
            }
            Input::Updates(id) => {
                if let Some(peer) = self.peers.get_mut(&id) {
                    peer.last_update = Some(now);
                    self.last_update = Some(now);
                }
                Vec::new()
            }
            Input::Spreading => {
                self.spreading = Some(now);
                Vec::new()
            }
            Input::Missed(id) => {
                if let Some(peer) = self.peers.get_mut(&id) {
                    peer.missed = true;
                }
                Vec::new()
            }
            Input::Put(key, digest) => {
                // Without a peer, no update is on its way.
                if let Some(before) = self.tree.replace(key, digest)
                    && !self.peers.is_empty()
                {
                    self.former.insert(key, before);
                }
                let asked = self.in_flight.get(&key);
                if let Some(peer) = asked.and_then(|peer| self.peers.get_mut(peer)) {
                    peer.progress = true;
                }
                Vec::new()
            }
            Input::Message(id, message) => self.message(now, id, message),
            Input::Tick => self.tick(now),
        }
    }

    fn tick(&mut self, now: Duration) -> Vec<Output> {
        if self.last_tick.is_some_and(|at| now < at + MIN_TICK_INTERVAL) {
            return Vec::new();
        }
        self.last_tick = Some(now);
        self.former.tick(now);
        let (mut outputs, mut stalled) = (Vec::new(), Vec::new());
        for peer in self.peers.values_mut() {
            peer.comparing = peer.comparing.filter(|at| now <= *at + COMPARISON_TIMEOUT);
            if std::mem::take(&mut peer.progress) {
                peer.last_pull_progress = now;
            }
            if !peer.pulls.is_empty() && now > peer.last_pull_progress + PULL_TIMEOUT {
                stalled.push(std::mem::take(&mut peer.pulls));
                peer.wanted.clear();
            }
        }
        stalled.into_iter().for_each(|pulls| self.release(pulls));
        // Start with another peer each time, so that none is neglected for long.
        let mut ids: Vec<_> = self.peers.keys().copied().collect();
        self.ticks = self.ticks.wrapping_add(7);
        let first = self.ticks.checked_rem(ids.len()).unwrap_or_default();
        ids.rotate_left(first);
        for id in ids {
            let missed = self.peers.get_mut(&id).map(|peer| std::mem::take(&mut peer.missed));
            if missed == Some(true) {
                outputs.push(self.send_root(id));
            }
            outputs.extend(self.pull(now, id));
            outputs.extend(self.compare_if_differing(now, id));
        }
        outputs
    }

    fn message(&mut self, now: Duration, id: ServerId, message: Message) -> Vec<Output> {
        let Some(peer) = self.peers.get_mut(&id) else { return Vec::new() };
        match message {
            Message::Root { count, sum } => {
                (peer.root, peer.is_new_root) = (Some((count, sum)), true);
                let sent_root = peer.sent_root;
                let mut outputs = self.compare_if_differing(now, id);
                // Reply if the two are equal, or if the peer is the one to start a comparison,
                // unless it already knows this root.
                if sent_root != Some(self.wire_root()) && (self.equals(id) || self.me > id) {
                    outputs.push(self.send_root(id));
                }
                outputs
            }
            Message::Nodes(nodes) if self.may_compare(id) => {
                self.set_comparing(now, id);
                self.compare_nodes(id, &nodes)
            }
            Message::Items(buckets) if self.may_compare(id) => {
                self.set_comparing(now, id);
                let mut outputs = self.compare_items(now, id, &buckets);
                outputs.extend(self.pull(now, id));
                outputs
            }
            Message::Offer(items) => {
                self.want(now, id, items.read(MAX_WANTED_ITEMS));
                self.pull(now, id)
            }
            Message::Pulled { number, rest } => self.pulled(now, id, number, rest),
            Message::Nodes(_)
            | Message::Items(_)
            | Message::Pull { .. }
            | Message::Updates(_)
            | Message::IHave(_)
            | Message::Graft(_)
            | Message::Prune
            | Message::Presence(_)
            | Message::AckRequest(_)
            | Message::Ack(_) => Vec::new(),
        }
    }

    /// Returns whether a comparison with this peer is under way, or another one may start.
    fn may_compare(&self, id: ServerId) -> bool {
        let busy = |peer: &Peer| peer.is_busy();
        self.peers.get(&id).is_some_and(busy)
            || self.peers.values().filter(|peer| busy(peer)).count() < MAX_COMPARISONS
    }

    fn set_comparing(&mut self, now: Duration, id: ServerId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.comparing = Some(now);
        }
    }

    /// Starts a comparison if the roots differ, this replica has the lower id, and nothing else is
    /// under way.
    fn compare_if_differing(&mut self, now: Duration, id: ServerId) -> Vec<Output> {
        let (mine, me) = (self.wire_root(), self.me);
        let Some(peer) = self.peers.get_mut(&id) else { return Vec::new() };
        // If the roots were equal before, only this replica has changed since. That needs no
        // comparison.
        peer.is_new_root &= peer.root.is_some_and(|root| root != mine);
        let differs = peer.is_new_root;
        let quiet = peer.is_quiet(now, self.spreading);
        if !differs || quiet {
            peer.differs_since = None;
        }
        let must_wait = !quiet && now < *peer.differs_since.get_or_insert(now) + MAX_QUIET_WAIT;
        if me > id || !differs || must_wait || peer.is_busy() || !self.may_compare(id) {
            return Vec::new();
        }
        let Some(peer) = self.peers.get_mut(&id) else { return Vec::new() };
        peer.differs_since = None;
        peer.comparing = Some(now);
        // Wait for the peer's next root before the next comparison.
        peer.is_new_root = false;
        // While updates spread to all servers, a comparison with one peer finds what any other
        // would.
        let others = self.peers.values_mut().filter(|peer| !quiet && peer.differs_since.is_some());
        others.for_each(|peer| peer.differs_since = Some(now));
        vec![Output::Send(id, self.first_step())]
    }

    fn send_root(&mut self, to: ServerId) -> Output {
        let root = self.wire_root();
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.sent_root = Some(root);
        }
        Output::Send(to, Message::Root { count: root.0, sum: root.1 })
    }

    fn wire_root(&self) -> Root {
        let root = self.tree.root();
        (root.count, root.sum())
    }
}

/// Returns the number of the next pull. 0 is for pulls whose end nobody waits for.
fn following(number: u32) -> u32 {
    number.wrapping_add(1).max(1)
}
