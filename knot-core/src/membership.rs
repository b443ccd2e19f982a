//! Finds out which members of the cluster are reachable, without sockets, clocks or tasks.
//!
//! This is SWIM, as implemented by the `foca` crate. Each second, a server probes one other; if the
//! probe fails, it asks others to try. Probes also carry state changes of other servers.
//! Heartbeats between all servers would say nothing about the links between other servers.
//!
//! Reachability does not decide who is a *member*. The set of members is data and is passed in. An
//! unreachable server remains a member. Packets from or about servers that are not members are
//! ignored.
//!
//! foca takes about ten seconds to find a dead server. The network layer is faster: after a lost
//! connection, it dials again, asks another server, and then passes [`Input::Unreachable`]. A
//! server that is wrongly declared down learns of it and returns with a higher identity.
//! Even among 200 servers, some server probes a dead one about each second. But only a failed probe of its own starts
//! foca's timer of a suspicion, so knot cannot make it suspect a given server.
//!
//! `now` is the time since any fixed moment, the same for all calls.
//!
//! knot also adds what else foca lacks:
//!
//! - foca attaches no data to packets, so the root fingerprint precedes each one. In a cluster of n
//!   servers, two of them exchange roots this way only every n/2 seconds. New updates do not wait
//!   for that.
//! - foca repeats no lost announcement. So each second, a server announces itself to linked peers
//!   that foca does not list.
//! - foca readmits no identity that was declared down. So a server takes a higher one then, and
//!   also if it learns that it had a higher one before a restore.
//! - foca neither rejects a truncated packet as a whole, nor checks its sender. So knot parses the
//!   packet first, and checks its connection.
//! - foca does not bound its timers, so `timers.rs` does.

mod datagram;
mod identity;
mod packet;
#[cfg(test)]
mod tests;
mod timers;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};

pub use datagram::{MAX_DATAGRAM, Root, VERSION, decode, encode};
use foca::{
    AccumulatingRuntime, Config, Foca, Identity as _, Member, NoCustomBroadcast, OwnedNotification,
    PeriodicParams,
};
use identity::MemberIdentity;
use packet::{FixedCodec, Packet};
pub use packet::{MAX_PACKET, Malformed};
use rand::{SeedableRng as _, rngs::StdRng};
use timers::Timers;

use crate::id::ServerId;

/// How often to probe another server.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a probed server may take to reply before others are asked to probe it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// The number of servers that are asked to probe it.
const INDIRECT_PROBES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(2);
/// How long a suspected server has to refute the suspicion. Among 200 servers, the suspicion takes
/// about a second to reach it, and so does the reply.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(6);
/// The number of times that each state change is sent: 4 · log₁₀ of 200 servers, plus one.
const MAX_TRANSMISSIONS: NonZeroU8 = NonZeroU8::MIN.saturating_add(9);
/// How often to send state changes, if there are any, and to how many servers.
const GOSSIP: (Duration, NonZeroUsize) =
    (Duration::from_millis(200), NonZeroUsize::MIN.saturating_add(2));
/// How often to ask one reachable server for its complete list, in case a change was lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// How often to announce this server to linked peers that are not known to be reachable yet, and to
/// how many at a time. Each replies with its complete list.
const ANNOUNCE: (Duration, usize) = (Duration::from_secs(1), 4);

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A peer was linked.
    Linked {
        /// The peer.
        peer: ServerId,
        /// The number of its run.
        run: u64,
    },
    /// The link to a peer ended. This alone does not mean that the peer is unreachable.
    Lost(ServerId),
    /// A peer is unreachable: neither this server nor another one that was asked could reach it, or
    /// it said that it was stopping.
    Unreachable {
        /// The peer.
        peer: ServerId,
        /// The run that was linked. Later runs are not affected.
        run: u64,
    },
    /// The complete set of the cluster's members has changed.
    Members(BTreeSet<ServerId>),
    /// The time that [`Membership::deadline`] returned has come.
    Due,
}

/// An action for the caller, or a change in reachability.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send this packet to the server if it is linked, preceded by the root.
    Send(ServerId, Vec<u8>),
    /// A server has become reachable, directly or through others.
    Up(ServerId),
    /// A server has become unreachable.
    Down(ServerId),
}

/// An error that caused a packet to be ignored. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejected {
    /// The packet cannot be parsed.
    #[error("invalid packet: {0}")]
    Malformed(#[from] Malformed),
    /// The packet names another sender than this peer, which sent it.
    #[error("{0} sent a packet that names another server as its sender")]
    Sender(ServerId),
    /// The packet is addressed to this other server.
    #[error("received a packet for another server, {0}")]
    Receiver(ServerId),
    /// The packet comes from this server or is about it, and the server is not a member.
    #[error("{0} is not a member of the cluster")]
    NotAMember(ServerId),
    /// The packet asks this server to probe itself.
    #[error("received a request to probe this server itself")]
    SelfProbe,
}

