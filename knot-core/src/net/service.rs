//! The QUIC endpoint of a server: accepts peers, agents and joining servers, and dials peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
    time::Duration,
};

use knot_protocol::net::families::canonical;
use quinn::{Connecting, ConnectionError, crypto::rustls::HandshakeData};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    addresses,
    agents::{AgentStream, Agents},
    app_streams::{self, AppStream, AppStreams, OpenStreamError},
    catch_up::{CatchUpError, catch_up},
    contact::{self, Status},
    dial::{self, ConnectError, Dialler, dial_peers, keep_linked},
    enrol::{self, Enrolling},
    error::Error,
    handshake::accept_peer,
    helpers::ExpectedHelper,
    identity::Identity,
    join::{self, JoinToken, ReusableToken, Right},
    key_registry::{Accepted, KeyRegistry, Role},
    keys::KeyFingerprint,
    links::PeerLinks,
    locate,
    maintenance::{self, RotationError},
    observers::{self, ObserverGrant, Observers},
    own_keys::OwnKeys,
    peer::{self, CLOSE_REFUSED, CLOSE_STOPPING, HANDSHAKE_TIMEOUT},
    removed_servers, replaced,
    routes::RoutedStream,
    scheduler::Scheduler,
    server_config::server_config,
    shared::{ClusterStatus, Shared, Terms},
    socket::{self, Socket},
    swim::{self, Swim, SwimTask},
    udp,
};
use crate::{
    agent::{self, ServerAddress},
    id::{Id, ServerId},
    model::{Server, Space},
    replica::{Changed, Replica},
    schema::Entity as _,
    secrets::Keyring,
};

/// Maximum number of concurrent handshakes. Each one uses a few kilobytes for an unauthenticated
/// client.
const MAX_CONCURRENT_HANDSHAKES: usize = 256;
/// How long a server that stops repeats the frames that close its connections.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Handle to the network; clones share it.
#[derive(Clone)]
pub struct Net {
    pub(super) shared: Shared,
}

impl std::fmt::Debug for Net {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Net").field("server", &self.shared.identity.server).finish_non_exhaustive()
    }
}

/// The running network. [`Service::stop`] ends it.
#[derive(Debug)]
pub struct Service {
    net: Net,
    tasks: JoinSet<()>,
}

/// Binds the UDP socket for a server's network.
///
/// # Errors
/// The address cannot be bound.
pub fn bind(address: SocketAddr) -> Result<UdpSocket, Error> {
    udp(address).map_err(|source| Error::Listen { address, source })
}

impl Service {
    /// Starts the network of a server on its socket. It accepts agents if the replica declares knot's
    /// [`Space`].
    ///
    /// # Errors
    /// The endpoint could not be created.
    pub fn start(
        identity: Arc<Identity>,
        replica: Replica,
        socket: impl Into<Socket>,
    ) -> Result<Self, Error> {
        Self::start_with(identity, replica, socket.into(), Scheduler::default())
    }

    /// Like [`Service::start`], with a scheduler for the network's tasks.
    pub(crate) fn start_with(
        identity: Arc<Identity>,
        replica: Replica,
        socket: Socket,
        scheduler: Scheduler,
    ) -> Result<Self, Error> {
        let agents = replica.schema().declares::<Space>();
        let (net, tasks) = Self::prepare(identity, replica, socket, scheduler, agents)?;
        Ok(Self { net, tasks: tasks() })
    }

    /// Like [`Service::start`], but accepts no agents, whichever types the replica declares.
    pub(crate) fn start_without_agents(
        identity: Arc<Identity>,
        replica: Replica,
        socket: UdpSocket,
    ) -> Result<Self, Error> {
        let (net, tasks) =
            Self::prepare(identity, replica, socket.into(), Scheduler::default(), false)?;
        Ok(Self { net, tasks: tasks() })
    }

