//! Endpoints for long packets. Most of the cost of a transfer is per packet.
//!
//! quinn passes ten packets to the system at a time, which silently drops a batch of more than 64 KiB.
//! So the configurations of [`tls`] limit packets to a tenth of that. The endpoints of this module
//! split such batches, and their connections may use longer packets.

use std::{
    io::{self, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use quinn::{
    AsyncUdpSocket, ClientConfig, Endpoint, EndpointConfig, Runtime, ServerConfig, UdpPoller,
    udp::{RecvMeta, Transmit},
};

use super::tls::{self, MAX_CLIENT_STREAMS, MAX_SERVER_STREAMS};

/// Largest UDP payload to try, in bytes. The initial congestion window has room for four.
const MAX_PACKET_SIZE: u16 = 16_256;
/// The largest batch that the system sends, in bytes.
const MAX_BATCH_SIZE: usize = 65_487;
/// The system also receives at most 64 KiB at a time. quinn's buffers have room for this many packets.
const MAX_RECEIVED_PACKETS: usize = 5;

/// Creates an endpoint. It accepts connections only if `accepting` is given.
///
/// # Errors
/// The socket has no address.
pub fn endpoint(
    mut config: EndpointConfig,
    accepting: Option<ServerConfig>,
    socket: Arc<dyn AsyncUdpSocket>,
    runtime: Arc<dyn Runtime>,
) -> io::Result<Endpoint> {
    config.max_udp_payload_size(MAX_PACKET_SIZE).map_err(io::Error::other)?;
    Endpoint::new_with_abstract_socket(config, accepting, Arc::new(Splitting(socket)), runtime)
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

/// A socket that sends a large batch in several parts.
#[derive(Debug)]
struct Splitting(Arc<dyn AsyncUdpSocket>);

impl AsyncUdpSocket for Splitting {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.0).create_io_poller()
    }

    /// If a part would block, quinn repeats the whole batch. The receiver ignores the duplicates.
    fn try_send(&self, batch: &Transmit<'_>) -> io::Result<()> {
        let Some(size) = batch.segment_size.filter(|size| (1..=MAX_BATCH_SIZE).contains(size))
        else {
            return self.0.try_send(batch);
        };
        batch.contents.chunks(MAX_BATCH_SIZE / size * size).try_for_each(|contents| {
            let segment_size = (contents.len() > size).then_some(size);
            self.0.try_send(&Transmit { contents, segment_size, ..*batch })
        })
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_recv(context, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.0.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.0.max_receive_segments().min(MAX_RECEIVED_PACKETS)
    }

    fn may_fragment(&self) -> bool {
        self.0.may_fragment()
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

    #[tokio::test]
    async fn a_transfer_over_loopback_keeps_its_long_packets() {
        let key = KeyPair::generate().unwrap();
        let chain = || vec![key.self_signed("test").unwrap()];
        let accept: KeyVerifier = Arc::new(|_: &KeyFingerprint| KeyStatus::Accepted);
        let server = tls::server_config(&key, chain(), Arc::clone(&accept), &[b"test"]).unwrap();
        let client = tls::client_config(&key, chain(), Accept::Known(accept), b"test").unwrap();
        let open = |config| {
            let socket = TokioRuntime.wrap_udp_socket(udp(([127, 0, 0, 1], 0).into()).unwrap());
            endpoint(tls::endpoint(), config, socket.unwrap(), Arc::new(TokioRuntime)).unwrap()
        };
        let server = open(Some(accepting(server)));
        let address = server.local_addr().unwrap();
        let connecting = open(None).connect_with(dialling(client), address, "test").unwrap();
        let (sender, receiver) =
            tokio::join!(connecting, async { server.accept().await.unwrap().await });
        let (sender, receiver) = (sender.unwrap(), receiver.unwrap());

        let data = Vec::from_iter((0..16 << 20).map(|n: u32| (n % 251) as u8));
        let send = async {
            let (mut stream, _) = sender.open_bi().await.unwrap();
            stream.write_all(&data).await.unwrap();
        };
        let receive = async { receiver.accept_bi().await.unwrap().1.read_to_end(data.len()).await };
        assert!(tokio::join!(send, receive).1.unwrap() == data);
        let path = sender.stats().path;
        assert!(path.current_mtu > 15_000, "{path:?}");
    }
}
