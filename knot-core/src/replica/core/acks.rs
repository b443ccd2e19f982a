//! Acknowledgements: waits until other servers hold an edit, and confirms to them when this one
//! does.
//!
//! The waiting server asks every linked member, and repeats the request each second until the peer
//! replies, so a lost message does no harm. A peer replies only after its own commit; it defers
//! requests about edits that it does not hold yet. An acknowledgement counts while its sender is
//! linked and still a member of the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Core, Effects};
use crate::{
    id::{ChangeHash, DocId, ServerId},
    sync::{DocHeads, Message, Updates},
};

/// The maximum number of edits to wait for at a time.
const MAX_WAITS: usize = 4_096;
/// The maximum number of hashes in one peer's deferred requests. The peer repeats the others.
const MAX_DEFERRED_HASHES: usize = 4_096;
/// The maximum number of hashes in a request. An edit with more heads would not fit into a change.
const MAX_HEADS: usize = 1_024;
/// How often to repeat a request to a peer that has not replied.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to keep a deferred request that the peer does not repeat.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// An error that leaves it unconfirmed whether enough servers hold an edit.
///
/// Unless the document was deleted, **the edit remains valid**: it is durable on this server and will still reach the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DurableError {
    /// Too few servers are linked to confirm the edit. The call returned without waiting.
    #[error("committed, but {wanted} servers cannot confirm it while {linked} are linked")]
    TooFew {
        /// The number of servers asked for.
        wanted: usize,
        /// The number of servers that could confirm it now, including this one.
        linked: usize,
    },
    /// The time is up. Other servers may hold the edit without having confirmed it.
    #[error("committed, but not yet on {wanted} servers: {held} confirmed")]
    NotYet {
        /// The number of servers asked for.
        wanted: usize,
        /// The number of servers known to hold the edit, including this one.
        held: usize,
    },
    /// Too many edits are already waiting. The call returned without waiting.
    #[error("committed, but not confirmed by other servers: too many edits are waiting")]
    Busy,
    /// The replica was stopped while waiting.
    #[error("committed, but not confirmed by other servers: this server is stopping")]
    Stopped,
    /// Another server has deleted the document, and its deletion beats the edit. Only a `Node` reports this.
    #[error("committed, but no server keeps it: the document was deleted at the same time")]
    Deleted,
}

/// Receives `Ok` once enough servers hold an edit, or the reason why they do not.
pub(crate) type DurableReply = Box<dyn FnOnce(Result<(), DurableError>) + Send>;

#[derive(Default)]
pub(super) struct Acks {
    waits: BTreeMap<DocHeads, Wait>,
    /// Requests about edits that this server does not hold yet, with the time each was last
    /// received.
    deferred: BTreeMap<DocId, BTreeMap<(ServerId, Vec<ChangeHash>), Duration>>,
    /// The number of hashes in each peer's deferred requests.
    hashes: BTreeMap<ServerId, usize>,
    /// Documents with deferred requests that have changed since the requests were last checked.
    changed: BTreeSet<DocId>,
    last_request: Duration,
}

/// An edit that callers wait for.
#[derive(Default)]
struct Wait {
    /// Whether this server held the edit when the wait began.
    held_here: bool,
    acked_by: BTreeSet<ServerId>,
    waiters: Vec<Waiter>,
}

/// The servers whose acknowledgements count at the moment.
struct LinkedMembers {
    peers: BTreeSet<ServerId>,
    me: bool,
}

struct Waiter {
    servers: usize,
    until: Duration,
    reply: DurableReply,
}

impl Wait {
    /// Replies to the callers whose number is reached. Returns how many servers hold the edit.
    fn reply(&mut self, members: &LinkedMembers) -> usize {
        let held = self.acked_by.intersection(&members.peers).count();
        let held = held + usize::from(self.held_here && members.me);
        for waiter in self.waiters.extract_if(.., |waiter| waiter.servers <= held) {
            (waiter.reply)(Ok(()));
        }
        held
    }
}

