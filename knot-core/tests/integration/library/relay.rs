//! A UDP relay on loopback, in front of one node, which drops the datagrams that a test chooses.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use tokio::{net::UdpSocket, task::JoinSet};
use tokio_util::task::AbortOnDropHandle;

/// A datagram between a client and the node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Datagram {
    pub(crate) client: SocketAddr,
    pub(crate) is_reply: bool,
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
                    replies.spawn(async move {
                        let mut buffer = vec![0; 1 << 16];
                        while let Ok((length, _)) = from.recv_from(&mut buffer).await {
                            if passes(Datagram { client, is_reply: true }) {
                                front.send_to(&buffer[..length], client).await.ok();
                            }
                        }
                    });
                    back
                });
                if passes(Datagram { client, is_reply: false }) {
                    back.send_to(&buffer[..length], node).await.ok();
                }
            }
        }))
    }
}

/// Returns a free address on loopback.
pub(crate) fn free_address() -> SocketAddr {
    std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}