/// The members that one server considers reachable; see the [module](self).
pub struct Membership {
    foca: Foca<MemberIdentity, FixedCodec, StdRng, NoCustomBroadcast>,
    members: BTreeSet<ServerId>,
    linked: BTreeMap<ServerId, u64>,
    up: BTreeSet<ServerId>,
    timers: Timers,
    announcements: Announcements,
}

/// The progress of announcements to linked peers that are not known to be reachable.
#[derive(Debug, Default)]
struct Announcements {
    /// When to send the next announcements, if any are left.
    next: Option<Duration>,
    /// The number of announcements sent in the current round.
    sent: usize,
    /// The peer that received the last announcement. The next round starts after it.
    last: Option<ServerId>,
}

impl std::fmt::Debug for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Membership")
            .field("identity", self.foca.identity())
            .field("members", &self.foca.iter_membership_state().collect::<Vec<_>>())
            .field("timers", &self.timers)
            .finish_non_exhaustive()
    }
}

impl Membership {
    /// Returns the state of a server that knows no others. `seed` determines all random choices.
    pub fn new(me: ServerId, run: u64, seed: [u8; 32]) -> Self {
        let rng = StdRng::from_seed(seed);
        Self {
            foca: Foca::new(MemberIdentity::new(me, run), config(), rng, FixedCodec),
            members: BTreeSet::new(),
            linked: BTreeMap::new(),
            up: BTreeSet::new(),
            timers: Timers::default(),
            announcements: Announcements::default(),
        }
    }

    /// Returns the reachable servers, except this one.
    pub fn up(&self) -> &BTreeSet<ServerId> {
        &self.up
    }

    /// Returns the linked run of each peer.
    #[cfg(feature = "sim")]
    pub(crate) fn linked(&self) -> &BTreeMap<ServerId, u64> {
        &self.linked
    }

    /// Returns when to pass [`Input::Due`]. Passing it earlier or later does no harm.
    pub fn deadline(&self) -> Option<Duration> {
        [self.timers.next(), self.announcements.next].into_iter().flatten().min()
    }

    /// Processes an input, and returns the resulting actions.
    pub fn handle(&mut self, now: Duration, input: Input) -> Vec<Output> {
        let mut effects = AccumulatingRuntime::new();
        match input {
            Input::Linked { peer, run } => {
                self.linked.insert(peer, run);
                self.announce(now, &[peer], &mut effects);
            }
            Input::Lost(peer) => {
                self.linked.remove(&peer);
            }
            Input::Unreachable { peer, run } => self.declare_down(peer, Some(run), &mut effects),
            Input::Members(servers) => {
                let removed: Vec<_> = self.members.difference(&servers).copied().collect();
                self.members = servers;
                removed
                    .into_iter()
                    .for_each(|server| self.declare_down(server, None, &mut effects));
                let linked: Vec<_> = self.linked.keys().copied().collect();
                self.announce(now, &linked, &mut effects);
            }
            Input::Due => self.due(now, &mut effects),
        }
        self.outputs(now, effects)
    }

    /// Processes a packet that arrived over a peer's link.
    ///
    /// # Errors
    /// Fails if the packet is invalid, or if the peer may not send it. Nothing is then changed.
    pub fn receive(
        &mut self,
        now: Duration,
        from: ServerId,
        packet: &[u8],
    ) -> Result<Vec<Output>, Rejected> {
        let packet = self.validate(from, packet)?;
        let mut effects = AccumulatingRuntime::new();
        let about_me = packet.members.iter().map(|member| *member.id()).chain([packet.header.dst]);
        if let Some(highest) = about_me.filter(|identity| identity.server == self.me()).max() {
            self.supersede_identity(highest, &mut effects);
        }
        if let Some(known) = self.known(from)
            && known.is_after(&packet.header.src)
        {
            // A server restored to an older state has a run that is too low. Tell it its last
            // identity, so that it takes a higher one.
            log_error(self.foca.announce(known, &mut effects));
        }
        log_error(self.foca.handle_data(&packet.to_bytes()?, &mut effects));
        Ok(self.outputs(now, effects))
    }

    /// Parses a packet, and removes what it says about servers that are not members.
    fn validate(&self, from: ServerId, packet: &[u8]) -> Result<Packet, Rejected> {
        let mut packet = Packet::parse(packet)?;
        if packet.header.src.server != from {
            return Err(Rejected::Sender(from));
        }
        if packet.header.dst.server != self.me() {
            return Err(Rejected::Receiver(packet.header.dst.server));
        }
        for server in [Some(from), packet.third_server()].into_iter().flatten() {
            if server == self.me() {
                return Err(Rejected::SelfProbe);
            }
            if !self.members.contains(&server) {
                return Err(Rejected::NotAMember(server));
            }
        }
        packet.members.retain(|member| {
            let server = member.id().server;
            server == self.me() || self.members.contains(&server)
        });
        Ok(packet)
    }