impl Acks {
    /// Marks documents as changed, so that deferred requests about them are checked again.
    pub(super) fn committed<'a>(&mut self, docs: impl Iterator<Item = &'a DocId>) {
        let deferred = docs.filter(|doc| self.deferred.contains_key(doc));
        self.changed.extend(deferred);
    }

    /// Removes a peer's acknowledgements and requests. It repeats the requests when it returns.
    fn peer_down(&mut self, peer: ServerId) {
        self.waits.values_mut().for_each(|wait| {
            wait.acked_by.remove(&peer);
        });
        self.remove_requests(|asker, _| asker == peer);
    }

    fn defer(&mut self, now: Duration, peer: ServerId, heads: DocHeads) {
        let DocHeads { doc, heads } = heads;
        let count = self.hashes.entry(peer).or_default();
        let requests = self.deferred.entry(doc).or_default();
        let key = (peer, heads);
        if let Some(requested_at) = requests.get_mut(&key) {
            *requested_at = now;
        } else if *count + key.1.len() <= MAX_DEFERRED_HASHES {
            *count += key.1.len();
            requests.insert(key, now);
        }
    }

    fn remove_requests(&mut self, remove: impl Fn(ServerId, Duration) -> bool) {
        let hashes = &mut self.hashes;
        self.deferred.retain(|_, requests| {
            requests.retain(|(peer, heads), requested_at| {
                let remove = remove(*peer, *requested_at);
                if remove && let Some(count) = hashes.get_mut(peer) {
                    *count -= heads.len();
                }
                !remove
            });
            !requests.is_empty()
        });
        hashes.retain(|_, count| *count > 0);
    }

    /// Returns whether waits and deferred requests are within their limits.
    #[cfg(feature = "sim")]
    pub(super) fn is_bounded(&self) -> bool {
        self.waits.len() <= MAX_WAITS
            && self.hashes.values().all(|count| *count <= MAX_DEFERRED_HASHES)
    }
}

impl Core {
    /// Waits until `servers` servers hold an edit, including this one.
    pub(super) fn wait_until_held(
        &mut self,
        now: Duration,
        edit: DocHeads,
        servers: usize,
        bound: Duration,
        reply: DurableReply,
        effects: &mut Effects,
    ) {
        let held_here = self.is_member(self.me) && self.holds(edit.doc, &edit.heads);
        let peers = self.member_peers();
        let linked = peers.len() + usize::from(held_here);
        if linked < servers {
            return reply(Err(DurableError::TooFew { wanted: servers, linked }));
        }
        if servers <= usize::from(held_here) {
            return reply(Ok(()));
        }
        if self.acks.waits.len() >= MAX_WAITS || edit.heads.len() > MAX_HEADS {
            return reply(Err(DurableError::Busy));
        }
        let wait = self.acks.waits.entry(edit.clone()).or_default();
        wait.held_here = held_here;
        wait.waiters.push(Waiter { servers, until: now.saturating_add(bound), reply });
        // The edits of one step share a request, and so their acknowledgements share a reply.
        let fits = |edits: &[DocHeads]| {
            edits.iter().chain([&edit]).map(|edit| edit.heads.len()).sum::<usize>() <= MAX_HEADS
        };
        match effects.sends.last_mut() {
            Some((to, Message::AckRequest(edits))) if *to == peers && fits(edits) => {
                edits.push(edit)
            }
            _ => effects.sends.push((peers, Message::AckRequest(vec![edit]))),
        }
    }

    /// Acknowledges the edits that this server holds, and defers the others.
    pub(super) fn receive_ack_request(
        &mut self,
        now: Duration,
        peer: ServerId,
        edits: Vec<DocHeads>,
        effects: &mut Effects,
    ) {
        let mut held = Vec::new();
        for edit in edits {
            if edit.heads.is_empty() || edit.heads.len() > MAX_HEADS {
                continue;
            }
            if self.holds(edit.doc, &edit.heads) {
                held.push(edit);
            } else if self.anti_entropy.peers().any(|linked| linked == peer) {
                self.acks.defer(now, peer, edit);
            }
        }
        self.send_acks(peer, held, effects);
    }

    /// Acknowledges edits. The tombstone of a deleted document goes first, so that the peer does not take its edit
    /// for kept.
    fn send_acks(&self, peer: ServerId, edits: Vec<DocHeads>, effects: &mut Effects) {
        for edit in edits.iter().filter(|edit| edit.heads != [ChangeHash::TOMBSTONE]) {
            let deletion = self.read(|index| {
                let tombstones = vec![*index.tombstones.get(&edit.doc)?];
                let records = index.witness_records(edit.doc).cloned().collect();
                Some(Updates { tombstones, records, ..Updates::default() })
            });
            effects.sends.extend(deletion.map(|updates| (vec![peer], Message::Updates(updates))));
        }
        let messages = split(edits.into_iter()).into_iter();
        effects.sends.extend(messages.map(|edits| (vec![peer], Message::Ack(edits))));
    }

