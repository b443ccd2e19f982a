//! The agents that are connected to this server, and the routes to those that are connected to
//! other servers.

mod connections;
mod monitor;
mod refused;
mod relay;
mod serve;
mod session;

use std::{io, sync::Arc, time::Duration};

use quinn::{RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::{
    connections::{Connections, Linked},
    relay::UsedRelays,
};
pub use self::{refused::RefusedAgent, session::AgentSession};
use super::{
    addresses::Member, app_streams::AppStreams, lanes::Budget, links::PeerLinks, outdated,
    routes::RoutedStream,
};
use crate::{
    agent::Report,
    generation::Generation,
    id::{DocId, Id, ServerId},
    model::Space,
    replica::Replica,
    version::Protocols,
};

/// Time limit for opening a stream to the next hop.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a draining server checks whether its agents have connected to another server.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Presence that a server publishes for each space whose agent is connected to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentPresence {
    /// Generation of the agent.
    pub generation: Generation,
    /// Latest report of the agent to this server; `None` before the first one.
    pub report: Option<Report>,
    /// Whether the server is draining. Other routes to the agent are then preferred.
    pub draining: bool,
    /// The newest protocol number that the agent supports.
    pub protocol: u32,
}

/// Route from this server to the agent of a space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentRoute {
    /// The agent is connected to this server.
    Direct,
    /// The agent is one hop away: the first of these servers that responds relays the session.
    Relayed(Vec<ServerId>),
    /// No reachable server is connected to the agent.
    None,
}

/// A session with an agent could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// No connected server has a connection to the space's agent.
    #[error("the space's agent is not connected to a reachable server")]
    NoAgent,
    /// The route to the agent failed.
    #[error("the route to the space's agent failed: {0}")]
    Failed(#[from] io::Error),
}

/// The agents that this server can reach; clones share it.
#[derive(Clone, Debug)]
pub struct Agents {
    replica: Replica,
    links: PeerLinks,
    /// Random id of this process.
    process: Uuid,
    connections: Connections,
    /// Held from reading a link until its presence is queued, so that an older state never comes last.
    publishing: Arc<Mutex<()>>,
    used_relays: UsedRelays,
    servers: watch::Receiver<Vec<Member>>,
    draining: Arc<watch::Sender<bool>>,
    streams: AppStreams<AgentStream>,
    relays: TaskTracker,
    budget: Budget,
}

/// Stream that an agent has opened. It begins with an [`crate::agent::Outgoing`]. The agent is
/// authenticated as that of the space and generation; the receiver of the stream must check what
/// the space is allowed to do.
#[derive(Debug)]
pub struct AgentStream {
    /// The space.
    pub space: Id<Space>,
    /// Generation of the agent.
    pub generation: Generation,
    /// Half of the stream that goes to the agent.
    pub send: SendStream,
    /// Half of the stream that comes from the agent.
    pub receive: RecvStream,
}

impl Agents {
    pub(super) fn new(
        replica: Replica,
        links: PeerLinks,
        process: Uuid,
        servers: watch::Receiver<Vec<Member>>,
    ) -> Self {
        let streams = AppStreams::new();
        Self {
            replica,
            links,
            process,
            connections: Connections::default(),
            publishing: Arc::default(),
            used_relays: UsedRelays::default(),
            servers,
            draining: Arc::default(),
            streams,
            relays: TaskTracker::new(),
            budget: Budget::default(),
        }
    }

    /// Returns whether an agent of this generation of a space, or of a later one, is connected to
    /// this server.
    pub fn is_linked(&self, space: Uuid, generation: Generation) -> bool {
        self.linked(space).is_some_and(|linked| linked.generation >= generation)
    }

    /// Returns the newest generation of a space whose agent is connected to any reachable server.
    pub fn generation(&self, space: Id<Space>) -> Option<Generation> {
        let presence = self.replica.presence::<AgentPresence>(space);
        presence.into_iter().map(|(_, agent)| agent.generation).max()
    }

    /// Returns the latest report of this generation's agent to any reachable server. If several
    /// servers have one, that with the shortest idle time is returned.
    pub fn report(&self, space: Id<Space>, generation: Generation) -> Option<Report> {
        let presence = self.replica.presence::<AgentPresence>(space);
        let reports = presence
            .into_iter()
            .filter(|(_, agent)| agent.generation == generation)
            .filter_map(|(_, agent)| agent.report);
        reports.min_by_key(|report| report.idle)
    }

    /// Asks the connected agents to connect to other servers, because this one is about to stop.
    /// Their connections stay up until then. `false` withdraws the request.
    pub fn set_draining(&self, draining: bool) {
        self.draining.send_if_modified(|now| std::mem::replace(now, draining) != draining);
    }

    /// Returns the spaces whose agents are connected to this server.
    pub fn spaces(&self) -> Vec<Uuid> {
        self.connections.spaces()
    }

    /// Returns the number of sessions that this server relays for its peers.
    pub fn relayed(&self) -> usize {
        self.relays.len()
    }

