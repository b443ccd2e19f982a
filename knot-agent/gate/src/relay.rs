//! Carries the agent's QUIC packets to the servers and back. No datagram reaches any other address.
//!
//! Root in the space can act as the agent, and so send its own packets to the servers' QUIC ports.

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
    time::{Instant, sleep},
};

use crate::state::State;

/// The most that the system receives at a time, in bytes.
const MAX_BATCH_SIZE: usize = 64 << 10;
/// The size of a receive buffer, as far as the system allows it, in bytes.
const BUFFER_SIZE: usize = 4 << 20;
/// How long to wait after an error of a socket.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long a handshake may go unanswered before the next address of the server is tried.
const PATIENCE: Duration = Duration::from_millis(500);
/// The bit in the first byte of a QUIC packet that only those of a handshake have (RFC 9000, section 17.2).
const LONG_HEADER: u8 = 0x80;

/// A socket that receives and sends whole batches of packets, and never fragments one.
pub(crate) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
}

/// The way to one server.
struct Route {
    server: SocketAddr,
    outer: Arc<Socket>,
    agent: Arc<Mutex<Agent>>,
    replies: AbortHandle,
}

/// The inner end of a route.
struct Agent {
    /// Where replies go: the last address that has sent to this server.
    address: SocketAddr,
    /// Since when a handshake has had no reply.
    waits_since: Option<Instant>,
}

impl Route {
    fn is_silent(&self) -> bool {
        self.agent.lock().waits_since.is_some_and(|since| since.elapsed() >= PATIENCE)
    }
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
        let Some(to) = meta.dst_ip else { continue };
        let policy = state.policy();
        let entries = policy.rules.servers.iter().filter(|(id, _)| alias(*id).ip() == to);
        let addresses = entries.map(|(_, address)| *address);
        let is_handshake = buffer.first().is_some_and(|first| first & LONG_HEADER != 0);
        let current =
            routes.get(&to).filter(|route| addresses.clone().any(|one| one == route.server));
        if current.is_none_or(|route| is_handshake && route.is_silent()) {
            let current = current.map(|route| route.server);
            // An address fails here if this network lacks its family.
            let next = others(addresses.collect(), current).into_iter().find_map(|server| {
                Some((server, Arc::new(connected_socket(server).and_then(Socket::new).ok()?)))
            });
            if let Some((server, outer)) = next {
                while tasks.try_join_next().is_some() {}
                let agent = Arc::new(Mutex::new(Agent { address: meta.addr, waits_since: None }));
                let replies =
                    return_replies(Arc::clone(&outer), Arc::clone(&inner), to, Arc::clone(&agent));
                let route = Route { server, outer, agent, replies: tasks.spawn(replies) };
                routes.insert(to, route).into_iter().for_each(|old| old.replies.abort());
            } else if current.is_none() {
                continue;
            }
        }
        if let Some(route) = routes.get(&to) {
            let mut agent = route.agent.lock();
            agent.address = meta.addr;
            if is_handshake {
                agent.waits_since.get_or_insert_with(Instant::now);
            }
            route.outer.send(&buffer, &meta, None, route.server);
        }
    }
}

/// Returns the addresses of a server other than the current one, beginning with its successor.
fn others(mut addresses: Vec<SocketAddr>, current: Option<SocketAddr>) -> Vec<SocketAddr> {
    let place = addresses.iter().rposition(|one| Some(*one) == current);
    addresses.rotate_left(place.unwrap_or(0));
    addresses.retain(|one| Some(*one) != current);
    addresses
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
    agent: Arc<Mutex<Agent>>,
) -> Infallible {
    let mut buffer = vec![0; MAX_BATCH_SIZE];
    loop {
        let meta = outer.receive(&mut buffer).await;
        let mut agent = agent.lock();
        agent.waits_since = None;
        inner.send(&buffer, &meta, Some(alias), agent.address);
    }
}

#[cfg(test)]
mod tests {
    use knot_protocol::agent::gate::Rules;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn each_address_gets_its_turn() {
        let [a, b, c] = [1, 2, 3].map(|port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        assert_eq!(others(vec![a, b, c], None), [a, b, c]);
        assert_eq!(others(vec![a, b, c], Some(b)), [c, a]);
        assert!(others(vec![a], Some(a)).is_empty());
    }

    #[tokio::test]
    async fn a_handshake_passes_over_a_silent_address() {
        let bind = async || UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (silent, server, agent) = (bind().await, bind().await, bind().await);
        let id = "00000000-0000-0000-0000-000000000002".parse().unwrap();
        let inner = std::net::UdpSocket::bind((alias(id).ip(), 0)).unwrap();
        agent.connect(inner.local_addr().unwrap()).await.unwrap();
        let mut rules = Rules::default();
        rules.servers.extend([&silent, &server].map(|one| (id, one.local_addr().unwrap())));
        let json = serde_json::to_vec(&rules).unwrap();
        let state = State::new(Box::new(move || Ok(json.clone())), Box::new(io::sink()));
        tokio::spawn(serve(Socket::new(inner).unwrap(), Arc::new(state)));
        tokio::spawn(async move {
            while let Ok((_, from)) = server.recv_from(&mut [0]).await {
                server.send_to(b"!", from).await.unwrap();
            }
        });
        for _ in 0..100 {
            agent.send(&[LONG_HEADER]).await.unwrap();
            if matches!(timeout(PATIENCE / 2, agent.recv(&mut [0])).await, Ok(Ok(1))) {
                return;
            }
        }
        panic!("the server's reply did not arrive");
    }
}
