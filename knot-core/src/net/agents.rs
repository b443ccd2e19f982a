//! The agents that are connected to this server, and the routes to those that are connected to
//! other servers.

mod connections;
mod monitor;
mod relay;
mod session;

use std::{io, sync::Arc, time::Duration};

use knot_protocol::net::families::canonical;
use quinn::{Connection, RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use uuid::Uuid;

pub use self::session::AgentSession;
use self::{
    connections::{Connections, Linked},
    monitor::monitor_config,
    relay::UsedRelays,
};
use super::{
    addresses::{self, Member},
    app_streams::AppStreams,
    key_registry::Accepted,
    lanes::Budget,
    links::PeerLinks,
    liveness,
    peer::CLOSE_REFUSED,
    routes::RoutedStream,
};
use crate::{
    agent::{Hello, Report, Welcome},
    generation::Generation,
    id::{DocId, Id, ServerId},
    model::{Space, SpaceStatus, Template},
    replica::{Changed, Replica},
    schema::Entity as _,
    version::Protocols,
    wire::{self, MAX_AGENT_FRAME},
};

/// Time limit for opening a stream to the next hop.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a draining server checks whether its agents have connected to another server.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum time between two reports of an agent that are published. An agent that reports faster
/// must wait.
const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Presence that a server publishes for each space whose agent is connected to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentPresence {
    /// Generation of the agent.
    pub generation: Generation,
    /// Latest report of the agent to this server; `None` before the first one.
    pub report: Option<Report>,
    /// Whether the server is draining. Other routes to the agent are then preferred.
    #[serde(default)]
    pub draining: bool,
    /// The newest protocol number that the agent supports.
    #[serde(default)]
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
        let home = home.filter(|home| !self.links.is_linked(*home));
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

    /// Serves the connection of one agent until it ends.
    pub(super) async fn run(&self, connection: Accepted, space: Uuid, generation: Generation) {
        let handshake = self.handshake(&connection, space, generation);
        let (protocol, sent, control, reports) = match timeout(OPEN_TIMEOUT, handshake).await {
            Ok(Some(streams)) => streams,
            _ => {
                connection.close(CLOSE_REFUSED, b"wrong agent, or unsupported protocol");
                return;
            }
        };
        let lost = CancellationToken::new();
        let presence =
            watch::Sender::new(AgentPresence { generation, protocol, ..AgentPresence::default() });
        let link = Linked {
            generation,
            connection: connection.clone(),
            protocol,
            presence: presence.subscribe(),
            lost: lost.clone(),
        };
        if !self.connections.insert(space, link) {
            return;
        }
        tracing::info!(%space, %generation, "agent connected");
        tokio::select! {
            biased;
            _ = connection.closed() => {}
            () = lost.cancelled() => {}
            () = liveness::silence(&connection) => {
                let from = canonical(connection.remote_address());
                tracing::warn!(%space, %from, "an agent no longer responds over UDP");
            }
            never = liveness::ask_back(&connection) => match never {},
            () = self.send_updates(space, sent, control) => {}
            () = receive_reports(reports, &presence) => {}
            () = self.publish(space, presence.subscribe()) => {}
            () = self.accept_streams(&connection, space, generation) => {}
        }
        // The streams of a closed connection end by themselves, after their last data.
        if connection.close_reason().is_some() {
            self.connections.remove(space, &connection);
        } else {
            lost.cancel();
        }
        if self.linked(space).is_none() {
            tracing::info!(%space, "agent disconnected");
            self.publish_presence(space).await;
        }
        tokio::select! {
            biased;
            _ = connection.closed() => {}
            never = liveness::ask_back(&connection) => match never {},
        }
        self.connections.remove(space, &connection);
    }

    async fn handshake(
        &self,
        connection: &Connection,
        space: Uuid,
        generation: Generation,
    ) -> Option<(u32, Welcome, SendStream, RecvStream)> {
        let (mut send, mut receive) = connection.accept_bi().await.ok()?;
        let hello: Hello = wire::read_frame(&mut receive, MAX_AGENT_FRAME).await.ok()??;
        if (hello.space, hello.generation) != (space, generation) {
            return None;
        }
        if Protocols::AGENT.common(hello.protocol).is_none() {
            tracing::warn!(%space, protocols = %hello.protocol, "unsupported agent: restart its space");
            return None;
        }
        let welcome = self.current_welcome(space);
        wire::write_frame(&mut send, &welcome, MAX_AGENT_FRAME).await.ok()?;
        Some((hello.protocol.newest, welcome, send, receive))
    }

    /// Returns the current content of an agent's [`Welcome`].
    fn current_welcome(&self, space: Uuid) -> Welcome {
        let members = self.servers.borrow().clone();
        let servers = addresses::offer(&members, &self.replica, Some(Id::from_uuid(space)));
        let space = self.replica.get(Id::<Space>::from_uuid(space));
        let template = space.as_ref().and_then(|space| self.replica.get(space.template));
        let mut monitor = template.map(|template| monitor_config(&template)).unwrap_or_default();
        let forwards = space.as_ref().map(|space| space.forwards.keys());
        monitor.forwards =
            forwards.into_iter().flatten().filter_map(|port| port.parse().ok()).collect();
        let status =
            space.and_then(|space| self.replica.record(space.id(), space.placement.server));
        monitor.stop = status.as_ref().and_then(SpaceStatus::planned_stop);
        let (draining, process) = (*self.draining.borrow(), Some(self.process));
        Welcome { servers, monitor, draining, protocol: Protocols::AGENT, process }
    }

    /// Publishes the presence of the space's current link, or that there is none. So a connection
    /// that ends late cannot withdraw the presence of its successor.
    async fn publish_presence(&self, space: Uuid) {
        let _turn = self.publishing.lock().await;
        let presence = self.linked(space).map(|link| AgentPresence {
            draining: *self.draining.borrow(),
            ..link.presence.borrow().clone()
        });
        self.replica.publish_presence(subject(space), presence.as_ref()).await.ok();
    }

    /// Publishes an agent's presence after each change.
    async fn publish(&self, space: Uuid, mut reported: watch::Receiver<AgentPresence>) {
        let mut draining = self.draining.subscribe();
        loop {
            self.publish_presence(space).await;
            tokio::select! {
                Ok(()) = reported.changed() => {}
                Ok(()) = draining.changed() => {}
                else => return,
            }
        }
    }

    /// Sends the agent a new [`Welcome`] whenever its content changes, until the connection ends.
    async fn send_updates(&self, space: Uuid, mut sent: Welcome, mut control: SendStream) {
        let (mut servers, mut draining) = (self.servers.clone(), self.draining.subscribe());
        // Changes to other spaces do not affect this agent.
        let mut changes = self.replica.watch_where(move |changed| match changed {
            Changed::Document(doc) => doc.kind == Template::KIND || doc == subject(space),
            Changed::Record(doc) => doc == subject(space),
        });
        loop {
            servers.borrow_and_update();
            draining.borrow_and_update();
            let welcome = self.current_welcome(space);
            if sent != welcome
                && wire::write_frame(&mut control, &welcome, MAX_AGENT_FRAME).await.is_err()
            {
                return;
            }
            sent = welcome;
            let changed = tokio::select! {
                changed = servers.changed() => changed,
                changed = draining.changed() => changed,
                _ = changes.next() => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Queues the streams that an agent opens, until its connection ends.
    async fn accept_streams(&self, connection: &Connection, space: Uuid, generation: Generation) {
        while let Ok((send, receive)) = connection.accept_bi().await {
            let space = Id::from_uuid(space);
            self.streams.put(AgentStream { space, generation, send, receive });
        }
    }

    /// Returns the receiver of the streams that agents open; `None` if it was taken before.
    pub(super) fn take_streams(&self) -> Option<tokio::sync::mpsc::Receiver<AgentStream>> {
        self.streams.take()
    }
}

/// Puts an agent's reports into its presence, until its stream ends.
async fn receive_reports(mut reports: RecvStream, presence: &watch::Sender<AgentPresence>) {
    while let Ok(Some(report)) =
        wire::read_known_frame::<_, Report>(&mut reports, MAX_AGENT_FRAME).await
    {
        presence.send_modify(|presence| presence.report = Some(report.bounded()));
        tokio::time::sleep(MIN_REPORT_INTERVAL).await;
    }
}

fn subject(space: Uuid) -> DocId {
    Id::<Space>::from_uuid(space).into()
}