    /// Counts a peer's acknowledgements.
    pub(super) fn receive_ack(&mut self, peer: ServerId, edits: Vec<DocHeads>) {
        if !self.member_peers().contains(&peer) {
            return;
        }
        let members = self.members();
        for edit in edits {
            if let Some(wait) = self.acks.waits.get_mut(&edit) {
                wait.acked_by.insert(peer);
                wait.reply(&members);
                if wait.waiters.is_empty() {
                    self.acks.waits.remove(&edit);
                }
            }
        }
    }

    /// Asks a newly linked peer about all edits that callers wait for.
    pub(super) fn ack_peer_up(&mut self, peer: ServerId, effects: &mut Effects) {
        if self.is_member(peer) {
            request_acks(peer, self.acks.waits.keys().cloned(), effects);
        }
    }

    pub(super) fn ack_peer_down(&mut self, peer: ServerId) {
        self.acks.peer_down(peer);
    }

    /// Acknowledges edits from deferred requests that the last commit has stored.
    pub(super) fn answer_deferred(&mut self, effects: &mut Effects) {
        for doc in std::mem::take(&mut self.acks.changed) {
            let requests = self.acks.deferred.remove(&doc).unwrap_or_default();
            let mut unanswered = BTreeMap::new();
            let mut held: BTreeMap<ServerId, Vec<DocHeads>> = BTreeMap::new();
            for ((peer, heads), requested_at) in requests {
                if !self.holds(doc, &heads) {
                    unanswered.insert((peer, heads), requested_at);
                    continue;
                }
                if let Some(count) = self.acks.hashes.get_mut(&peer) {
                    *count -= heads.len();
                }
                held.entry(peer).or_default().push(DocHeads { doc, heads });
            }
            if !unanswered.is_empty() {
                self.acks.deferred.insert(doc, unanswered);
            }
            held.into_iter().for_each(|(peer, held)| self.send_acks(peer, held, effects));
        }
    }

    /// Ends the waits whose time is up, and repeats requests to peers that have not replied.
    pub(super) fn acks_tick(&mut self, now: Duration, effects: &mut Effects) {
        let members = self.members();
        self.acks.waits.retain(|_, wait| {
            let held = wait.reply(&members);
            for waiter in wait.waiters.extract_if(.., |waiter| now >= waiter.until) {
                (waiter.reply)(Err(DurableError::NotYet { wanted: waiter.servers, held }));
            }
            !wait.waiters.is_empty()
        });
        if now < self.acks.last_request + RETRY_INTERVAL {
            return;
        }
        self.acks.last_request = now;
        self.acks.remove_requests(|_, requested_at| now > requested_at + REQUEST_TIMEOUT);
        for peer in self.member_peers() {
            let waits = self.acks.waits.iter();
            let unconfirmed = waits.filter(|(_, wait)| !wait.acked_by.contains(&peer));
            request_acks(peer, unconfirmed.map(|(edit, _)| edit.clone()), effects);
        }
    }

    fn members(&self) -> LinkedMembers {
        let peers = self.member_peers().into_iter().collect();
        LinkedMembers { peers, me: self.is_member(self.me) }
    }

    fn member_peers(&self) -> Vec<ServerId> {
        self.anti_entropy.peers().filter(|peer| self.is_member(*peer)).collect()
    }

    /// Returns whether a server has not been removed from the cluster.
    pub(in crate::replica) fn is_member(&self, server: ServerId) -> bool {
        self.read(|index| !index.tombstones.contains_key(&server.document()))
    }
}

fn request_acks(peer: ServerId, edits: impl Iterator<Item = DocHeads>, effects: &mut Effects) {
    let messages = split(edits).into_iter().map(|edits| (vec![peer], Message::AckRequest(edits)));
    effects.sends.extend(messages);
}

/// Splits edits into messages of at most [`MAX_HEADS`] hashes, far below the frame limit.
fn split(edits: impl Iterator<Item = DocHeads>) -> Vec<Vec<DocHeads>> {
    let mut messages: Vec<(usize, Vec<DocHeads>)> = Vec::new();
    for edit in edits {
        let size = edit.heads.len();
        match messages.last_mut() {
            Some((filled, message)) if *filled + size <= MAX_HEADS => {
                *filled += size;
                message.push(edit);
            }
            _ => messages.push((size, vec![edit])),
        }
    }
    messages.into_iter().map(|(_, message)| message).collect()
}
