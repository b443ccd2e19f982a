//! One link: the agent's connection to one server, from dialling to its end.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    net::{SocketAddr, UdpSocket},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use knot_protocol::{
    agent::{
        ALPN, DEFAULT_LINKS, HELPER_ALPN, Hello, MonitorConfig, Report, ServerAddress, Welcome,
    },
    net::{
        KeyFingerprint, KeyPair, dial_socket, keys,
        liveness::{self, CONNECT_TIMEOUT},
        packets,
        tls::{self, Accept, KeyStatus, client_config},
    },
    wire::{self, MAX_AGENT_FRAME, read_known_frame, write_frame},
};
use quinn::{ClientConfig, ConnectionError, Endpoint, RecvStream, SendStream, TokioRuntime};
use rustix::{
    net::{SocketType, sockopt::socket_type},
    process::{DumpableBehavior, set_dumpable_behavior},
    stdio::{dup2_stdin, stdin},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    addresses,
    server_links::{Connected, Peer, ServerLinks},
    sessions::Sessions,
};

/// How long a server may take to welcome the agent, counted from dialling.
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);

/// How long only the first address of a server is tried, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long only its listed addresses are tried.
const LOOKUP_DELAY: Duration = Duration::from_millis(500);

/// Server name in the TLS handshake. It is not checked: keys are verified, not names.
const SERVER_NAME: &str = "knot";

/// A link ended, or could not be established.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The agent's certificate could not be created.
    #[error(transparent)]
    Key(#[from] keys::Error),
    /// TLS could not be configured.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The address cannot be dialled from this space.
    #[error("cannot dial the server: {0}")]
    Dial(#[from] quinn::ConnectError),
    /// The connection was refused or lost.
    #[error("connection closed: {0}")]
    Connection(#[from] ConnectionError),
    /// The control stream, which is the first one, failed.
    #[error("control stream failed: {0}")]
    Stream(#[from] wire::Error),
    /// The server closed the control stream.
    #[error("the server closed the control stream")]
    Closed,
    /// The server did not respond in time.
    #[error("no response from the server within {} s", WELCOME_TIMEOUT.as_secs())]
    TimedOut,
    /// This address has never replied, or no longer does.
    #[error(
        "no reply over UDP from port {} of {}: check that the server runs, and that UDP from this \
         space reaches it",
        .0.port(), .0.ip().to_canonical()
    )]
    NoReply(SocketAddr),
    /// The server is at none of several addresses. The text names each, and what was seen there.
    #[error("the server's key did not answer within {} s; tried {}", CONNECT_TIMEOUT.as_secs(), .0)]
    Unreached(String),
}

/// An event on a link, for the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The server with this id has welcomed the agent, and presented this key.
    Linked(Uuid, KeyFingerprint),
    /// The number of servers that the agent must connect to.
    LinkCount(usize),
    /// The server with this id is draining.
    Draining(Uuid),
    /// The server with this id has sent its list of servers.
    Listed(Uuid, Vec<ServerAddress>),
}

/// The settings and handles that all links of an agent share.
#[derive(Debug)]
pub struct Dialler {
    /// The agent's key.
    pub key: KeyPair,
    /// The first frame that the agent sends to a server.
    pub hello: Hello,
    /// The socket to dial from.
    pub endpoint: Endpoint,
    /// Serves the streams that servers open.
    pub sessions: Sessions,
    /// Receives the events of all links.
    pub events: mpsc::Sender<Event>,
    /// The agent's reports, which each link sends to its server.
    pub reports: watch::Receiver<Report>,
    /// The open links, for connections to other spaces.
    pub server_links: ServerLinks,
    /// Receives the monitoring settings that servers send.
    pub config_updates: watch::Sender<MonitorConfig>,
}

