//! Decides which servers the agent connects to: a state machine without a socket, a clock or
//! randomness of its own.
//!
//! The agent keeps [`DEFAULT_LINKS`] links, or the number that its template sets, to servers in
//! different zones if possible. It never gives up a working link for a better one, because users'
//! sessions run over it. If a server cannot be reached, or its link fails early, the agent waits
//! before it dials again, and doubles the wait with each failure.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use knot_protocol::{
    agent::{DEFAULT_LINKS, ServerAddress},
    backoff::Backoff,
    net::KeyFingerprint,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

/// Longest wait after the first failure. The actual wait is random, between half of it and all of
/// it.
pub const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// Longest wait after any number of failures.
pub const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The waits between attempts to reach a server.
pub(crate) const BACKOFF: Backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
/// A link that lasted this long counts as stable, and resets the backoff.
pub const STABLE_AFTER: Duration = Duration::from_secs(5);

/// An event that may change the links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The servers of the cluster, from the launch settings or from the server with this id.
    /// Ignored if the list is empty, or if it comes from a server whose link is closing.
    Listed(Option<Uuid>, Vec<ServerAddress>),
    /// The server has welcomed the agent, and presented this key.
    Linked(Uuid, KeyFingerprint),
    /// The number of servers to connect to. Links beyond it are kept.
    LinkCount(usize),
    /// The server is draining.
    Draining(Uuid),
    /// A link, or the attempt to establish one, has ended.
    Lost(Uuid),
    /// Time has passed.
    Tick,
}

/// A step for the caller to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Dial this server. The caller must report [`Input::Lost`] once the link or the attempt ends.
    Dial(ServerAddress),
    /// Close the link to this server, or stop dialling it. The caller must still report
    /// [`Input::Lost`].
    Close(Uuid),
}

/// The known servers, and the state of the link to each.
#[derive(Debug)]
pub struct Links {
    servers: BTreeMap<Uuid, Server>,
    link_count: usize,
    random: StdRng,
}

#[derive(Debug)]
struct Server {
    address: ServerAddress,
    listed: bool,
    failures: u32,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle {
        until: Instant,
    },
    Dialling,
    Linked {
        since: Instant,
        key: KeyFingerprint,
    },
    /// The server is draining. The link no longer counts, but stays open as long as it lasts.
    Draining,
    Closing,
}

impl State {
    fn is_active(self) -> bool {
        matches!(self, Self::Dialling | Self::Linked { .. })
    }
}

impl Links {
    /// Starts without servers. The seed decides the order among equally good servers, and the
    /// random part of each wait.
    pub fn new(seed: u64) -> Self {
        Self {
            servers: BTreeMap::new(),
            link_count: DEFAULT_LINKS,
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Applies an event, and returns the steps that follow from it.
    pub fn handle(&mut self, input: Input, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Listed(by, servers) => {
                if !servers.is_empty() && by.is_none_or(|by| self.is_active(by)) {
                    self.list(servers, now, &mut actions);
                }
            }
            Input::Linked(id, key) => self.linked(id, key, now, &mut actions),
            Input::LinkCount(count) => self.link_count = count,
            Input::Draining(id) => {
                if let Some(server) = self.servers.get_mut(&id)
                    && matches!(server.state, State::Linked { .. })
                {
                    server.state = State::Draining;
                }
            }
            Input::Lost(id) => self.lost(id, now),
            Input::Tick => {}
        }
        self.dial(now, &mut actions);
        actions
    }

    /// Ends all waits before the next attempts, because the network has returned. The next
    /// [`Input`] dials.
    pub(crate) fn end_backoff(&mut self, now: Instant) {
        for server in self.servers.values_mut() {
            if let State::Idle { until } = &mut server.state {
                *until = now.min(*until);
            }
        }
    }

    /// Returns when to send the next [`Input::Tick`]; `None` if no link is missing.
    pub fn deadline(&self) -> Option<Instant> {
        if self.active().count() >= self.link_count {
            return None;
        }
        let waits = self.servers.values().filter_map(|server| match server.state {
            State::Idle { until } => Some(until),
            _ => None,
        });
        waits.min()
    }

    fn is_active(&self, id: Uuid) -> bool {
        self.servers.get(&id).is_some_and(|server| server.state.is_active())
    }

    fn active(&self) -> impl Iterator<Item = &Server> {
        self.servers.values().filter(|server| server.state.is_active())
    }

    fn list(&mut self, servers: Vec<ServerAddress>, now: Instant, actions: &mut Vec<Action>) {
        for server in self.servers.values_mut() {
            server.listed = false;
        }
        for address in servers {
            let server = self.servers.entry(address.id).or_insert_with(|| Server {
                address: address.clone(),
                listed: true,
                failures: 0,
                state: State::Idle { until: now },
            });
            server.listed = true;
            if server.address.address != address.address {
                // The failures belong to the old address.
                server.failures = 0;
                if matches!(server.state, State::Idle { .. }) {
                    server.state = State::Idle { until: now };
                }
            }
            server.address = address;
        }
        self.servers
            .retain(|_, server| server.listed || !matches!(server.state, State::Idle { .. }));
        for (id, server) in &mut self.servers {
            let key_revoked = match server.state {
                State::Linked { key, .. } => !server.address.keys.contains(&key),
                _ => false,
            };
            if server.state.is_active() && (!server.listed || key_revoked) {
                server.state = State::Closing;
                actions.push(Action::Close(*id));
            }
        }
    }

    fn linked(&mut self, id: Uuid, key: KeyFingerprint, now: Instant, actions: &mut Vec<Action>) {
        let Some(server) = self.servers.get_mut(&id) else { return };
        if server.state != State::Dialling {
            return;
        }
        server.state = if server.address.keys.contains(&key) {
            State::Linked { since: now, key }
        } else {
            // The list changed while the agent was dialling.
            actions.push(Action::Close(id));
            State::Closing
        };
    }

    fn lost(&mut self, id: Uuid, now: Instant) {
        let Some(server) = self.servers.get_mut(&id) else { return };
        if !server.listed {
            self.servers.remove(&id);
            return;
        }
        match server.state {
            State::Linked { since, .. } if now.saturating_duration_since(since) >= STABLE_AFTER => {
                server.failures = 1;
            }
            State::Idle { .. } => return,
            _ => server.failures = server.failures.saturating_add(1),
        }
        let wait = BACKOFF.delay(server.failures.saturating_sub(1).into());
        let jitter = self.random.random_range(0.5..=1.0);
        server.state = State::Idle { until: now + wait.mul_f64(jitter) };
    }

    fn dial(&mut self, now: Instant, actions: &mut Vec<Action>) {
        while self.active().count() < self.link_count {
            let Some(id) = self.candidate(now) else { return };
            let Some(server) = self.servers.get_mut(&id) else { return };
            server.state = State::Dialling;
            actions.push(Action::Dial(server.address.clone()));
        }
    }

    /// Picks the best server to dial now: first by a zone without a link, then by the fewest
    /// failures, then at random.
    fn candidate(&mut self, now: Instant) -> Option<Uuid> {
        let zones: Vec<String> = self.active().map(|server| server.address.zone.clone()).collect();
        let random = &mut self.random;
        let due = self
            .servers
            .iter()
            .filter(|(_, server)| matches!(server.state, State::Idle { until } if until <= now));
        due.map(|(id, server)| {
            let same_zone = zones.contains(&server.address.zone);
            ((same_zone, server.failures, random.random::<u32>()), *id)
        })
        .min()
        .map(|(_, id)| id)
    }
}

#[cfg(test)]
mod tests;
