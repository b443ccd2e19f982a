//! The agents that are connected to this server, and the routes to those that are connected to
//! other servers.

mod relay;

use std::{
    collections::{BTreeSet, HashMap},
    io,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::{app_streams::AppStreams, links::PeerLinks, peer::CLOSE_REFUSED};
use crate::{
    agent::{HealthCheck, Hello, MonitorConfig, Report, ServerAddress, Welcome},
    generation::Generation,
    id::{DocId, Id, ServerId},
    model::{Space, Template},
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
    linked: Arc<Mutex<HashMap<Uuid, Linked>>>,
    servers: watch::Receiver<Vec<ServerAddress>>,
    draining: Arc<watch::Sender<bool>>,
    streams: AppStreams<AgentStream>,
    relays: TaskTracker,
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

#[derive(Clone, Debug)]
struct Linked {
    generation: Generation,
    connection: Connection,
}

impl Agents {
    pub(super) fn new(
        replica: Replica,
        links: PeerLinks,
        servers: watch::Receiver<Vec<ServerAddress>>,
    ) -> Self {
        let streams = AppStreams::new();
        Self {
            replica,
            links,
            linked: Arc::default(),
            servers,
            draining: Arc::default(),
            streams,
            relays: TaskTracker::new(),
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
        self.linked.lock().keys().copied().collect()
    }

    /// Returns the number of sessions that this server relays for its peers.
    pub fn relayed(&self) -> usize {
        self.relays.len()
    }

    /// Waits until each agent that is connected to this server is connected to another one too, but
    /// at most for `limit`. Returns at once if no other server is reachable.
    pub async fn wait_for_handover(&self, limit: Duration) {
        let handed_over = async {
            while !self.linked_only_here().is_empty() && !self.links.connections().is_empty() {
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
        if let Some(linked) = self.current(space)
            && let Ok(Ok(streams)) = timeout(OPEN_TIMEOUT, linked.connection.open_bi()).await
        {
            return Ok(streams);
        }
        let mut failed = None;
        for server in self.holders(space) {
            let Some(connection) = self.links.connection(server) else { continue };
            match timeout(OPEN_TIMEOUT, relay::open(&connection, space)).await {
                Ok(Ok(Some(streams))) => return Ok(streams),
                Ok(Ok(None)) => {}
                Ok(Err(error)) => failed = Some(error),
                Err(_) => failed = Some(io::ErrorKind::TimedOut.into()),
            }
        }
        failed.map_or(Err(OpenError::NoAgent), |error| Err(error.into()))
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

    /// Returns the connections of all connected agents.
    pub(super) fn connections(&self) -> Vec<Connection> {
        let linked = self.linked.lock();
        linked.values().map(|linked| linked.connection.clone()).collect()
    }

    fn linked(&self, space: Uuid) -> Option<Linked> {
        self.linked.lock().get(&space).cloned()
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
        let opened = match self.current(space) {
            Some(linked) => {
                timeout(OPEN_TIMEOUT, linked.connection.open_bi()).await.ok().and_then(Result::ok)
            }
            None => None,
        };
        if let Some(agent) = opened {
            self.relays.track_future(relay::copy((send, receive), agent)).await;
            return;
        }
        relay::refuse(&mut send).await;
        if self.linked(space).is_none() {
            // The peer has missed that the agent disconnected, so publish it again.
            self.replica.publish_presence::<AgentPresence>(subject(space), None).await.ok();
        }
    }

    /// Serves the connection of one agent until it ends.
    pub(super) async fn run(&self, connection: Connection, space: Uuid, generation: Generation) {
        let handshake = self.handshake(&connection, space, generation);
        let (protocol, sent, control, reports) = match timeout(OPEN_TIMEOUT, handshake).await {
            Ok(Some(streams)) => streams,
            _ => {
                connection.close(CLOSE_REFUSED, b"wrong agent, or unsupported protocol");
                return;
            }
        };
        let older =
            self.linked.lock().insert(space, Linked { generation, connection: connection.clone() });
        if let Some(older) = older {
            older.connection.close(CLOSE_REFUSED, b"replaced by a newer connection");
        }
        tracing::info!(%space, %generation, "agent connected");
        let presence =
            watch::Sender::new(AgentPresence { generation, protocol, ..AgentPresence::default() });
        tokio::select! {
            _ = connection.closed() => {}
            () = self.send_updates(space, sent, control) => {}
            () = receive_reports(reports, &presence) => {}
            () = self.publish(&connection, space, presence.subscribe()) => {}
            () = self.accept_streams(&connection, space, generation) => {}
        }
        self.remove(space, &connection).await;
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
        let servers = self.servers.borrow().clone();
        let space = self.replica.get(Id::<Space>::from_uuid(space));
        let template = space.as_ref().and_then(|space| self.replica.get(space.template));
        let mut monitor = template.map(|template| monitor_config(&template)).unwrap_or_default();
        let forwards = space.as_ref().map(|space| space.forwards.keys());
        monitor.forwards =
            forwards.into_iter().flatten().filter_map(|port| port.parse().ok()).collect();
        Welcome { servers, monitor, draining: *self.draining.borrow(), protocol: Protocols::AGENT }
    }

    /// Publishes an agent's presence after each change, until its connection is replaced.
    async fn publish(
        &self,
        connection: &Connection,
        space: Uuid,
        mut reported: watch::Receiver<AgentPresence>,
    ) {
        let mut draining = self.draining.subscribe();
        let is_this = |linked: Linked| linked.connection.stable_id() == connection.stable_id();
        while self.linked(space).is_some_and(is_this) {
            let presence = AgentPresence {
                draining: *draining.borrow_and_update(),
                ..reported.borrow_and_update().clone()
            };
            self.replica.publish_presence(subject(space), Some(&presence)).await.ok();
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
        let mut changes = self.replica.watch(&[Space::KIND, Template::KIND]);
        // Changes to other spaces do not affect this agent, and records never do.
        let is_relevant = |changed: &Changed| match changed {
            Changed::Document(doc) => doc.kind != Space::KIND || doc.uuid == space,
            Changed::Record(_) => false,
        };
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
            loop {
                tokio::select! {
                    changed = servers.changed() => match changed {
                        Ok(()) => break,
                        Err(_) => return,
                    },
                    changed = draining.changed() => match changed {
                        Ok(()) => break,
                        Err(_) => return,
                    },
                    changed = changes.next() => if is_relevant(&changed) { break },
                }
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

    async fn remove(&self, space: Uuid, connection: &Connection) {
        if self.remove_connection(space, connection) {
            tracing::info!(%space, "agent disconnected");
            self.replica.publish_presence::<AgentPresence>(subject(space), None).await.ok();
        }
    }

    /// Removes the connection from the table, if it is still the current one of its space. Returns
    /// whether it was.
    fn remove_connection(&self, space: Uuid, connection: &Connection) -> bool {
        let mut linked = self.linked.lock();
        let is_this = |linked: &Linked| linked.connection.stable_id() == connection.stable_id();
        let was_linked = linked.get(&space).is_some_and(is_this);
        if was_linked {
            linked.remove(&space);
        }
        was_linked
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

/// Returns what the agents of a template's spaces must monitor. An invalid health check is treated
/// as none; it is rejected when a template is saved.
fn monitor_config(template: &Template) -> MonitorConfig {
    let Template { health_interval, health_timeout, health_failures, idle_timeout, .. } = *template;
    let probe = template.health.parse().ok();
    let health = probe
        .map(|probe| HealthCheck::new(probe, health_interval, health_timeout, health_failures));
    let idle_timeout = idle_timeout.filter(|seconds| *seconds > 0);
    MonitorConfig {
        health,
        idle_timeout,
        agent_links: template.agent_links,
        forwards: BTreeSet::new(),
    }
}

fn subject(space: Uuid) -> DocId {
    Id::<Space>::from_uuid(space).into()
}
