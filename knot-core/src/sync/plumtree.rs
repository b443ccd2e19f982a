//! Plumtree: spreads updates along a self-repairing tree if there are too many servers to send them
//! to each (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees", 2007).
//!
//! A server pushes updates to a few *eager* peers, which forward them. It announces the ids to a
//! few others with an [`IHave`](super::Message::IHave). If an announced update does not arrive, the
//! peer requests it with a [`Graft`](super::Message::Graft), which also makes the link eager. A
//! server that receives many duplicates makes one of its worst links lazy with a
//! [`Prune`](super::Message::Prune).
//!
//! There are three modifications, because every server is linked to every other, and any of them
//! can be an origin:
//!
//! - Eager links lead to *near* peers, by round-trip time. The origin also sends to some *seeds*,
//!   spread over all farther peers. So an update crosses each long link once.
//! - A duplicate alone is no reason to prune: a link that is useless for one origin may be the
//!   fastest for another. A server prunes only while the share of duplicates is too high.
//! - `IHave` goes to a few random peers, not to all. Anti-entropy delivers what this misses.
//!
//! The time and a random seed are passed in, and messages are returned.
//!
//! Replies to a pull are not forwarded, or a joining server would send everything that it fetches
//! to servers that have it. If the message to a seed is lost, its zone gets the update through
//! `IHave`, one round trip later. Each server sends its root to one peer per second, because
//! sending it to all would make the servers converge more slowly.

mod missing;
mod view;

use std::{collections::BTreeMap, time::Duration};

use missing::Missing;
use rand::{SeedableRng as _, rngs::StdRng};
use view::Link;

use super::{message::Message, packed::Items, recent::Recent, tree::ItemKey};
use crate::id::ServerId;

/// The id of an update: its item, and 64 bits of the hash of the change or of the item's digest.
pub type UpdateId = (ItemKey, u64);

/// The number of linked peers up to which a server sends its own updates to each of them.
const MAX_DIRECT_PEERS: usize = 30;
/// How long to collect ids for an `IHave`.
const I_HAVE_DELAY: Duration = Duration::from_millis(5);
/// The maximum number of ids in one `IHave`.
const MAX_I_HAVE_IDS: usize = 4_096;
/// The maximum number of ids that wait for the next `IHave`. Anti-entropy delivers the other
/// updates.
const I_HAVE_QUEUE_CAPACITY: usize = 16_384;
/// The round-trip time to assume for a peer until it is measured.
const DEFAULT_ROUND_TRIP: Duration = Duration::from_millis(100);
/// The number of duplicates per 100 first copies above which a server prunes.
const MAX_DUPLICATE_PERCENT: u64 = 100;
/// The minimum number of first copies between two prunes.
const MIN_FIRSTS_PER_PRUNE: u64 = 16;

/// An action for the caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send this message to the peer.
    Send(ServerId, Message),
    /// Send the peer a `Graft` for these items, with what this server already holds of each.
    Graft(ServerId, Vec<ItemKey>),
    /// Send the peer this server's root, because no peer has delivered an announced update.
    Probe(ServerId),
}

/// One server's links in the tree, and the announced updates that it waits for.
#[derive(Debug)]
pub struct Plumtree {
    direct: usize,
    /// Whether the tree is in use: this server has many links, or a peer with many has pushed
    /// updates.
    is_used: bool,
    rng: StdRng,
    links: BTreeMap<ServerId, Link>,
    /// Since when the choice of eager peers and seeds is outdated, because links or round-trip
    /// times have changed.
    stale: Option<Duration>,
    /// The number of near peers when eager peers were last chosen.
    drawn_from: usize,
    /// Messages to send at the next tick.
    outbox: Vec<Output>,
    recent: Recent,
    missing: Missing,
    announcements: Vec<UpdateId>,
    announcements_since: Option<Duration>,
    /// Recent first copies and duplicates. Both are halved from time to time.
    firsts: u64,
    duplicates: u64,
}

impl Plumtree {
    /// Returns the state of a server without links.
    pub fn new(seed: [u8; 32]) -> Self {
        Self {
            direct: MAX_DIRECT_PEERS,
            is_used: false,
            rng: StdRng::from_seed(seed),
            links: BTreeMap::new(),
            stale: None,
            drawn_from: 0,
            outbox: Vec::new(),
            recent: Recent::default(),
            missing: Missing::default(),
            announcements: Vec::new(),
            announcements_since: None,
            firsts: 0,
            duplicates: 0,
        }
    }

    /// Sets the number of linked peers up to which this server sends its own updates to each of
    /// them.
    pub fn set_direct(&mut self, peers: usize) {
        self.direct = peers;
        self.is_used |= !self.is_direct();
    }

    /// Returns whether this server sends its own updates to each linked peer.
    pub fn is_direct(&self) -> bool {
        self.links.len() <= self.direct
    }

    /// Returns whether [`Plumtree::holds`] has any effect on what this server does now.
    pub(crate) fn needs_ids(&self) -> bool {
        self.is_used || self.missing.next().is_some()
    }

    /// A peer was linked.
    pub fn peer_up(&mut self, now: Duration, id: ServerId) {
        self.links.insert(id, Link::default());
        self.is_used |= !self.is_direct();
        self.stale.get_or_insert(now);
    }

    /// The link to a peer ended.
    pub fn peer_down(&mut self, now: Duration, id: ServerId) {
        self.links.remove(&id);
        self.missing.remove_peer(id);
        self.stale.get_or_insert(now);
    }

    /// The round-trip time to a peer was measured.
    pub fn round_trip(&mut self, now: Duration, id: ServerId, time: Duration) {
        if let Some(link) = self.links.get_mut(&id) {
            let differs = |before: Duration| time > 2 * before || before > 2 * time;
            if link.round_trip.replace(time).is_none_or(differs) {
                self.stale.get_or_insert(now);
            }
        }
    }