    fn me(&self) -> ServerId {
        self.foca.identity().server
    }

    fn known(&self, server: ServerId) -> Option<MemberIdentity> {
        let mut members = self.foca.iter_membership_state();
        members.find(|member| member.id().server == server).map(|member| *member.id())
    }

    /// Announces this server to linked peers until they are known to be reachable.
    fn announce(
        &mut self,
        now: Duration,
        peers: &[ServerId],
        effects: &mut AccumulatingRuntime<MemberIdentity>,
    ) {
        for peer in peers {
            let run = self.linked.get(peer).filter(|_| self.members.contains(peer));
            let Some(run) = run.filter(|_| !self.up.contains(peer)) else { continue };
            self.announcements.next.get_or_insert(now + ANNOUNCE.0);
            if self.announcements.sent == ANNOUNCE.1 {
                return;
            }
            self.announcements.sent += 1;
            self.announcements.last = Some(*peer);
            log_error(self.foca.announce(MemberIdentity::new(*peer, *run), &mut *effects));
        }
    }

    /// Declares a member down: any run up to `run`, or every run if it is `None`.
    fn declare_down(
        &mut self,
        server: ServerId,
        run: Option<u64>,
        effects: &mut AccumulatingRuntime<MemberIdentity>,
    ) {
        let known = self.known(server).filter(|_| self.up.contains(&server));
        if let Some(known) = known.filter(|known| run.is_none_or(|run| known.run <= run)) {
            log_error(self.foca.apply_many([Member::down(known)].into_iter(), true, effects));
        }
    }

    /// Takes an identity above one that others know this server by.
    fn supersede_identity(
        &mut self,
        other: MemberIdentity,
        effects: &mut AccumulatingRuntime<MemberIdentity>,
    ) {
        if other.is_after(self.foca.identity())
            && let Some(identity) = other.renew()
        {
            log_error(self.foca.change_identity(identity, effects));
        }
    }

    fn due(&mut self, now: Duration, effects: &mut AccumulatingRuntime<MemberIdentity>) {
        for timer in self.timers.due(now) {
            log_error(self.foca.handle_timer(timer, &mut *effects));
        }
        if self.announcements.next.is_some_and(|at| at <= now) {
            (self.announcements.next, self.announcements.sent) = (None, 0);
            let (before, after): (Vec<_>, Vec<_>) =
                self.linked.keys().partition(|peer| Some(**peer) <= self.announcements.last);
            self.announce(now, &[after, before].concat(), effects);
        }
    }

    fn outputs(
        &mut self,
        now: Duration,
        mut effects: AccumulatingRuntime<MemberIdentity>,
    ) -> Vec<Output> {
        let mut outputs = Vec::new();
        while let Some((after, timer)) = effects.to_schedule() {
            self.timers.arm(now + after, timer);
        }
        while let Some((to, packet)) = effects.to_send() {
            if self.members.contains(&to.server) {
                outputs.push(Output::Send(to.server, packet.into()));
            }
        }
        while let Some(notification) = effects.to_notify() {
            match notification {
                OwnedNotification::MemberUp(identity) if self.up.insert(identity.server) => {
                    outputs.push(Output::Up(identity.server));
                }
                OwnedNotification::MemberDown(identity) if self.up.remove(&identity.server) => {
                    outputs.push(Output::Down(identity.server));
                    if self.linked.contains_key(&identity.server) {
                        self.announcements.next.get_or_insert(now + ANNOUNCE.0);
                    }
                }
                _ => {}
            }
        }
        outputs
    }
}

/// Returns the configuration, which suits clusters of 1 to 200 servers. The benchmarks
/// have measurements.
fn config() -> Config {
    let one = NonZeroUsize::MIN;
    Config {
        probe_period: PROBE_INTERVAL,
        probe_rtt: PROBE_TIMEOUT,
        num_indirect_probes: INDIRECT_PROBES,
        max_transmissions: MAX_TRANSMISSIONS,
        suspect_to_down_after: SUSPICION_TIMEOUT,
        // foca remembers one identity per server. A server that returns takes a higher one.
        remove_down_after: None,
        max_packet_size: one.saturating_add(MAX_PACKET - 1),
        notify_down_members: true,
        periodic_announce: Some(PeriodicParams { frequency: REFRESH_INTERVAL, num_members: one }),
        // The network layer redials lost peers and announces this server over the new links.
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams { frequency: GOSSIP.0, num_members: GOSSIP.1 }),
    }
}

/// Logs an error from foca. It reports bytes that it cannot parse, which [`Membership::validate`]
/// excludes, and calls in the wrong order. It continues after either.
fn log_error(result: Result<(), foca::Error>) {
    if let Err(error) = result {
        tracing::debug!(%error, "foca reported an error");
    }
}