/// Connects to a server that presents one of its listed keys, at any of its addresses.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    key: &KeyPair,
    server: &ServerAddress,
    protocol: &[u8],
) -> Result<Connected, Error> {
    let config = config_for(key, server, protocol)?;
    if protocol != HELPER_ALPN || server.candidates.is_empty() {
        return race(endpoint, &config, server).await;
    }
    // A helper's key works once, and the server might take a connection that has lost the race. So the race uses a
    // protocol for which the server does not spend the key.
    let scout = race(endpoint, &config_for(key, server, ALPN)?, server).await?;
    let address = scout.0.remote_address();
    let connected = timeout(CONNECT_TIMEOUT, connect_at(endpoint.clone(), config, address)).await;
    connected.unwrap_or(Err(Error::NoReply(address)))
}

fn config_for(
    key: &KeyPair,
    server: &ServerAddress,
    protocol: &[u8],
) -> Result<ClientConfig, Error> {
    let chain = vec![key.self_signed(SERVER_NAME)?];
    let listed = server.keys.clone();
    // A wrong address may be that of another cluster's server. The alert for an unknown key would tell that server
    // that its own members reject it.
    let verifier = move |key: &KeyFingerprint| {
        if listed.contains(key) { KeyStatus::Accepted } else { KeyStatus::Superseded }
    };
    let config = client_config(key, chain, Accept::Known(Arc::new(verifier)), protocol)?;
    Ok(if protocol == ALPN { packets::dialling_quietly(config) } else { packets::dialling(config) })
}

/// Returns the first connection to any address of a server. A failure at one of them only ends the head starts.
async fn race(
    endpoint: &Endpoint,
    config: &ClientConfig,
    server: &ServerAddress,
) -> Result<Connected, Error> {
    let failed = CancellationToken::new();
    let mut sources = further_addresses(server, &failed);
    let (mut attempts, mut seen, mut found) =
        (JoinSet::new(), BTreeMap::new(), vec![server.address]);
    let mut late = pin!(sleep(CONNECT_TIMEOUT));
    loop {
        for address in found.drain(..) {
            seen.entry(address).or_insert_with(|| {
                let attempt = connect_at(endpoint.clone(), config.clone(), address);
                attempts.spawn(async move { (address, attempt.await) });
                Error::NoReply(address)
            });
        }
        if attempts.is_empty() && sources.is_empty() {
            break;
        }
        tokio::select! {
            biased;
            Some(Ok((address, ended))) = attempts.join_next() => match ended {
                Ok(connection) => return Ok(connection),
                Err(error) => {
                    seen.insert(address, error);
                    failed.cancel();
                }
            },
            Some(Ok(more)) = sources.join_next() => found = more,
            () = &mut late => break,
        }
    }
    Err(failure(server.address, seen))
}

/// Returns tasks that each find addresses of a server, after a delay or once an attempt has failed.
fn further_addresses(
    server: &ServerAddress,
    failed: &CancellationToken,
) -> JoinSet<Vec<SocketAddr>> {
    let [listed, file, name] = [HEAD_START, LOOKUP_DELAY, LOOKUP_DELAY].map(|delay| {
        let (failed, server) = (failed.clone(), server.clone());
        async move {
            timeout(delay, failed.cancelled()).await.ok();
            server
        }
    });
    let mut sources = JoinSet::new();
    sources.spawn(async move { listed.await.candidates });
    sources.spawn(async move { Vec::from_iter(addresses::from_home(&file.await).await) });
    sources.spawn(async move { addresses::by_name(&name.await).await });
    sources
}

/// Sums up what was seen at each address. A refusal at the first one says most: the server may be busy.
fn failure(first: SocketAddr, mut seen: BTreeMap<SocketAddr, Error>) -> Error {
    let tried = Vec::from_iter(seen.iter().map(|(address, error)| match error {
        Error::NoReply(_) => format!("{address} (no reply over UDP)"),
        error => format!("{address} ({error})"),
    }));
    match seen.remove(&first) {
        Some(error @ Error::Connection(ConnectionError::ConnectionClosed(_))) => error,
        Some(error) if seen.is_empty() => error,
        _ => Error::Unreached(tried.join(", ")),
    }
}

async fn connect_at(
    endpoint: Endpoint,
    config: ClientConfig,
    address: SocketAddr,
) -> Result<Connected, Error> {
    Ok(Connected(endpoint.connect_with(config, address, SERVER_NAME)?.await?))
}