    /// Like [`Service::start`], but the network neither dials nor accepts anything. For a copy of a
    /// server that must not reach its cluster.
    ///
    /// # Errors
    /// The endpoint could not be created.
    pub fn isolated(identity: Arc<Identity>, replica: Replica) -> Result<Self, Error> {
        let socket = bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
        let (net, _) =
            Self::prepare(identity, replica, socket.into(), Scheduler::default(), false)?;
        Ok(Self { net, tasks: JoinSet::new() })
    }

    /// Returns the network, and a function that starts its tasks.
    fn prepare(
        identity: Arc<Identity>,
        replica: Replica,
        socket: Socket,
        scheduler: Scheduler,
        accepts_agents: bool,
    ) -> Result<(Net, impl FnOnce() -> JoinSet<()>), Error> {
        if replica.schema().knows(Server::KIND) && !replica.schema().declares::<Server>() {
            return Err(Error::ReservedKind);
        }
        let key_registry = Arc::new(KeyRegistry::default());
        let own_keys = Arc::new(OwnKeys::new(&identity)?);
        let strangers = Arc::default();
        let config = server_config(&key_registry, &strangers, own_keys.for_peer(identity.server))?;
        let (seed, release) = (socket.seed(), CancellationToken::new());
        let endpoint = socket.endpoint_until(Some(config), release.clone())?;
        let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
        let listen =
            endpoint.local_addr().map_err(|source| Error::Listen { address: unknown, source })?;
        let links = PeerLinks::new();
        let (published, servers) = watch::channel(Vec::new());
        let process = Uuid::new_v4();
        let agents = Agents::new(replica.clone(), links.clone(), process, servers);
        let enrolling = Enrolling::new(replica.clone(), links.clone());
        let (swim, events) = Swim::new();
        let keyring = Keyring::new(replica.clone(), Arc::clone(&identity.sealing));
        let (removed, stop) = (watch::Sender::new(false), CancellationToken::new());
        let observers = Observers::new(replica.clone(), scheduler.clone(), stop.clone());
        let shared = Shared {
            run: replica.run(),
            identity,
            replica,
            process,
            seed,
            scheduler,
            endpoint,
            listen,
            own_keys,
            keyring,
            key_registry,
            strangers,
            links,
            agents,
            observers,
            enrolling,
            app_streams: AppStreams::new(),
            swim,
            removed: Arc::new(removed),
            cluster_status: Arc::default(),
            refused_by: Arc::default(),
            linking: Arc::default(),
            terms: Arc::default(),
            stop,
            release,
        };
        let swim_task = SwimTask {
            me: shared.identity.server,
            run: shared.run,
            seed,
            replica: shared.replica.clone(),
            links: shared.links.clone(),
            stop: shared.stop.clone(),
        };
        let net = Net { shared: shared.clone() };
        let start = move || {
            let scheduler = &shared.scheduler;
            let mut tasks = JoinSet::from_iter([
                scheduler.task(swim::run(swim_task, events)),
                scheduler.task(follow(shared.clone(), accepts_agents)),
                scheduler.task(maintenance::run(shared.clone())),
                scheduler.task(removed_servers::poll_removed_servers(shared.clone())),
            ]);
            if accepts_agents {
                let (replica, links) = (shared.replica.clone(), shared.links.clone());
                tasks.spawn(scheduler.task(addresses::publish(replica, links, listen, published)));
            }
            if shared.replica.schema().knows(ObserverGrant::KIND) {
                tasks.spawn(scheduler.task(contact::follow_status(shared.clone())));
            }
            tasks.spawn(accept(shared));
            tasks
        };
        Ok((net, start))
    }

    /// Returns a handle to the network.
    pub fn net(&self) -> Net {
        self.net.clone()
    }

    /// Closes all connections and stops the tasks.
    pub async fn stop(mut self) {
        let shared = &self.net.shared;
        shared.stop.cancel();
        shared.endpoint.close(CLOSE_STOPPING, b"this server is stopping");
        timeout(CLOSE_TIMEOUT, shared.endpoint.wait_idle()).await.ok();
        shared.release.cancel();
        self.tasks.shutdown().await;
        socket::close(&shared.endpoint);
    }
}

