//! Connections from a server to a port or a Unix socket, in the space or reachable from it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::{Duration, Instant},
};

use bytes::BytesMut;
use knot_protocol::{
    agent::{Answer, Refusal, Target},
    net::liveness::PATIENCE,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    time::{sleep, timeout},
};
use tokio_util::{io::InspectReader, sync::CancellationToken};

use super::{Disconnected, Refused, Shared, answer};
use crate::{
    activity::Traffic,
    dns,
    listeners::Listeners,
    neighbours,
    stream::{Receiver, Sender},
};

/// How long a connection may take to be established.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long input is discarded after a program has closed its connection, while its last output is
/// on the way.
const LINGER_TIME: Duration = PATIENCE;
/// Maximum number of bytes that one read accepts.
const READ_SIZE: usize = 64 << 10;

/// The two halves of a connection.
pub(super) struct Connection {
    pub(super) reader: Box<dyn AsyncRead + Send + Unpin>,
    pub(super) writer: Box<dyn AsyncWrite + Send + Unpin>,
}

impl From<TcpStream> for Connection {
    fn from(stream: TcpStream) -> Self {
        // Keystrokes should leave at once. If the option cannot be set, they are only slower.
        let _ = stream.set_nodelay(true);
        let (reader, writer) = stream.into_split();
        Self { reader: Box::new(reader), writer: Box::new(writer) }
    }
}

impl From<UnixStream> for Connection {
    fn from(stream: UnixStream) -> Self {
        let (reader, writer) = stream.into_split();
        Self { reader: Box::new(reader), writer: Box::new(writer) }
    }
}

/// Connects to `target`. `listeners` is set if that is a port of the space itself.
async fn connect(target: &Target, listeners: Option<&Listeners>) -> Result<Connection, Refused> {
    let connecting = async {
        match target {
            Target::Tcp { host, port } => {
                let mut connection = Connection::from(tcp(host, *port, listeners).await?);
                if let Some(listeners) = listeners {
                    connection.reader =
                        Box::new(InspectReader::new(connection.reader, listeners.observer(*port)));
                }
                Ok(connection)
            }
            Target::Unix(path) => {
                let stream = UnixStream::connect(path).await;
                stream.map(Connection::from).map_err(|error| refused(path, &error))
            }
        }
    };
    timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or_else(|_| {
        let why = format!("no connection within {} s", CONNECT_TIMEOUT.as_secs());
        Err(Refused { refusal: Refusal::NotFound, why })
    })
}

fn is_localhost(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || matches!(host, "" | "127.0.0.1" | "::1" | "[::1]")
}

async fn tcp(host: &str, port: u16, listeners: Option<&Listeners>) -> Result<TcpStream, Refused> {
    let mut first_error = None;
    for address in addresses(host).await? {
        match TcpStream::connect((address, port)).await {
            Ok(stream) => return Ok(stream),
            // Report the error of the first address, which users are most likely to know.
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    if let Some(listeners) = listeners
        && let Some(address) = listeners.other_address(port).await
        && let Ok(stream) = TcpStream::connect(address).await
    {
        return Ok(stream);
    }
    if let Some(services) = neighbours::OF_SPACE.get() {
        // The name of a service must never lead to another one, so this does not go by the address.
        let found = match is_localhost(host) {
            true => services.connect(port).await,
            false => services.connect_by_name(host, port).await,
        };
        if let Some(stream) = found {
            return Ok(stream);
        }
    }
    let error = first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into());
    let mut failure = refused(&format!("{host}:{port}"), &error);
    if let Some(services) = neighbours::OF_SPACE.get().filter(|_| is_localhost(host)) {
        failure.why += &services.advice(port).await;
    }
    Err(failure)
}

/// Resolves a host. `localhost` is always the loopback interface, whatever the image says.
pub(super) async fn addresses(host: &str) -> Result<Vec<IpAddr>, Refused> {
    if host.is_empty() || host.eq_ignore_ascii_case("localhost") {
        return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(address) = bare.parse() {
        return Ok(vec![address]);
    }
    dns::resolve(host).await.map_err(|why| Refused { refusal: Refusal::NotFound, why })
}

fn refused(target: &str, error: &io::Error) -> Refused {
    let refusal = match error.kind() {
        io::ErrorKind::ConnectionRefused => Refusal::NotListening,
        io::ErrorKind::NotFound
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::NetworkUnreachable
        | io::ErrorKind::TimedOut => Refusal::NotFound,
        _ => Refusal::Failed,
    };
    let why = match refusal {
        Refusal::NotListening => format!("nothing listens on {target}"),
        _ => format!("cannot connect to {target}: {error}"),
    };
    Refused { refusal, why }
}

impl Shared {
    /// Connects to `target`. `localhost` stands for all addresses of the space and its services.
    pub(super) async fn connect(&self, target: &Target) -> Result<Connection, Refused> {
        let is_own = matches!(target, Target::Tcp { host, .. } if is_localhost(host));
        let sources = self.sources.get().filter(|_| is_own);
        connect(target, sources.map(|sources| &sources.listeners)).await
    }

    /// Copies a connection's bytes in both directions until both halves have ended, or one has
    /// failed. A program's last bytes still arrive after it has closed the connection, even if it did
    /// not read all its input.
    pub(super) async fn proxy(
        &self,
        connection: Connection,
        mut send: Sender,
        receive: Receiver,
    ) -> Result<(), Disconnected> {
        answer(&mut send, &Answer::Ready).await?;
        let activity = self.activity.through(send.lasting());
        activity.touch();
        self.carry(connection, send, receive, || activity.touch()).await
    }

    /// Like [`Shared::proxy`], after the answer. Calls `on_use` for all traffic except heartbeats.
    pub(super) async fn carry(
        &self,
        connection: Connection,
        send: Sender,
        mut receive: Receiver,
        on_use: impl Fn(),
    ) -> Result<(), Disconnected> {
        let is_refused = send.stopped();
        let closed = CancellationToken::new();
        // Errors of the stream to the server do not come from the system.
        let unless_closed = |copied: io::Result<()>| match copied {
            Err(error) if error.raw_os_error().is_some() => {
                closed.cancel();
                Ok(())
            }
            other => other,
        };
        let forth = async {
            unless_closed(pump(&mut receive, connection.writer, &on_use).await)?;
            // If the stream refused more input, the server would give up before it reads the output.
            tokio::io::copy(&mut receive, &mut tokio::io::sink()).await
        };
        let back = async { unless_closed(pump(connection.reader, send, &on_use).await) };
        let lingered = async {
            closed.cancelled().await;
            sleep(LINGER_TIME).await;
        };
        tokio::select! {
            ended = async { tokio::try_join!(forth, back) } => { ended?; }
            () = lingered => return Err(Disconnected),
            true = is_refused => return Err(Disconnected),
            () = self.shutdown.cancelled() => return Err(Disconnected),
        }
        Ok(())
    }
}

/// Copies bytes until the source ends, then ends the destination. Calls `on_use` for each chunk that is
/// more than a heartbeat.
pub(crate) async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    on_use: impl Fn(),
) -> io::Result<()> {
    let (mut buffer, mut traffic) = (BytesMut::new(), Traffic::default());
    loop {
        buffer.reserve(READ_SIZE);
        if (&mut from).take(READ_SIZE as u64).read_buf(&mut buffer).await? == 0 {
            return to.shutdown().await;
        }
        if traffic.is_use(buffer.len(), Instant::now()) {
            on_use();
        }
        to.write_all_buf(&mut buffer).await?;
    }
}
