//! `knot port-forward`: forwards ports of this machine to a space.
//!
//! Each TCP connection is a lasting stream, and continues through any server. With an older server,
//! it has a WebSocket of its own, and ends with that server.

mod datagrams;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use knot_protocol::agent::{Open, Target};
use knot_protocol::backoff::{Backoff, Failures};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::byte_stream::ByteStream;
use super::client::{ApiResponse, Liveness, cause};
use super::context::Context;
use super::ensure_running;
use super::failure::{Exit, Failure};
use super::lasting::{Lasting, Reconnect, is_older_server};
use super::termination;
use super::websocket::{self, WebSocket};
use knot_api::routes::{self, Entry};
use knot_api::{Observed, Space};

/// Size of the buffer for each direction of a connection, in bytes.
const BUFFER_LEN: usize = 64 * 1024;

/// Time after which a new connection fails if no server can be reached.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The delays between attempts to connect.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

/// How often to check whether the space still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of concurrent connections; further ones wait to be accepted.
const MAX_CONNECTIONS: usize = 512;

#[derive(Debug, Args)]
pub(crate) struct PortForward {
    /// Name or id of the space
    space: String,
    /// Local port and port in the space, or one number for both; local port 0 picks a free one
    #[arg(required = true, value_name = "LOCAL:PORT", value_parser = parse_pair)]
    ports: Vec<PortPair>,
    /// Forward UDP instead of TCP
    #[arg(long)]
    udp: bool,
    /// Local address to listen on
    #[arg(long, value_name = "ADDRESS", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    bind: IpAddr,
    #[command(flatten)]
    reconnect: Reconnect,
}

/// A local port and the port in the space that it is forwarded to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PortPair {
    local: u16,
    remote: u16,
}

fn parse_pair(text: &str) -> Result<PortPair, String> {
    let invalid = || "expected LOCAL:PORT or PORT, such as 8080:80 or 80".to_owned();
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { "0" } else { local };
    let pair = PortPair {
        local: local.parse().map_err(|_| invalid())?,
        remote: remote.parse().map_err(|_| invalid())?,
    };
    if pair.remote == 0 { Err(invalid()) } else { Ok(pair) }
}

/// State that all connections share.
struct Forwarder {
    lasting: Lasting,
    space: String,
}

/// A local socket.
enum Listener {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

/// Forwards ports until the program is ended, or the space is deleted.
pub(crate) async fn run(context: &Context, options: PortForward) -> Result<(), Failure> {
    let client = context.client()?;
    let lasting = Lasting::with_options(&client, options.reconnect)?;
    // Fails at once if there is no such space. From now on, use its id: the name can change.
    let space: ApiResponse<Space> = client.get(&routes::GET_SPACE.at([&options.space])).await?;
    client.discover_servers().await;
    let mut bound = Vec::new();
    for pair in options.ports {
        let at = SocketAddr::new(options.bind, pair.local);
        bound.push((bind(at, options.udp).await?, pair.remote));
    }
    let (id, name) = (space.value.id.clone(), space.value.name.clone());
    ensure_running::ensure_running(context, &client, space.value, ensure_running::Entry::Program)
        .await?;
    let forwarder = Rc::new(Forwarder { lasting: lasting.clone(), space: id });
    let mut listeners = JoinSet::new();
    for ((listener, at), port) in bound {
        let protocol = if options.udp { "udp" } else { "tcp" };
        let result =
            json!({ "local": at.to_string(), "space": name, "port": port, "protocol": protocol });
        context.output.show(&result, |_| {
            let protocol = if options.udp { "UDP" } else { "TCP" };
            format!("Forwarding {protocol} {at} to port {port} of {name}\n")
        })?;
        match listener {
            Listener::Tcp(listener) => {
                listeners.spawn_local(serve(Rc::clone(&forwarder), listener, port))
            }
            Listener::Udp(socket) => {
                listeners.spawn_local(datagrams::serve(Rc::clone(&forwarder), socket, port))
            }
        };
    }
    let work = async move {
        // Dropping them ends all connections.
        let _listeners = listeners;
        Err(forwarder.until_gone(&name).await)
    };
    lasting.supervise(termination::SIGNALS, Box::pin(work)).await
}

async fn bind(at: SocketAddr, udp: bool) -> Result<(Listener, SocketAddr), Failure> {
    listen(at, udp).await.map_err(|error| {
        let reason = cause(&error);
        Failure::local(format!(
            "cannot listen on {at}: {reason}; choose another local port with LOCAL:PORT"
        ))
    })
}

/// Listens on an address. Returns it, too: with port 0, the system picks the port.
async fn listen(at: SocketAddr, udp: bool) -> io::Result<(Listener, SocketAddr)> {
    if udp {
        let socket = UdpSocket::bind(at).await?;
        let at = socket.local_addr()?;
        return Ok((Listener::Udp(socket), at));
    }
    let listener = TcpListener::bind(at).await?;
    let at = listener.local_addr()?;
    Ok((Listener::Tcp(listener), at))
}

impl Forwarder {
    /// Connects to a TCP port.
    async fn connect(&self, port: u16) -> Result<ByteStream, Failure> {
        let open = Open::Connect(Target::Tcp { host: "localhost".to_owned(), port });
        let (entry, number) = (routes::LASTING_CONNECTION, port.to_string());
        let query = [("port", number.as_str())];
        match ByteStream::lasting(&self.lasting, entry, &self.space, &query, open).await {
            Err(failure) if is_older_server(&failure) => {
                // The connection cannot continue through another server, so it waits for its own one.
                let socket = self.open(routes::CONNECT_TO_PORT, port, Liveness::Gone).await;
                socket.map(ByteStream::plain)
            }
            opened => opened,
        }
    }

