//! The connections of agents to this server.
//!
//! An agent has at most one link here. A connection whose link has ended is *retired*: it gets no
//! new sessions, but keeps those that it has, until the agent closes it or it times out.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::AgentPresence;
use crate::{generation::Generation, net::peer::CLOSE_REFUSED};

/// Maximum number of connections of one agent. Beyond that, the oldest is closed.
const MAX_CONNECTIONS: usize = 8;

/// A connection of an agent.
#[derive(Clone, Debug)]
pub(super) struct Linked {
    pub(super) generation: Generation,
    pub(super) connection: Connection,
    /// The presence, with the latest report on this connection.
    pub(super) presence: watch::Receiver<AgentPresence>,
    /// Cancelled when the connection is retired.
    pub(super) lost: CancellationToken,
}

/// The connections of each space's agent, oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Connections(Arc<Mutex<HashMap<Uuid, Vec<Linked>>>>);

impl Connections {
    /// Adds a link. Retires the earlier connections of its agent, and closes those of other agents of
    /// the space. Returns `false` for a closed connection, which must not replace its successor.
    pub(super) fn insert(&self, space: Uuid, link: Linked) -> bool {
        let mut all = self.0.lock();
        if link.connection.close_reason().is_some() {
            return false;
        }
        let earlier = all.entry(space).or_default();
        for (age, one) in earlier.iter().rev().enumerate() {
            one.lost.cancel();
            if one.generation != link.generation || age + 1 >= MAX_CONNECTIONS {
                one.connection.close(CLOSE_REFUSED, b"replaced by a newer connection");
            }
        }
        earlier.push(link);
        true
    }

    pub(super) fn remove(&self, space: Uuid, connection: &Connection) {
        let mut all = self.0.lock();
        let Some(of_space) = all.get_mut(&space) else { return };
        of_space.retain(|one| one.connection.stable_id() != connection.stable_id());
        if of_space.is_empty() {
            all.remove(&space);
        }
    }

    /// Returns the link of a space's agent.
    pub(super) fn link(&self, space: Uuid) -> Option<Linked> {
        link_among(self.0.lock().get(&space)?).cloned()
    }

    /// Returns the spaces whose agents have a link.
    pub(super) fn spaces(&self) -> Vec<Uuid> {
        let all = self.0.lock();
        all.iter().filter(|(_, one)| link_among(one).is_some()).map(|(space, _)| *space).collect()
    }
}

fn link_among(connections: &[Linked]) -> Option<&Linked> {
    connections.last().filter(|newest| !newest.lost.is_cancelled())
}
