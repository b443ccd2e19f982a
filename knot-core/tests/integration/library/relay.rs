//! A UDP relay on loopback, in front of one node, which drops the datagrams that a test chooses.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    net::UdpSocket,
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

/// A datagram between a client and the node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Datagram {
    pub(crate) client: SocketAddr,
    pub(crate) is_reply: bool,
    pub(crate) length: usize,
}

/// Limits one direction to some bytes per second. Further datagrams wait in the socket's buffer.
#[derive(Clone, Copy)]
struct Pace {
    rate: Option<u32>,
    free: Instant,
}

impl Pace {
    /// Timers are too coarse to wait after each datagram.
    const BURST: Duration = Duration::from_millis(5);

    async fn spend(&mut self, bytes: usize) {
        let Some(rate) = self.rate else { return };
        self.free = self.free.max(Instant::now()) + Duration::from_secs(bytes as u64) / rate;
        if self.free > Instant::now() + Self::BURST {
            sleep_until(self.free).await;
        }
    }
}

pub(crate) struct Relay(Arc<UdpSocket>);

impl Relay {
    pub(crate) async fn bind() -> Self {
        Self(Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap()))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// Forwards the datagrams that `passes` accepts, until the result is dropped.
    pub(crate) fn forward(
        &self,
        node: SocketAddr,
        passes: impl Fn(Datagram) -> bool + Send + Sync + 'static,
    ) -> AbortOnDropHandle<()> {
        self.forward_at(node, None, passes)
    }

    /// Like [`Relay::forward`], with at most `rate` bytes per second to the node, and to each client.
    pub(crate) fn forward_at(
        &self,
        node: SocketAddr,
        rate: Option<u32>,
        passes: impl Fn(Datagram) -> bool + Send + Sync + 'static,
    ) -> AbortOnDropHandle<()> {
        let mut inward = Pace { rate, free: Instant::now() };
        let (front, passes) = (Arc::clone(&self.0), Arc::new(passes));
        AbortOnDropHandle::new(tokio::spawn(async move {
            let (mut backs, mut replies) = (HashMap::new(), JoinSet::new());
            let mut buffer = vec![0; 1 << 16];
            while let Ok((length, client)) = front.recv_from(&mut buffer).await {
                let back = backs.entry(client).or_insert_with(|| {
                    let back = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
                    back.set_nonblocking(true).unwrap();
                    let back = Arc::new(UdpSocket::from_std(back).unwrap());
                    let (from, front, passes) = (back.clone(), front.clone(), passes.clone());
                    let mut outward = inward;
                    replies.spawn(async move {
                        let mut buffer = vec![0; 1 << 16];
                        while let Ok((length, _)) = from.recv_from(&mut buffer).await {
                            if passes(Datagram { client, is_reply: true, length }) {
                                front.send_to(&buffer[..length], client).await.ok();
                                outward.spend(length).await;
                            }
                        }
                    });
                    back
                });
                if passes(Datagram { client, is_reply: false, length }) {
                    back.send_to(&buffer[..length], node).await.ok();
                    inward.spend(length).await;
                }
            }
        }))
    }
}

/// Returns a free address on loopback.
pub(crate) fn free_address() -> SocketAddr {
    std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}
