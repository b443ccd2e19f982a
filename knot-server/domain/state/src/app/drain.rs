//! Draining: why a server ends the connections into spaces that run through it, and accepts no new
//! ones.

use knot_server_monitoring::health::Handover;

use super::App;
use crate::problem::{Code, Problem};

/// Why this server ends terminals, commands and connections that run through it, and accepts no new
/// ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainReason {
    /// The server is shutting down.
    Stopping,
    /// The server was removed from its cluster, so it no longer learns when users lose access.
    Removed,
    /// The server's database hangs or fails, so it does not learn of that either. A peer is healthy.
    Stalled,
}

impl DrainReason {
    /// Returns the message for users whose connection ends: why, and what to do.
    pub fn message(self) -> &'static str {
        match self {
            Self::Stopping => "this server is stopping: connect through another server",
            Self::Removed => {
                "this server was removed from its cluster: connect through another server"
            }
            Self::Stalled => {
                "this server's database hangs or fails: connect through another server"
            }
        }
    }

    fn code(self) -> Code {
        match self {
            Self::Stopping => Code::Draining,
            Self::Removed => Code::ServerRemoved,
            Self::Stalled => Code::NotWritable,
        }
    }
}

impl App {
    /// Returns why this server accepts no new connections into spaces, or `None` if it does.
    pub fn drain_reason(&self) -> Option<DrainReason> {
        match (self.drain.is_cancelled(), *self.removed.borrow()) {
            (_, true) => Some(DrainReason::Removed),
            (true, _) => Some(DrainReason::Stopping),
            (false, false) if self.health.handover() > Handover::None => Some(DrainReason::Stalled),
            (false, false) => None,
        }
    }

    /// Waits until this server drains, and returns why.
    pub async fn drained(&self) -> DrainReason {
        let mut removed = self.removed.clone();
        tokio::select! {
            reason = self.unavailable() => reason,
            // If the sender is dropped, the process is about to end anyway.
            Ok(_) = removed.wait_for(|removed| *removed) => DrainReason::Removed,
        }
    }

    /// Like [`App::drained`], for streams of what a removed server still shows.
    pub async fn unavailable(&self) -> DrainReason {
        tokio::select! {
            () = self.drain.cancelled() => DrainReason::Stopping,
            () = self.health.handed_over() => DrainReason::Stalled,
        }
    }

    /// Returns whether [`App::unavailable`] would return at once.
    pub fn is_unavailable(&self) -> bool {
        self.drain.is_cancelled() || self.health.handover() == Handover::All
    }

    /// Rejects any credential while its database hides revocations from this server, and a peer is healthy.
    pub fn refuse_if_stalled(&self) -> Result<(), Problem> {
        let reason = DrainReason::Stalled;
        match self.health.handover() {
            Handover::None => Ok(()),
            Handover::New | Handover::All => Err(Problem::new(reason.code(), reason.message())),
        }
    }

    /// Rejects a new connection into a space if this server is draining.
    pub fn refuse_if_draining(&self) -> Result<(), Problem> {
        match self.drain_reason() {
            Some(reason) => Err(Problem::new(reason.code(), reason.message())),
            None => Ok(()),
        }
    }
}