impl Net {
    /// Returns the number of servers that keep calling with a certificate of this cluster, and whose keys this
    /// server does not know. They have joined while it was away or after its backup, or were removed long ago.
    pub fn unknown_callers(&self) -> usize {
        self.shared.unknown_callers()
    }

    /// Returns the worst problem of this server, if it has one.
    pub(crate) fn status(&self) -> Status {
        self.shared.status()
    }

    /// Returns the links to peers, and the reachability of all members.
    pub fn links(&self) -> &PeerLinks {
        &self.shared.links
    }

    /// Returns the agents that this server can reach.
    pub fn agents(&self) -> &Agents {
        &self.shared.agents
    }

    /// Returns the possible addresses of all members, this server first. DNS delays this only briefly.
    ///
    /// `to` is the space whose programs can read the list. A confined one gets fewer addresses.
    #[doc(hidden)]
    pub async fn offer_addresses(&self, to: Option<Id<Space>>) -> Vec<ServerAddress> {
        self.shared.offer_addresses(to).await
    }

    /// Accepts one connection from the helper with this key.
    pub fn expect_helper(&self, key: KeyFingerprint) -> ExpectedHelper {
        ExpectedHelper::new(Arc::clone(&self.shared.key_registry), key)
    }

    /// Opens a stream to the application on another server, which receives it as an [`AppStream`].
    /// Without a link to that server, the stream passes through a third one.
    ///
    /// # Errors
    /// There is no route to the server, or the stream could not be opened.
    pub async fn open_app_stream(
        &self,
        server: ServerId,
    ) -> Result<(quinn::SendStream, quinn::RecvStream), OpenStreamError> {
        self.open_routed_app_stream(server).await.map(|stream| (stream.send, stream.receive))
    }

    /// Like [`Net::open_app_stream`], and also shows when the route of the stream is lost.
    ///
    /// # Errors
    /// There is no route to the server, or the stream could not be opened.
    pub async fn open_routed_app_stream(
        &self,
        server: ServerId,
    ) -> Result<RoutedStream, OpenStreamError> {
        app_streams::open(&self.shared.links, server).await
    }

    /// Returns the receiver of the streams that other servers open to the application; `None` if it
    /// was taken before.
    pub fn take_app_streams(&self) -> Option<tokio::sync::mpsc::Receiver<AppStream>> {
        self.shared.app_streams.take()
    }

    /// Returns the receiver of the streams that connected agents open; `None` if it was taken
    /// before.
    pub fn take_agent_streams(&self) -> Option<tokio::sync::mpsc::Receiver<AgentStream>> {
        self.shared.agents.take_streams()
    }

    /// Returns the keyring with which this server encrypts and decrypts secrets.
    pub fn keyring(&self) -> &Keyring {
        &self.shared.keyring
    }

    /// Applies a key rotation that [`Identity::rotate_key`] has started in this server's data
    /// directory: announces the new key, and presents it to each peer that has confirmed it.
    ///
    /// # Errors
    /// The data directory could not be read, or this server's document could not be written. In
    /// the second case, the server retries when a member or a link changes next.
    pub async fn rotate_key(&self, data_dir: &Path) -> Result<(), RotationError> {
        maintenance::apply_rotation(&self.shared, &Identity::load(data_dir)?).await
    }

    /// Finishes a key rotation, and returns the new key. The old key is removed from the data
    /// directory, and no longer accepted. With `force`, this does not require that every member has
    /// confirmed the new key.
    /// The members that lack it then reject this server, until they learn of the key from another member.
    ///
    /// # Errors
    /// No rotation is in progress, or a member has not confirmed the new key yet.
    pub async fn finish_rotation(
        &self,
        data_dir: &Path,
        force: bool,
    ) -> Result<KeyFingerprint, RotationError> {
        maintenance::finish(&self.shared, data_dir, force).await
    }

