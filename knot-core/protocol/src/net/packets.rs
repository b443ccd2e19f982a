//! Endpoints for long packets. Most of the cost of a transfer is per packet.
//!
//! quinn passes ten packets to the system at a time, which silently drops a batch of more than 64 KiB.
//! So the configurations of [`tls`] limit packets to a tenth of that. The endpoints of this module
//! split such batches, and their connections may use longer packets.

use std::{
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use quinn::{
    AsyncUdpSocket, ClientConfig, Endpoint, EndpointConfig, Runtime, ServerConfig, TransportConfig,
    UdpPoller,
    udp::{RecvMeta, Transmit},
};
use socket2::SockRef;

use super::{
    liveness::QUIET_KEEP_ALIVE,
    tls::{self, MAX_CLIENT_STREAMS, MAX_SERVER_STREAMS},
};

/// Largest UDP payload to try, in bytes. The other end may accept less.
const MAX_PACKET_SIZE: u16 = 65_000;
/// Largest UDP payload that a socket with a small buffer accepts, in bytes. Such a buffer overflows, and
/// longer packets make each loss cost more.
const MODEST_PACKET_SIZE: u16 = 16_256;
/// Size from which a receive buffer is not small, in bytes.
const LARGE_BUFFER_SIZE: usize = 2 << 20;
/// The largest batch that the system sends, in bytes.
const MAX_BATCH_SIZE: usize = 65_487;
/// The most that the system receives at a time, in bytes.
const MAX_RECEIVED_SIZE: usize = 64 << 10;

/// Creates an endpoint on any carrier of datagrams. It accepts connections only if `accepting` is given.
///
/// # Errors
/// The socket has no address.
pub fn endpoint(
    config: EndpointConfig,
    accepting: Option<ServerConfig>,
    socket: Arc<dyn AsyncUdpSocket>,
    runtime: Arc<dyn Runtime>,
) -> io::Result<Endpoint> {
    Splitting { socket, packet_size: MODEST_PACKET_SIZE }.endpoint(config, accepting, runtime)
}

/// Like [`endpoint`], on a UDP socket. It accepts longer packets if its receive buffer is large.
///
/// # Errors
/// The socket has no address, or the runtime cannot use it.
pub fn udp_endpoint(
    config: EndpointConfig,
    accepting: Option<ServerConfig>,
    socket: UdpSocket,
    runtime: Arc<dyn Runtime>,
) -> io::Result<Endpoint> {
    let packet_size = packet_size_for(SockRef::from(&socket).recv_buffer_size()?);
    let socket = runtime.wrap_udp_socket(socket)?;
    Splitting { socket, packet_size }.endpoint(config, accepting, runtime)
}

fn packet_size_for(buffer_size: usize) -> u16 {
    if buffer_size >= LARGE_BUFFER_SIZE { MAX_PACKET_SIZE } else { MODEST_PACKET_SIZE }
}

/// Lets the connections that an [`endpoint`] accepts send long packets.
pub fn accepting(mut config: ServerConfig) -> ServerConfig {
    config.transport_config(Arc::new(tls::transport(MAX_CLIENT_STREAMS, MAX_PACKET_SIZE)));
    config
}

/// Lets the connections that an [`endpoint`] dials send long packets.
pub fn dialling(mut config: ClientConfig) -> ClientConfig {
    config.transport_config(Arc::new(tls::transport(MAX_SERVER_STREAMS, MAX_PACKET_SIZE)));
    config
}

/// Like [`accepting`], with few keep-alives. A connection that matters must [ask](super::liveness::keep_asking).
pub fn accepting_quietly(mut config: ServerConfig) -> ServerConfig {
    config.transport_config(quiet(MAX_CLIENT_STREAMS));
    config
}

/// Like [`dialling`], with few keep-alives. A connection that matters must [ask](super::liveness::keep_asking).
pub fn dialling_quietly(mut config: ClientConfig) -> ClientConfig {
    config.transport_config(quiet(MAX_SERVER_STREAMS));
    config
}

fn quiet(max_streams: u32) -> Arc<TransportConfig> {
    let mut transport = tls::transport(max_streams, MAX_PACKET_SIZE);
    transport.keep_alive_interval(Some(QUIET_KEEP_ALIVE));
    Arc::new(transport)
}

/// A socket that sends a large batch in several parts.
#[derive(Debug)]
struct Splitting {
    socket: Arc<dyn AsyncUdpSocket>,
    /// The largest UDP payload that it accepts, in bytes.
    packet_size: u16,
}

impl Splitting {
    fn endpoint(
        self,
        mut config: EndpointConfig,
        accepting: Option<ServerConfig>,
        runtime: Arc<dyn Runtime>,
    ) -> io::Result<Endpoint> {
        config.max_udp_payload_size(self.packet_size).map_err(io::Error::other)?;
        Endpoint::new_with_abstract_socket(config, accepting, Arc::new(self), runtime)
    }
}

impl AsyncUdpSocket for Splitting {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    /// If a part would block, quinn repeats the whole batch. The receiver ignores the duplicates.
    fn try_send(&self, batch: &Transmit<'_>) -> io::Result<()> {
        let Some(size) = batch.segment_size.filter(|size| (1..=MAX_BATCH_SIZE).contains(size))
        else {
            return self.socket.try_send(batch);
        };
        batch.contents.chunks(MAX_BATCH_SIZE / size * size).try_for_each(|contents| {
            let segment_size = (contents.len() > size).then_some(size);
            self.socket.try_send(&Transmit { contents, segment_size, ..*batch })
        })
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(context, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    /// Each of quinn's buffers has room for this many packets.
    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments().min(MAX_RECEIVED_SIZE.div_ceil(self.packet_size.into()))
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use quinn::TokioRuntime;

    use super::*;
    use crate::net::{
        KeyFingerprint, KeyPair,
        tls::{Accept, KeyStatus, KeyVerifier},
        udp,
    };

    fn socket() -> UdpSocket {
        udp(([127, 0, 0, 1], 0).into()).unwrap()
    }

    /// Sends data to a socket. Returns the size of the packets at the end.
    async fn transfer(to: UdpSocket, mebibytes: u32) -> u16 {
        let key = KeyPair::generate().unwrap();
        let chain = || vec![key.self_signed("test").unwrap()];
        let accept: KeyVerifier = Arc::new(|_: &KeyFingerprint| KeyStatus::Accepted);
        let server = tls::server_config(&key, chain(), Arc::clone(&accept), &[b"test"]).unwrap();
        let client = tls::client_config(&key, chain(), Accept::Known(accept), b"test").unwrap();
        let open = |config, socket| {
            udp_endpoint(tls::endpoint(), config, socket, Arc::new(TokioRuntime)).unwrap()
        };
        let server = open(Some(accepting(server)), to);
        let address = server.local_addr().unwrap();
        let connecting = open(None, socket()).connect_with(dialling(client), address, "test");
        let (sender, receiver) =
            tokio::join!(connecting.unwrap(), async { server.accept().await.unwrap().await });
        let (sender, receiver) = (sender.unwrap(), receiver.unwrap());

        let data = Vec::from_iter((0..mebibytes << 20).map(|n: u32| (n % 251) as u8));
        let send = async {
            let (mut stream, _) = sender.open_bi().await.unwrap();
            stream.write_all(&data).await.unwrap();
        };
        let receive = async { receiver.accept_bi().await.unwrap().1.read_to_end(data.len()).await };
        assert!(tokio::join!(send, receive).1.unwrap() == data);
        sender.stats().path.current_mtu
    }

    #[tokio::test]
    async fn a_transfer_over_loopback_keeps_its_long_packets() {
        let to = socket();
        // The system decides how large the buffer is.
        let is_large = SockRef::from(&to).recv_buffer_size().unwrap() >= 2 << 20;
        let size = transfer(to, 16).await;
        assert!(size > if is_large { 58_500 } else { 15_000 }, "{size} bytes");
    }

    #[tokio::test]
    async fn a_small_buffer_gets_shorter_packets() {
        let to = socket();
        SockRef::from(&to).set_recv_buffer_size(208 << 10).unwrap();
        let size = transfer(to, 4).await;
        assert!(size <= MODEST_PACKET_SIZE, "{size} bytes");
    }
}
