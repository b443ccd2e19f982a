//! Relays on the switch that put the three machines far apart. Clients still reach each machine directly.

use std::{
    collections::{HashMap, hash_map::Entry},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use knot_test_support::namespaces::Switch;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream, UdpSocket,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    runtime::{Builder, Handle},
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

use crate::BenchResult;

/// A free port of the switch.
const ON_SWITCH: &str = "10.0.0.254:0";
/// Maximum number of datagrams or reads on their way, in each queue.
const QUEUE_LEN: usize = 1 << 16;
const BUFFER_LEN: usize = 1 << 16;
/// The time for which a relay holds data, in each direction. Its timer adds up to 2 ms.
pub(crate) const DELAY: Duration = Duration::from_millis(20);

/// The relays run on a thread of their own, until they are dropped.
pub(crate) struct Relays {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl Relays {
    /// Cuts the direct paths between the machines, so that no server can avoid the delay.
    pub(crate) fn start(switch: &Switch) -> BenchResult<Self> {
        switch.partition([0, 1, 2]);
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let relays = Self { runtime: runtime.handle().clone(), _stop: stop };
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(relays)
    }

    /// Returns the address of a new relay to a UDP socket.
    pub(crate) fn udp(&self, server: &str) -> BenchResult<String> {
        let front = std::net::UdpSocket::bind(ON_SWITCH)?;
        front.set_nonblocking(true)?;
        let address = front.local_addr()?;
        self.runtime.spawn(relay_datagrams(front, server.parse()?));
        Ok(address.to_string())
    }

    /// Returns the address of a new relay to a TCP listener.
    pub(crate) fn tcp(&self, server: &str) -> BenchResult<String> {
        let front = std::net::TcpListener::bind(ON_SWITCH)?;
        front.set_nonblocking(true)?;
        let address = front.local_addr()?;
        self.runtime.spawn(relay_connections(front, server.parse()?));
        Ok(address.to_string())
    }
}

/// Bytes, and when they arrive.
type Delayed = (Instant, Vec<u8>);

fn delayed(buffer: &[u8], length: usize) -> Delayed {
    (Instant::now() + DELAY, buffer.get(..length).unwrap_or_default().to_vec())
}

async fn next_due(queue: &mut mpsc::Receiver<Delayed>) -> Option<Vec<u8>> {
    let (due, bytes) = queue.recv().await?;
    sleep_until(due).await;
    Some(bytes)
}

async fn relay_datagrams(front: std::net::UdpSocket, server: SocketAddr) -> io::Result<()> {
    let front = Arc::new(UdpSocket::from_std(front)?);
    let mut clients = HashMap::<SocketAddr, mpsc::Sender<Delayed>>::new();
    let mut buffer = vec![0; BUFFER_LEN];
    loop {
        let (length, client) = front.recv_from(&mut buffer).await?;
        let queue = match clients.entry(client) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let back = Arc::new(UdpSocket::bind(ON_SWITCH).await?);
                tokio::spawn(relay_replies(
                    Arc::clone(&back),
                    queue_to(Arc::clone(&front), client),
                ));
                new.insert(queue_to(back, server))
            }
        };
        queue.try_send(delayed(&buffer, length)).ok();
    }
}

async fn relay_replies(back: Arc<UdpSocket>, queue: mpsc::Sender<Delayed>) {
    let mut buffer = vec![0; BUFFER_LEN];
    while let Ok((length, _)) = back.recv_from(&mut buffer).await {
        queue.try_send(delayed(&buffer, length)).ok();
    }
}

/// Returns a queue whose datagrams a socket sends when they are due.
fn queue_to(socket: Arc<UdpSocket>, to: SocketAddr) -> mpsc::Sender<Delayed> {
    let (sender, mut queue) = mpsc::channel(QUEUE_LEN);
    tokio::spawn(async move {
        while let Some(bytes) = next_due(&mut queue).await {
            socket.send_to(&bytes, to).await.ok();
        }
    });
    sender
}

async fn relay_connections(front: std::net::TcpListener, server: SocketAddr) -> io::Result<()> {
    let front = TcpListener::from_std(front)?;
    loop {
        let (near, _) = front.accept().await?;
        // The server may not have started yet.
        let Ok(far) = TcpStream::connect(server).await else { continue };
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let (near, far) = (near.into_split(), far.into_split());
        relay_stream(near.0, far.1);
        relay_stream(far.0, near.1);
    }
}

fn relay_stream(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut queue) = mpsc::channel::<Delayed>(QUEUE_LEN);
    tokio::spawn(async move {
        let mut buffer = vec![0; BUFFER_LEN];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            sender.send(delayed(&buffer, length)).await.ok()?;
        }
        Some(())
    });
    tokio::spawn(async move {
        while let Some(bytes) = next_due(&mut queue).await {
            to.write_all(&bytes).await.ok()?;
        }
        Some(())
    });
}
