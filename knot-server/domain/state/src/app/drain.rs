//! Draining: why a server ends the connections into spaces that run through it, and accepts no new
//! ones.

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
}

impl DrainReason {
    /// Returns the message for users whose connection ends: why, and what to do.
    pub fn message(self) -> &'static str {
        match self {
            Self::Stopping => "this server is stopping: connect through another server",
            Self::Removed => {
                "this server was removed from its cluster: connect through another server"
            }
        }
    }

    fn code(self) -> Code {
        match self {
            Self::Stopping => Code::Draining,
            Self::Removed => Code::ServerRemoved,
        }
    }
}

impl App {
    /// Returns why this server accepts no new connections into spaces, or `None` if it does.
    pub fn drain_reason(&self) -> Option<DrainReason> {
        match (self.drain.is_cancelled(), *self.removed.borrow()) {
            (_, true) => Some(DrainReason::Removed),
            (true, _) => Some(DrainReason::Stopping),
            (false, false) => None,
        }
    }

    /// Waits until this server drains, and returns why.
    pub async fn drained(&self) -> DrainReason {
        let mut removed = self.removed.clone();
        tokio::select! {
            () = self.drain.cancelled() => DrainReason::Stopping,
            // If the sender is dropped, the process is about to end anyway.
            Ok(_) = removed.wait_for(|removed| *removed) => DrainReason::Removed,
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