    /// Waits until each agent that is connected to this server is connected to another one too, but
    /// at most for `limit`. Returns at once if no other server is reachable.
    pub async fn wait_for_handover(&self, limit: Duration) {
        let handed_over = async {
            while !self.linked_only_here().is_empty() && !self.links.linked().is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(limit, handed_over).await.is_err() {
            let agents = self.linked_only_here().len();
            tracing::warn!(agents, "some agents are not connected to another server yet");
        }
    }

    /// Returns the spaces whose agents are connected to this server, and to no other one that is
    /// reachable and not draining.
    pub fn linked_only_here(&self) -> Vec<Uuid> {
        let stays = |(server, agent): &(ServerId, AgentPresence)| {
            *server != self.replica.me() && !agent.draining
        };
        let mut spaces = self.spaces();
        spaces.retain(|space| !self.replica.presence(subject(*space)).iter().any(stays));
        spaces
    }

    /// Returns the current route from this server to the agent of a space.
    pub fn route(&self, space: Id<Space>) -> AgentRoute {
        if self.current(space.uuid()).is_some() {
            return AgentRoute::Direct;
        }
        let holders = self.holders(space.uuid());
        let connected: Vec<_> =
            holders.into_iter().filter(|server| self.links.connection(*server).is_some()).collect();
        if connected.is_empty() { AgentRoute::None } else { AgentRoute::Relayed(connected) }
    }

    /// Opens a stream for one session with the agent of a space: directly, or relayed by a server
    /// that is connected to the agent.
    ///
    /// # Errors
    /// The agent could not be reached.
    pub async fn open(&self, space: Uuid) -> Result<(SendStream, RecvStream), OpenError> {
        self.open_routed(space).await.map(|stream| (stream.send, stream.receive))
    }

    /// Like [`Agents::open`], and also shows when the route of the stream is lost.
    ///
    /// # Errors
    /// The agent could not be reached.
    pub async fn open_routed(&self, space: Uuid) -> Result<RoutedStream, OpenError> {
        self.open_any(space).await.map(|(stream, _)| stream)
    }

    /// Returns a stream to an agent, and the server that relays it.
    async fn open_any(&self, space: Uuid) -> Result<(RoutedStream, Option<ServerId>), OpenError> {
        if let Some(stream) = self.open_direct(space).await {
            return Ok((stream, None));
        }
        let holders = self.holders(space);
        // Only linked servers send presence. Of the others, the home is most likely to have the agent.
        let home = self.replica.get(Id::<Space>::from_uuid(space)).map(|one| one.placement.server);
        let home = home.filter(|home| {
            !self.links.is_linked(*home) && !outdated::is_refused(&self.replica, &self.links, *home)
        });
        let mut failed = None;
        for server in holders.into_iter().chain(home) {
            match timeout(OPEN_TIMEOUT, relay::open(&self.links, server, space)).await {
                Ok(Ok(Some(mut stream))) => {
                    if Some(server) != home {
                        stream.lost = self.used_relays.add(space, server, stream.lost);
                        self.follow_presence(space);
                    }
                    return Ok((stream, Some(server)));
                }
                Ok(Ok(None)) => {}
                Ok(Err(error)) => failed = Some(error),
                Err(_) => failed = Some(io::ErrorKind::TimedOut.into()),
            }
        }
        failed.map_or(Err(OpenError::NoAgent), |error| Err(error.into()))
    }

    async fn open_direct(&self, space: Uuid) -> Option<RoutedStream> {
        let Linked { connection, lost, .. } = self.current(space)?;
        let opened = timeout(OPEN_TIMEOUT, lost.run_until_cancelled(connection.open_bi())).await;
        let (send, receive) = opened.ok()??.ok()?;
        Some(RoutedStream { send, receive, lost: lost.child_token() })
    }

    /// Marks the routes through servers that are no longer connected to a space's agent as lost.
    pub(super) fn follow_presence(&self, space: Uuid) {
        if self.used_relays.contains(space) {
            self.used_relays.keep_only(space, &self.holders(space));
        }
    }

    /// Returns the other servers that are connected to the agent: the newest generation first, and
    /// draining servers last.
    fn holders(&self, space: Uuid) -> Vec<ServerId> {
        let me = self.replica.me();
        let mut holders = self.replica.presence::<AgentPresence>(subject(space));
        let term = self.term(space);
        holders.retain(|(server, agent)| *server != me && agent.generation.term >= term);
        // Another server may admit agents that are too old for this one.
        holders.retain(|(_, agent)| agent.protocol >= Protocols::AGENT.oldest);
        holders.sort_by_key(|(_, agent)| (std::cmp::Reverse(agent.generation), agent.draining));
        holders.into_iter().map(|(server, _)| server).collect()
    }

    fn linked(&self, space: Uuid) -> Option<Linked> {
        self.connections.link(space)
    }

    /// Returns the connected agent, unless its term is over. An old copy may still run and be
    /// connected, because its home has not learned of the new term.
    fn current(&self, space: Uuid) -> Option<Linked> {
        self.linked(space).filter(|linked| linked.generation.term >= self.term(space))
    }

    /// Returns the latest term of a space that this server knows.
    fn term(&self, space: Uuid) -> u64 {
        let space = self.replica.get(Id::<Space>::from_uuid(space));
        space.map(|space| space.placement.term).unwrap_or_default()
    }

    /// Relays one session between a stream from a peer and the agent.
    pub(super) async fn relay(&self, space: Uuid, mut send: SendStream, receive: RecvStream) {
        if let Some(agent) = self.open_direct(space).await {
            let copied = relay::copy((send, receive), (agent.send, agent.receive));
            self.relays.track_future(copied).await;
            return;
        }
        relay::refuse(&mut send).await;
        if self.linked(space).is_none() {
            // The peer has missed that the agent disconnected, so publish it again.
            self.publish_presence(space).await;
        }
    }

    /// Returns the receiver of the streams that agents open; `None` if it was taken before.
    pub(super) fn take_streams(&self) -> Option<tokio::sync::mpsc::Receiver<AgentStream>> {
        self.streams.take()
    }
}

fn subject(space: Uuid) -> DocId {
    Id::<Space>::from_uuid(space).into()
}