    /// Opens a WebSocket to a port. It fails once its server is in the state `limit`.
    async fn open(
        &self,
        entry: Entry<1>,
        port: u16,
        limit: Liveness,
    ) -> Result<WebSocket, Failure> {
        let (target, port) = (entry.at([&self.space]), port.to_string());
        websocket::open(self.lasting.client(), &target, &[("port", &port)], limit).await
    }

    /// Calls `open`. Retries for a limited time if no server can be reached.
    async fn retry<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        open: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let (client, started, mut backoff) = (self.lasting.client(), Instant::now(), BACKOFF);
        loop {
            let failure = match Box::pin(open()).await {
                Ok(opened) => {
                    if client.take_failover() {
                        client.discover_servers_later();
                    }
                    return Ok(opened);
                }
                Err(failure) => failure,
            };
            let is_transient = failure.is_transient() && !failure.has_code("not_listening");
            let delay = backoff.next_delay();
            if !is_transient || started.elapsed() + delay > CONNECT_TIMEOUT {
                return Err(failure);
            }
            sleep(delay).await;
        }
    }

    /// Waits until the space is deleted, or the user has lost access to it. A stopped space may start again.
    async fn until_gone(&self, name: &str) -> Failure {
        let client = self.lasting.client();
        loop {
            sleep(CHECK_INTERVAL).await;
            let is_gone = match client.get::<Space>(&routes::GET_SPACE.at([&self.space])).await {
                Ok(space) => matches!(space.value.observed, Observed::Deleting | Observed::Gone),
                Err(_) if client.was_behind() => false,
                Err(failure) if failure.exit() == Exit::NotAllowed => return failure,
                Err(failure) => failure.has_code("not_found"),
            };
            if is_gone {
                return Failure::operation(format!(
                    "{name} was deleted, or is no longer shared with you"
                ));
            }
        }
    }

    /// Prints the error of one connection. The others continue.
    fn report_error(&self, port: u16, reason: &str) {
        eprintln!("knot: connection to port {port} failed: {}", super::text::clean(reason));
    }
}

async fn serve(forwarder: Rc<Forwarder>, listener: TcpListener, port: u16) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let (mut connections, mut failures) = (JoinSet::new(), Failures::default());
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let connection = match listener.accept().await {
            Ok((connection, _)) => connection,
            Err(error) => {
                let reason = format!("cannot accept it: {}", cause(&error));
                failures.pause(|| forwarder.report_error(port, &reason)).await;
                continue;
            }
        };
        let forwarder = Rc::clone(&forwarder);
        connections.spawn_local(async move {
            let _slot = slot;
            if let Err(reason) = forward_connection(&forwarder, connection, port).await {
                forwarder.report_error(port, &reason);
            }
        });
    }
}

/// Forwards one connection until it ends.
async fn forward_connection(
    forwarder: &Forwarder,
    connection: TcpStream,
    port: u16,
) -> Result<(), String> {
    connection.set_nodelay(true).ok();
    let opened = forwarder.retry(|| forwarder.connect(port)).await;
    let ByteStream { reader, writer, carrier } = opened.map_err(|failure| failure.to_string())?;
    let (from_local, to_local) = connection.into_split();
    let (is_sent, ()) = tokio::try_join!(upload(from_local, writer), download(reader, to_local))?;
    carrier.reason().filter(|_| !is_sent).map_or(Ok(()), Err)
}

/// Returns whether the stream has accepted all bytes. If it has not, the download may still receive the reason.
async fn upload(mut from: OwnedReadHalf, mut to: impl AsyncWrite + Unpin) -> Result<bool, String> {
    let mut buffer = vec![0; BUFFER_LEN];
    loop {
        let count = from.read(&mut buffer).await.map_err(|error| cause(&error))?;
        if count == 0 {
            return Ok(to.shutdown().await.is_ok());
        }
        let read = buffer.get(..count).unwrap_or_default();
        if to.write_all(read).await.is_err() || to.flush().await.is_err() {
            return Ok(false);
        }
    }
}

async fn download(from: impl AsyncRead + Unpin, mut to: OwnedWriteHalf) -> Result<(), String> {
    let mut from = tokio::io::BufReader::with_capacity(BUFFER_LEN, from);
    tokio::io::copy_buf(&mut from, &mut to).await.map_err(|error| cause(&error))?;
    to.shutdown().await.ok();
    Ok(())
}
