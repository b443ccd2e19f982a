//! The transport below a server's network: a UDP socket, or another carrier of datagrams.

use std::{
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use knot_protocol::net::packets;
use quinn::{
    AsyncTimer, AsyncUdpSocket, Endpoint, Runtime, TokioRuntime, UdpPoller,
    udp::{RecvMeta, Transmit},
};
use tokio_util::sync::CancellationToken;

use super::{error::Error, tls};

/// Source and destination of a server's datagrams.
#[derive(Debug)]
pub enum Socket {
    /// Bound UDP socket.
    Udp(UdpSocket),
    /// Any other carrier of datagrams, such as a tunnel or a simulated network.
    Other {
        /// The carrier.
        socket: Arc<dyn AsyncUdpSocket>,
        /// Seed for all random choices of the network, except secrets.
        seed: [u8; 32],
    },
}

impl From<UdpSocket> for Socket {
    fn from(socket: UdpSocket) -> Self {
        Self::Udp(socket)
    }
}

impl Socket {
    /// Returns the seed that spreads dial attempts in time.
    pub(crate) fn seed(&self) -> u64 {
        match self {
            Self::Udp(_) => rand::random(),
            Self::Other { seed: [a, b, c, d, e, f, g, h, ..], .. } => {
                u64::from_le_bytes([*a, *b, *c, *d, *e, *f, *g, *h])
            }
        }
    }

    /// Creates an endpoint on the socket. It accepts connections only if `config` is given.
    pub(super) fn endpoint(self, config: Option<quinn::ServerConfig>) -> Result<Endpoint, Error> {
        self.endpoint_until(config, CancellationToken::new())
    }

    /// Like [`Socket::endpoint`]. Once `release` is cancelled, only handles keep the socket open.
    pub(crate) fn endpoint_until(
        self,
        config: Option<quinn::ServerConfig>,
        release: CancellationToken,
    ) -> Result<Endpoint, Error> {
        let mut endpoint = tls::endpoint();
        let runtime = Arc::new(Cancellable(release));
        let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
        let (address, result) = match self {
            Self::Udp(socket) => {
                (socket.local_addr(), packets::udp_endpoint(endpoint, config, socket, runtime))
            }
            Self::Other { socket, seed } => {
                endpoint.rng_seed(Some(seed));
                (socket.local_addr(), packets::endpoint(endpoint, config, socket, runtime))
            }
        };
        result.map_err(|source| Error::Listen { address: address.unwrap_or(unknown), source })
    }
}

/// Takes its socket from an endpoint that has stopped, so that remaining handles do not keep the port.
pub(super) fn close(endpoint: &Endpoint) {
    let Ok(address) = endpoint.local_addr() else { return };
    // quinn keeps the previous socket too.
    for _ in 0..2 {
        endpoint.rebind_abstract(Arc::new(Closed(address))).ok();
    }
}

/// The address of a socket that was closed.
#[derive(Clone, Copy, Debug)]
struct Closed(SocketAddr);

impl AsyncUdpSocket for Closed {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(*self)
    }

    fn try_send(&self, _: &Transmit<'_>) -> io::Result<()> {
        Err(io::ErrorKind::NotConnected.into())
    }

    fn poll_recv(
        &self,
        _: &mut Context<'_>,
        _: &mut [IoSliceMut<'_>],
        _: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }
}

impl UdpPoller for Closed {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Runs quinn's tasks until a token is cancelled.
///
/// If the first packet of a connection closes it, as after a dial that was given up, quinn keeps the
/// connection until its idle timeout. That would keep the socket of a stopped server open.
#[derive(Debug)]
struct Cancellable(CancellationToken);

impl Runtime for Cancellable {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // A token of its own, so that the tasks share no lock.
        tokio::spawn(self.0.child_token().run_until_cancelled_owned(task));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
