//! `knot port-forward`: forwards ports of this machine to a space.
//!
//! Each TCP connection is a lasting stream, and continues through any server.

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
use super::lasting::{Lasting, Reconnect};
use super::ports::number_of;
use super::termination;
use super::websocket::{self, WebSocket};
use knot_api::routes;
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
    /// Local port and port in the space, or one number for both; local port 0 picks a free one. PORT can be SERVICE:PORT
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
#[derive(Clone, Debug, PartialEq, Eq)]
struct PortPair {
    local: u16,
    /// The service in which `remote` counts; `None` for the space.
    service: Option<String>,
    remote: u16,
}

fn parse_pair(text: &str) -> Result<PortPair, String> {
    let invalid =
        || "expected [LOCAL:][SERVICE:]PORT, such as 80, 8080:80 or 5433:db:5432".to_owned();
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = Vec::from_iter(text.split(':'));
    let (local, service, remote) = match *parts.as_slice() {
        [remote] => (remote, None, remote),
        [local, remote] if is_number(local) => (local, None, remote),
        [service, remote] => (remote, Some(service), remote),
        [local, service, remote] if !service.is_empty() => (local, Some(service), remote),
        _ => return Err(invalid()),
    };
    let local = if local.is_empty() { "0" } else { local };
    let pair = PortPair {
        local: local.parse().map_err(|_| invalid())?,
        service: service.map(str::to_owned),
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
    if options.udp && options.ports.iter().any(|pair| pair.service.is_some()) {
        return Err(Failure::usage("cannot forward UDP to a service: leave out --udp or SERVICE"));
    }
    let client = context.client()?;
    let lasting = Lasting::with_options(&client, options.reconnect)?;
    // Fails at once if there is no such space. From now on, use its id: the name can change.
    let space: ApiResponse<Space> = client.get(&routes::GET_SPACE.at([&options.space])).await?;
    client.discover_servers().await;
    let mut bound = Vec::new();
    for pair in options.ports {
        let at = SocketAddr::new(options.bind, pair.local);
        bound.push((bind(at, options.udp).await?, pair));
    }
    let (id, name) = (space.value.id.clone(), space.value.name.clone());
    ensure_running::ensure_running(context, &client, space.value, ensure_running::Entry::Program)
        .await?;
    let forwarder = Rc::new(Forwarder { lasting: lasting.clone(), space: id });
    let mut listeners = JoinSet::new();
    for ((listener, at), PortPair { service, remote: port, .. }) in bound {
        let protocol = if options.udp { "udp" } else { "tcp" };
        let mut result =
            json!({ "local": at.to_string(), "space": name, "port": port, "protocol": protocol });
        if let Some((service, fields)) = service.as_ref().zip(result.as_object_mut()) {
            fields.insert("service".to_owned(), json!(service));
        }
        context.output.show(&result, |_| {
            let protocol = if options.udp { "UDP" } else { "TCP" };
            let service = service.as_ref().map(|one| format!("{one} in ")).unwrap_or_default();
            format!("Forwarding {protocol} {at} to port {port} of {service}{name}\n")
        })?;
        match listener {
            Listener::Tcp(listener) => {
                listeners.spawn_local(serve(Rc::clone(&forwarder), listener, service, port))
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
    /// Connects to a TCP port of the space, or of a service.
    async fn connect(&self, service: Option<&str>, mut port: u16) -> Result<ByteStream, Failure> {
        if let Some(service) = service {
            // A restart can change the number.
            port = number_of(self.lasting.client(), &self.space, service, port).await?;
        }
        let open = Open::Connect(Target::Tcp { host: "localhost".to_owned(), port });
        let (entry, number) = (routes::LASTING_CONNECTION, port.to_string());
        let query = [("port", number.as_str())];
        ByteStream::lasting(&self.lasting, entry, &self.space, &query, open).await
    }

    /// Opens a WebSocket for the datagrams of a UDP port. It fails once its server is silent.
    async fn open_datagrams(&self, port: u16) -> Result<WebSocket, Failure> {
        let (target, port) = (routes::EXCHANGE_DATAGRAMS.at([&self.space]), port.to_string());
        websocket::open(self.lasting.client(), &target, &[("port", &port)], Liveness::Silent).await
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

async fn serve(
    forwarder: Rc<Forwarder>,
    listener: TcpListener,
    service: Option<String>,
    port: u16,
) {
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
        let (forwarder, service) = (Rc::clone(&forwarder), service.clone());
        connections.spawn_local(async move {
            let _slot = slot;
            let ended = forward_connection(&forwarder, connection, service.as_deref(), port).await;
            if let Err(reason) = ended {
                forwarder.report_error(port, &reason);
            }
        });
    }
}

/// Forwards one connection until it ends.
async fn forward_connection(
    forwarder: &Forwarder,
    connection: TcpStream,
    service: Option<&str>,
    port: u16,
) -> Result<(), String> {
    connection.set_nodelay(true).ok();
    let opened = forwarder.retry(|| forwarder.connect(service, port)).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_can_have_a_local_number_and_a_service() {
        for (text, local, service, remote) in [
            ("80", 80, None, 80),
            ("8080:80", 8080, None, 80),
            (":80", 0, None, 80),
            ("db:5432", 5432, Some("db"), 5432),
            ("5433:db:5432", 5433, Some("db"), 5432),
        ] {
            let service = service.map(str::to_owned);
            assert_eq!(parse_pair(text), Ok(PortPair { local, service, remote }));
        }
        for text in ["", "db", "db:", "db:0", "70000:80", "1::80", "db:1:80", "1:a:b:80"] {
            assert!(parse_pair(text).is_err(), "{text}");
        }
    }
}
