//! Limits the connections that have not signed in.

use std::{net::SocketAddr, time::Duration};

use knot_admission::{Admission, Client, Holder, Seat};

/// Maximum number of connections that have not signed in.
const MAX_CONNECTIONS: usize = 100;
/// Maximum number per IPv4 address or IPv6 `/64`. An entire office may share one address.
const MAX_PER_ADDRESS: usize = 20;
/// Maximum number of connections that wait.
const MAX_WAITING: usize = 1_024;
/// How long each may wait.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The connections that have not signed in.
#[derive(Clone)]
pub(super) struct Limits(Admission<Source>);

/// The slot of one connection. Dropping it frees the slot.
pub(super) type Slot = Seat<Source>;

/// The client that a connection counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Source(Client);

impl Holder for Source {
    fn limit(self) -> usize {
        MAX_PER_ADDRESS
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self(Admission::lasting(MAX_CONNECTIONS, MAX_WAITING, MAX_WAIT))
    }
}

impl Limits {
    /// Waits for the slot of a new connection. Returns `None` if the queue rejects it.
    pub(super) async fn wait(&self, from: SocketAddr) -> Option<Slot> {
        let slot = self.0.wait(&[Source(from.ip().into())]).await;
        if let Err(reason) = &slot
            && self.0.should_warn()
        {
            tracing::warn!(%from, %reason, "SSH connection rejected, too many have not signed in");
        }
        slot.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_connection_waits_only_for_those_of_its_own_subnet() {
        let limits = Limits::default();
        let from = |host: &str| SocketAddr::new(host.parse().unwrap(), 1);
        let mut slots = Vec::new();
        for n in 0..MAX_PER_ADDRESS {
            slots.push(limits.wait(from(&format!("fd00::{n}"))).await.unwrap());
        }
        let mut next = limits.wait(from("fd00::ffff")).boxed();
        assert!(next.as_mut().now_or_never().is_none());
        assert!(limits.wait(from("fd00:0:0:1::1")).await.is_some());
        drop(slots);
        assert!(next.await.is_some());
    }
}