/// Returns the endpoint to dial from. Must be called before the agent starts any other process.
///
/// # Errors
/// Fails if no UDP socket can be used.
pub fn endpoint() -> io::Result<Endpoint> {
    let socket = match inherited_socket()? {
        Some(socket) => socket,
        None => dial_socket()?,
    };
    packets::udp_endpoint(tls::endpoint(), None, socket, Arc::new(TokioRuntime))
}

/// Takes the UDP socket at stdin, if there is one.
///
/// An isolated space on a server's own machine has a network that leads to no server. So the server
/// gives the agent a socket of the machine's network. Other processes of the space must never get
/// it, because it also reaches services that listen on the machine's loopback interface.
fn inherited_socket() -> io::Result<Option<UdpSocket>> {
    // An error means that stdin is not a socket.
    if socket_type(stdin()) != Ok(SocketType::DGRAM) {
        return Ok(None);
    }
    // From now on, processes of the same user cannot trace this one, or copy its descriptors.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    let socket = stdin().try_clone_to_owned()?;
    dup2_stdin(File::open("/dev/null")?)?;
    Ok(Some(socket.into()))
}

impl Dialler {
    /// Dials `server` and serves it until the link ends, or until `close` is cancelled.
    ///
    /// # Errors
    /// Fails if the link cannot be established, or ends before `close` is cancelled.
    pub async fn link(
        &self,
        server: &ServerAddress,
        close: &CancellationToken,
    ) -> Result<(), Error> {
        tokio::select! {
            ended = self.dial_and_serve(server) => ended,
            () = close.cancelled() => Ok(()),
        }
    }

    async fn dial_and_serve(&self, server: &ServerAddress) -> Result<(), Error> {
        let handshake = timeout(WELCOME_TIMEOUT, self.handshake(server));
        let (connection, mut send, mut receive, peer, leaving) =
            handshake.await.map_err(|_| Error::TimedOut)??;
        tracing::debug!(server = %server.id, address = %server.address, zone = server.zone, "linked");
        self.notify(Event::Linked(server.id, peer.key)).await;
        if leaving {
            self.notify(Event::Draining(server.id)).await;
        }
        let guard = self.server_links.add(server.id, connection.0.clone());
        let welcomes = async {
            while let Some(welcome) =
                read_known_frame::<_, Welcome>(&mut receive, MAX_AGENT_FRAME).await?
            {
                self.server_links.close_outdated(server.id, &welcome);
                self.apply_config(welcome.monitor).await;
                self.notify(Event::Listed(server.id, welcome.servers)).await;
                if welcome.draining {
                    self.notify(Event::Draining(server.id)).await;
                }
            }
            Err(Error::Closed)
        };
        let mut reports = self.reports.clone();
        reports.mark_changed();
        let reports = async {
            while reports.changed().await.is_ok() {
                let report = reports.borrow_and_update().clone();
                write_frame(&mut send, &report, MAX_AGENT_FRAME).await?;
            }
            Err(Error::Closed)
        };
        let ended = tokio::select! {
            ended = welcomes => ended,
            closed = guard.link.serve(&self.sessions, false) => Err(closed.into()),
            ended = reports => ended,
            () = liveness::silence(&connection.0) => {
                Err(Error::NoReply(connection.0.remote_address()))
            }
        };
        // Dropped only now, because dropping the stream finishes it.
        drop(send);
        if let Some(reason) = connection.0.close_reason() {
            return Err(reason.into());
        }
        self.server_links.retire(peer, connection, guard.link.clone(), self.sessions.clone());
        ended
    }