    /// Returns whether this server is known to hold an update. Older updates are forgotten.
    pub fn is_known(&self, id: &UpdateId) -> bool {
        self.recent.holds(id)
    }

    /// Registers updates that this server has made and committed. Returns the peers to push them
    /// to.
    pub fn originated(&mut self, now: Duration, updates: &[UpdateId]) -> Vec<ServerId> {
        self.choose_peers(now);
        self.hold(now, updates);
        self.targets(|link| link.is_eager || link.is_seed)
    }

    /// Registers updates that a peer pushed and this server has committed. Returns the peers to
    /// forward them to.
    pub fn received(
        &mut self,
        now: Duration,
        from: ServerId,
        updates: &[UpdateId],
    ) -> Vec<ServerId> {
        self.is_used = true;
        let count = u64::try_from(updates.len()).unwrap_or(u64::MAX);
        self.firsts = self.firsts.saturating_add(count);
        if let Some(link) = self.links.get_mut(&from) {
            link.count_firsts(count);
        }
        self.halve();
        self.choose_peers(now);
        self.hold(now, updates);
        let mut targets = self.targets(|link| link.is_eager);
        targets.retain(|target| *target != from);
        targets
    }

    /// Registers an update that arrived in another way. Anti-entropy spreads it further.
    pub fn holds(&mut self, id: UpdateId) {
        self.recent.insert(id);
        self.missing.received(&id);
    }

    /// Counts pushed updates that this server already held. Prunes the link if it brings too many.
    pub fn received_duplicate(&mut self, now: Duration, from: ServerId, count: u64) -> Vec<Output> {
        self.duplicates = self.duplicates.saturating_add(count);
        let redundant = self.duplicates * 100 > self.firsts.saturating_mul(MAX_DUPLICATE_PERCENT);
        self.halve();
        let eager = self.links.values().filter(|link| link.is_eager).count();
        let Some(link) = self.links.get_mut(&from) else { return Vec::new() };
        link.count_duplicates(count);
        if !redundant
            || self.firsts < MIN_FIRSTS_PER_PRUNE
            || eager <= view::MIN_EAGER_PEERS
            || !link.is_eager
            || !link.is_redundant()
        {
            return Vec::new();
        }
        link.set_eager(false);
        // Measure the effect before the next prune.
        (self.firsts, self.duplicates) = (0, 0);
        self.stale.get_or_insert(now);
        vec![Output::Send(from, Message::Prune)]
    }

    /// A peer announced the ids of updates that it holds.
    pub fn i_have(&mut self, now: Duration, from: ServerId, ids: &Items) {
        let Some(link) = self.links.get(&from) else { return };
        let round_trip = link.round_trip.unwrap_or(DEFAULT_ROUND_TRIP);
        for id in ids.read(MAX_I_HAVE_IDS).filter(|id| !self.recent.holds(id)) {
            self.missing.announced(now, from, round_trip, id);
        }
    }

    /// A peer asked for future updates to be pushed.
    pub fn graft(&mut self, id: ServerId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.set_eager(true);
        }
    }

    /// A peer asked for future updates to be announced instead of pushed.
    pub fn prune(&mut self, now: Duration, id: ServerId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.set_eager(false);
            self.stale.get_or_insert(now);
        }
    }

    /// Time has passed.
    pub fn tick(&mut self, now: Duration) -> Vec<Output> {
        self.choose_peers(now);
        let mut outputs = std::mem::take(&mut self.outbox);
        if self.announcements_since.is_some_and(|since| now >= since + I_HAVE_DELAY) {
            self.announcements_since = None;
            let ids = std::mem::take(&mut self.announcements);
            let to = self.announcement_targets();
            for ids in ids.chunks(MAX_I_HAVE_IDS) {
                let message = Message::IHave(Items::new(ids));
                outputs.extend(to.iter().map(|to| Output::Send(*to, message.clone())));
            }
        }
        for (id, keys) in self.missing.due(now) {
            match self.links.get_mut(&id) {
                Some(link) if !keys.is_empty() => {
                    link.set_eager(true);
                    outputs.push(Output::Graft(id, keys));
                }
                Some(_) => outputs.push(Output::Probe(id)),
                None => {}
            }
        }
        outputs
    }

    /// Returns the latest time for the next [`Plumtree::tick`], or `None` if there is nothing to
    /// do.
    pub fn wake(&self) -> Option<Duration> {
        let announcements = self.announcements_since.map(|since| since + I_HAVE_DELAY);
        let stale = self.stale.filter(|_| self.is_used).map(|since| since + view::SETTLE_DELAY);
        let outbox = (!self.outbox.is_empty()).then_some(Duration::ZERO);
        [outbox, announcements, stale, self.missing.next()].into_iter().flatten().min()
    }

    fn hold(&mut self, now: Duration, updates: &[UpdateId]) {
        for id in updates {
            self.recent.insert(*id);
            self.missing.received(id);
        }
        let room = I_HAVE_QUEUE_CAPACITY.saturating_sub(self.announcements.len());
        self.announcements.extend(updates.iter().take(room));
        self.announcements_since.get_or_insert(now);
    }

    fn targets(&self, chosen: impl Fn(&Link) -> bool) -> Vec<ServerId> {
        self.links.iter().filter(|(_, link)| chosen(link)).map(|(id, _)| *id).collect()
    }

    fn halve(&mut self) {
        if self.firsts + self.duplicates > 128 {
            self.firsts /= 2;
            self.duplicates /= 2;
        }
    }
}

#[cfg(test)]
mod tests;