    /// Watches whether this server is a member, as far as it knows, and if not, why.
    pub fn cluster_status(&self) -> watch::Receiver<ClusterStatus> {
        self.shared.cluster_status.subscribe()
    }

    /// Sets a status that was learned elsewhere, for example by an earlier run of this server.
    pub fn restore_cluster_status(&self, status: ClusterStatus) {
        if status != ClusterStatus::Member {
            self.shared.record_removal(status);
        }
    }

    /// Watches the terms of all spaces, which members send to a [`ClusterStatus::Replaced`] server.
    pub fn terms(&self) -> watch::Receiver<Terms> {
        self.shared.terms.subscribe()
    }

    /// Watches a flag that becomes true once this server learns that it is no longer a member.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.shared.removed.subscribe()
    }

    /// Watches the peers that reject this run, because they are linked to another run of this
    /// server that responds. This means that the data directory was copied, and both copies run. An
    /// operator must stop one, so the application should show it. It is also logged once.
    pub fn refused_by(&self) -> watch::Receiver<BTreeSet<ServerId>> {
        self.shared.refused_by.subscribe()
    }

    /// Accepts the holder of an invitation at once. Otherwise, the server would accept the token
    /// only when it has processed the new document, a moment later.
    pub fn accept_invitation(&self, token: &JoinToken) {
        self.shared.key_registry.follow(&self.shared.replica, token.document());
    }

    /// Dials a peer whose document has not arrived yet, and keeps the link: the first peer after a
    /// join.
    pub fn introduce(&self, peer: &ServerAddress) {
        self.introduce_at(ServerId(peer.id), peer.address.to_string(), &peer.keys);
    }

    /// Like [`Net::introduce`], with an address that is resolved at each attempt: `HOST:PORT`.
    pub fn introduce_at(&self, peer: ServerId, address: String, keys: &[KeyFingerprint]) {
        self.shared.key_registry.introduce(&self.shared.replica, peer, keys);
        let (shared, stop) = (self.shared.clone(), self.shared.stop.clone());
        self.shared
            .scheduler
            .spawn(async move { keep_linked(&shared, peer, &address, &stop).await });
    }

    /// Links to the member at `HOST:PORT`, whatever address its document has, and returns its id.
    /// Over the link, the two servers learn each other's new addresses.
    ///
    /// # Errors
    /// No other member responds at the address, or it rejects this server.
    pub async fn connect(&self, address: &str) -> Result<ServerId, ConnectError> {
        dial::connect(&self.shared, address).await
    }

    /// Returns whether this server can be dialled at the address in its document; `None` if that could
    /// not be found out. Takes some seconds if it cannot.
    pub async fn check_own_address(&self) -> Option<bool> {
        locate::check_own_address(&self.shared).await
    }

    /// Returns whether this server reaches itself at an address. Takes some seconds if it does not.
    #[doc(hidden)]
    pub async fn reaches_itself_at(&self, address: SocketAddr) -> bool {
        locate::responds_at(&self.shared, self.shared.identity.server, &[address]).await
    }

    /// Waits until this server holds everything that a linked peer holds now. Unlike
    /// [`Replica::wait_until_equal`], it also succeeds while edits continue.
    ///
    /// # Errors
    /// That did not happen within `bound`, or the peer's own data is not complete.
    pub async fn catch_up(&self, peer: ServerId, bound: Duration) -> Result<(), CatchUpError> {
        timeout(bound, catch_up(&self.shared, peer)).await.unwrap_or(Err(CatchUpError::Interrupted))
    }
}

