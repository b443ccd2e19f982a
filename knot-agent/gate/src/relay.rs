//! Carries the agent's QUIC packets to the servers and back. No datagram reaches any other address.

use std::{
    collections::HashMap,
    convert::Infallible,
    io::{self, IoSliceMut},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use knot_protocol::agent::gate::alias;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::net::sockopt::set_socket_recv_buffer_size;
use tokio::{
    io::Interest,
    net::UdpSocket,
    task::{AbortHandle, JoinSet, coop::consume_budget},
    time::sleep,
};

use crate::state::State;

/// The most that the system receives at a time, in bytes.
const MAX_BATCH_SIZE: usize = 64 << 10;
/// The size of a receive buffer, as far as the system allows it, in bytes.
const BUFFER_SIZE: usize = 4 << 20;
/// How long to wait after an error of a socket.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A socket that receives and sends whole batches of packets, and never fragments one.
pub(crate) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
}

/// The way to one server.
struct Route {
    server: SocketAddr,
    outer: Arc<Socket>,
    /// Where replies go: the last address that has sent to this server.
    agent: Arc<Mutex<SocketAddr>>,
    replies: AbortHandle,
}

impl Socket {
    pub(crate) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        set_socket_recv_buffer_size(&socket, BUFFER_SIZE)?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, state })
    }

    async fn receive(&self, buffer: &mut [u8]) -> RecvMeta {
        loop {
            consume_budget().await;
            let mut meta = [RecvMeta::default()];
            let received = self.socket.async_io(Interest::READABLE, || {
                self.state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut meta)
            });
            match (received.await, meta) {
                (Ok(_), [meta]) => return meta,
                (Err(_), _) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Sends what [`Socket::receive`] has returned. QUIC repeats what gets lost.
    fn send(
        &self,
        buffer: &[u8],
        meta: &RecvMeta,
        src_ip: Option<IpAddr>,
        destination: SocketAddr,
    ) {
        let (batch, size) = (buffer.get(..meta.len).unwrap_or_default(), meta.stride.max(1));
        for contents in batch.chunks(size * self.state.max_gso_segments()) {
            let segment_size = (contents.len() > size).then_some(size);
            let transmit = Transmit { destination, ecn: meta.ecn, contents, segment_size, src_ip };
            let _ = self.state.try_send((&self.socket).into(), &transmit);
        }
    }
}

/// Serves a socket of the space. The address to which a packet was sent says which server it is for.
pub(crate) async fn serve(inner: Socket, state: Arc<State>) -> Infallible {
    let (inner, mut buffer) = (Arc::new(inner), vec![0; MAX_BATCH_SIZE]);
    let (mut routes, mut tasks) = (HashMap::<IpAddr, Route>::new(), JoinSet::new());
    loop {
        let meta = inner.receive(&mut buffer).await;
        let policy = state.policy();
        let mut servers =
            policy.rules.servers.iter().map(|(id, server)| (alias(*id).ip(), *server));
        let Some((to, server)) = servers.find(|(ip, _)| Some(*ip) == meta.dst_ip) else { continue };
        if routes.get(&to).is_none_or(|route| route.server != server) {
            while tasks.try_join_next().is_some() {}
            let Ok(outer) = connected_socket(server).and_then(Socket::new).map(Arc::new) else {
                continue;
            };
            let agent = Arc::new(Mutex::new(meta.addr));
            let replies =
                return_replies(Arc::clone(&outer), Arc::clone(&inner), to, Arc::clone(&agent));
            let route = Route { server, outer, agent, replies: tasks.spawn(replies) };
            routes.insert(to, route).into_iter().for_each(|old| old.replies.abort());
        }
        if let Some(route) = routes.get(&to) {
            *route.agent.lock() = meta.addr;
            route.outer.send(&buffer, &meta, None, server);
        }
    }
}

/// Returns a socket that receives only from a server.
pub(crate) fn connected_socket(server: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    Ok(socket)
}

async fn return_replies(
    outer: Arc<Socket>,
    inner: Arc<Socket>,
    alias: IpAddr,
    agent: Arc<Mutex<SocketAddr>>,
) -> Infallible {
    let mut buffer = vec![0; MAX_BATCH_SIZE];
    loop {
        let meta = outer.receive(&mut buffer).await;
        inner.send(&buffer, &meta, Some(alias), *agent.lock());
    }
}