    /// Connects, and waits for the server's welcome. Until then, the server may not have verified
    /// the agent's key.
    async fn handshake(
        &self,
        server: &ServerAddress,
    ) -> Result<(Connected, SendStream, RecvStream, Peer, bool), Error> {
        let connection = connect(&self.endpoint, &self.key, server, ALPN).await?;
        let (mut send, mut receive) = connection.0.open_bi().await?;
        write_frame(&mut send, &self.hello, MAX_AGENT_FRAME).await?;
        let welcome = read_known_frame::<_, Welcome>(&mut receive, MAX_AGENT_FRAME).await;
        // The close reason explains a rejection better than the stream's error.
        let welcome = match (welcome, connection.0.close_reason()) {
            (Ok(Some(welcome)), _) => welcome,
            (_, Some(reason)) => return Err(reason.into()),
            (Ok(None), None) => return Err(Error::Closed),
            (Err(error), None) => return Err(error.into()),
        };
        let key = tls::key_of(&connection.0).ok_or(Error::Closed)?;
        let peer = Peer { id: server.id, key, process: welcome.process };
        self.server_links.close_outdated(server.id, &welcome);
        self.apply_config(welcome.monitor).await;
        self.notify(Event::Listed(server.id, welcome.servers)).await;
        Ok((connection, send, receive, peer, welcome.draining))
    }

    async fn apply_config(&self, new: MonitorConfig) {
        let count = new.agent_links.and_then(|count| usize::try_from(count).ok());
        self.notify(Event::LinkCount(count.unwrap_or(DEFAULT_LINKS))).await;
        self.config_updates.send_if_modified(|config| {
            let changed = *config != new;
            *config = new;
            changed
        });
    }

    async fn notify(&self, event: Event) {
        // The channel is closed only while the agent stops.
        let _ = self.events.send(event).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u8) -> KeyPair {
        KeyPair::from_seed(&[n; 32]).unwrap()
    }

    /// Starts a server. The receiver gets the protocol of each connection that it accepts.
    fn start(key: &KeyPair) -> (SocketAddr, mpsc::Receiver<Vec<u8>>) {
        let chain = vec![key.self_signed(SERVER_NAME).unwrap()];
        let verifier = Arc::new(|_: &KeyFingerprint| KeyStatus::Accepted);
        let config = tls::server_config(key, chain, verifier, &[ALPN, HELPER_ALPN]).unwrap();
        let endpoint = Endpoint::server(config, ([127, 0, 0, 1], 0).into()).unwrap();
        let (address, (sender, accepted)) = (endpoint.local_addr().unwrap(), mpsc::channel(8));
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Some(incoming) = endpoint.accept().await {
                let Ok(connection) = incoming.await else { continue };
                let data = connection.handshake_data().unwrap();
                let data = data.downcast::<quinn::crypto::rustls::HandshakeData>().unwrap();
                sender.try_send(data.protocol.unwrap()).ok();
                open.push(connection);
            }
        });
        (address, accepted)
    }

    #[tokio::test]
    async fn a_dead_address_or_another_server_does_not_end_the_dialling() {
        let ((right, mut accepted), (other, mut strayed)) = (start(&key(1)), start(&key(2)));
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let dead = silent.local_addr().unwrap();
        let endpoint = Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
        for (address, second, protocol) in [(dead, other, ALPN), (other, dead, HELPER_ALPN)] {
            let server = ServerAddress {
                id: Uuid::nil(),
                zone: String::new(),
                address,
                keys: vec![key(1).public()],
                host_name: None,
                candidates: vec![second, right],
            };
            let connection = connect(&endpoint, &key(3), &server, protocol).await.unwrap();
            assert_eq!(connection.0.remote_address(), right);
            while accepted.recv().await.unwrap() != protocol {}
        }
        assert!(strayed.try_recv().is_err());
    }

    #[test]
    fn a_failure_names_each_address_that_was_tried() {
        let [a, b] = [1, 2].map(|port: u16| SocketAddr::from(([127, 0, 0, 1], port)));
        assert!(matches!(failure(a, [(a, Error::NoReply(a))].into()), Error::NoReply(_)));
        let both = failure(a, [(a, Error::NoReply(a)), (b, Error::Closed)].into()).to_string();
        assert!(
            both.contains("127.0.0.1:1 (no reply over UDP), 127.0.0.1:2 (the server"),
            "{both}"
        );
    }
}
