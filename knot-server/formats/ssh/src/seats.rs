//! Limits the channels of a connection.

use std::{net::SocketAddr, time::Duration};

use knot_admission::{Activity, Admission, Seat};

/// Maximum number of open channels, listeners and forwarded connections of one connection.
const MAX_CHANNELS: usize = 256;
/// Maximum number of channels that wait.
const MAX_WAITING: usize = 1_024;
/// How long each may wait.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The seats for the channels and listeners of one connection.
pub(super) struct ChannelSeats {
    admission: Admission<()>,
    from: SocketAddr,
}

impl ChannelSeats {
    pub(super) fn new(from: SocketAddr) -> Self {
        Self { admission: Admission::lasting(MAX_CHANNELS, MAX_WAITING, MAX_WAIT), from }
    }

    /// Waits for a seat. Returns `None` if the queue rejects the channel.
    pub(super) async fn wait(&self) -> Option<Seat<()>> {
        self.logged(self.admission.wait(&[]).await.ok())
    }

    /// Takes a free seat, for a request that blocks its connection. No channel could close during a wait.
    pub(super) fn take(&self) -> Option<Seat<()>> {
        self.logged(self.admission.admit(&[], &Activity::start()))
    }

    fn logged(&self, seat: Option<Seat<()>>) -> Option<Seat<()>> {
        if seat.is_none() && self.admission.should_warn() {
            tracing::warn!(from = %self.from, "SSH channel rejected, its connection has too many");
        }
        seat
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_channel_above_the_limit_waits() {
        let seats = ChannelSeats::new("192.0.2.1:1".parse().unwrap());
        let taken: Vec<_> = (0..MAX_CHANNELS).map(|_| seats.take().unwrap()).collect();
        let mut next = seats.wait().boxed();
        assert!(next.as_mut().now_or_never().is_none());
        drop(taken);
        assert!(next.await.is_some());
    }
}
