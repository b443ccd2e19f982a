//! The network between laptops and servers: a TCP relay in front of each server's HTTP port.

use std::{
    future::pending,
    io, mem,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::try_join;
use knot_test_support::cluster::TestCluster;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// The rate of each direction of a slow connection, in bytes per second.
const SLOW_RATE: f64 = 160_000.0;

/// The relays. They end with the cluster's runtime.
#[derive(Default)]
pub(super) struct Uplink {
    network: Mutex<Network>,
    is_slow: AtomicBool,
    /// The number of bytes to and from each server.
    traffic: [AtomicUsize; 3],
}

/// The network in which connections begin.
#[derive(Clone, Default)]
struct Network {
    /// Closes its connections, including later ones.
    down: CancellationToken,
    /// Silences its connections, and leaves both ends open.
    left: CancellationToken,
}

impl Uplink {
    /// Relays the n-th address to the n-th server.
    pub(super) fn start(cluster: &TestCluster, addresses: &[SocketAddr]) -> Arc<Self> {
        let uplink = Arc::new(Self::default());
        for (n, address) in addresses.iter().enumerate() {
            let listener = cluster.block_on(TcpListener::bind(*address)).unwrap();
            let (uplink, server) = (Arc::clone(&uplink), cluster.http(n));
            cluster.runtime.spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&uplink).relay(client, n, server));
                }
            });
        }
        uplink
    }

    /// Closes all connections, and new ones until [`Uplink::enter_new_network`].
    pub(super) fn disconnect(&self) {
        self.network.lock().down.cancel();
    }

    /// Lets new connections work. Older ones lose all their data without notice, as after a change of address.
    pub(super) fn enter_new_network(&self) {
        mem::take(&mut *self.network.lock()).left.cancel();
    }

    pub(super) fn set_slow(&self, is_slow: bool) {
        self.is_slow.store(is_slow, Relaxed);
    }

    /// Returns the number of bytes to and from each server since the last call.
    pub(super) fn take_traffic(&self) -> [usize; 3] {
        self.traffic.each_ref().map(|bytes| bytes.swap(0, Relaxed))
    }

    async fn relay(
        self: Arc<Self>,
        mut client: TcpStream,
        n: usize,
        server: SocketAddr,
    ) -> io::Result<()> {
        let Network { down, left } = self.network.lock().clone();
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let forth = self.copy(from_client, to_server, n);
        let back = self.copy(from_server, to_client, n);
        tokio::select! {
            biased;
            () = down.cancelled() => Ok(()),
            () = left.cancelled() => pending().await,
            copied = try_join(forth, back) => copied.map(drop),
        }
    }

    async fn copy(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        n: usize,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 32 << 10];
        loop {
            let count = from.read(&mut buffer).await?;
            if count == 0 {
                return to.shutdown().await;
            }
            to.write_all(&buffer[..count]).await?;
            self.traffic[n].fetch_add(count, Relaxed);
            if self.is_slow.load(Relaxed) {
                sleep(Duration::from_secs_f64(count as f64 / SLOW_RATE)).await;
            }
        }
    }
}
