//! A slow link in front of one node, which can be cut after a number of bytes.
//!
//! It carries the connections that others dial to the node. Members dial each other, so give each one a link.

use std::{net::SocketAddr, sync::Arc};

use knot_core::node::NodeBuilder;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::relay::{Relay, free_address};

/// As on Ethernet. Otherwise the probes for larger packets would use up the allowed bytes.
const MAX_DATAGRAM: usize = 1_472;

pub(crate) struct SlowLink {
    listen: SocketAddr,
    advertise: SocketAddr,
    /// The number of bytes that may still pass.
    allowed: Arc<Mutex<u64>>,
    _relay: AbortOnDropHandle<()>,
}

impl SlowLink {
    pub(crate) async fn new(bytes_per_second: u32) -> Self {
        let (relay, listen) = (Relay::bind().await, free_address());
        let allowed = Arc::new(Mutex::new(u64::MAX));
        let left = Arc::clone(&allowed);
        let task = relay.forward_at(listen, Some(bytes_per_second), move |datagram| {
            if datagram.length > MAX_DATAGRAM {
                return false;
            }
            let mut left = left.lock();
            *left = left.saturating_sub(datagram.length as u64);
            *left > 0
        });
        Self { listen, advertise: relay.address(), allowed, _relay: task }
    }

    /// Puts a node behind the link.
    pub(crate) fn carry(&self, node: NodeBuilder) -> NodeBuilder {
        node.listen(self.listen).advertise(self.advertise)
    }

    /// Cuts the link after this many further bytes.
    pub(crate) fn allow(&self, bytes: u64) {
        *self.allowed.lock() = bytes;
    }

    pub(crate) fn is_cut(&self) -> bool {
        *self.allowed.lock() == 0
    }
}