/// Starts a task for each caller.
///
/// A stray packet of an ended connection looks like a caller by chance. So that a seed replays a simulation,
/// the scheduler sees neither this loop nor such packets.
async fn accept(shared: Shared) {
    let handshakes = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
    while let Some(incoming) = shared.endpoint.accept().await {
        let Ok(permit) = Arc::clone(&handshakes).try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        let from = canonical(incoming.remote_address());
        let Ok(connecting) =
            incoming.accept().inspect_err(|error| note_failure(&shared, from, error))
        else {
            continue;
        };
        let (scheduler, shared) = (&shared.scheduler, shared.clone());
        // The task ends with its connection, which ends with the endpoint.
        scheduler.spawn(async move {
            let known = timeout(HANDSHAKE_TIMEOUT, identify(&shared, from, connecting)).await;
            drop(permit);
            if let Ok(Some((connection, protocol))) = known {
                serve(&shared, connection, &protocol).await;
            }
        });
    }
}

async fn identify(
    shared: &Shared,
    from: SocketAddr,
    connecting: Connecting,
) -> Option<(Accepted, Vec<u8>)> {
    let connection =
        connecting.await.inspect_err(|error| note_failure(shared, from, error)).ok()?;
    let connection = shared.key_registry.accept(connection)?;
    let data = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
    Some((connection, data.protocol?))
}

fn note_failure(shared: &Shared, from: SocketAddr, error: &ConnectionError) {
    tracing::info!(%from, %error, "connection rejected");
    shared.strangers.note_failure(error);
}

/// Serves a connection according to the role of its key.
async fn serve(shared: &Shared, connection: Accepted, protocol: &[u8]) {
    match connection.role() {
        Role::Peer(id) if protocol == peer::ALPN => accept_peer(shared, connection, id).await,
        Role::Agent { .. } | Role::EnrollingAgent(_) if shared.replica.is_rebuilding() => {
            connection.close(CLOSE_STOPPING, b"this server is rebuilding its database");
        }
        Role::Agent { space, generation } if protocol == agent::ALPN => {
            shared.agents.run(connection, space, generation).await;
        }
        Role::EnrollingAgent(space) if protocol == agent::ENROL_ALPN => {
            shared.enrolling.serve(&connection, space, connection.key()).await;
        }
        Role::Observer(grant) if protocol == observers::ALPN => {
            shared.inform_observers();
            shared.observers.serve(&connection, grant, connection.key()).await;
        }
        Role::Helper if protocol == agent::HELPER_ALPN => {
            // The key is valid only once. A connection closes when it is dropped.
            let (key, connection) = (connection.key(), connection.release());
            if let Some(sender) = shared.key_registry.take_helper(&key) {
                sender.send(connection).ok();
            }
        }
        // A new member asks again with its own key if the reply to its join was lost.
        Role::Invitee(id) | Role::Peer(id) if protocol == join::ALPN => {
            join::admit(shared, &connection, Right::Invitation(id)).await;
        }
        Role::Applicant(token) if protocol == join::ALPN => {
            join::admit(shared, &connection, Right::Reusable(token)).await;
        }
        _ => connection.close(CLOSE_REFUSED, b"this key is not accepted for this protocol"),
    }
}

/// Follows the documents and records that determine which keys are accepted: updates the registry,
/// and dials peers. It must not wait for the network, which would delay revocations.
async fn follow(shared: Shared, accepts_agents: bool) {
    let mut kinds = vec![Server::KIND, ObserverGrant::KIND, ReusableToken::KIND];
    if accepts_agents {
        kinds.extend([Space::KIND, enrol::KIND]);
    }
    let mut changes = shared.replica.watch(&kinds).ignoring(&Space::REMARKS).relaxed();
    let mut diallers: BTreeMap<ServerId, Dialler> = BTreeMap::new();
    shared.key_registry.follow_all(&shared.replica, accepts_agents);
    shared.swim.set_members(dial_peers(&shared, &mut diallers)).await;
    loop {
        let (Changed::Document(subject) | Changed::Record(subject)) = changes.next().await;
        shared.key_registry.follow(&shared.replica, subject);
        if subject.kind == Space::KIND {
            shared.agents.follow_presence(subject.uuid);
        }
        if subject.kind == Server::KIND {
            replaced::follow(&shared, ServerId(subject.uuid));
            shared.swim.set_members(dial_peers(&shared, &mut diallers)).await;
        }
    }
}
