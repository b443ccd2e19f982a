//! Waits for SIGTERM or SIGINT from outside the space.
//!
//! The agent runs as the space's user, so `pkill -f agent` reaches it too. That must not end the space.

use std::{future::pending, io};

use signal_hook::{
    consts::{SIGINT, SIGTERM},
    iterator::{backend::SignalDelivery, exfiltrator::WithOrigin},
};
use tokio::{io::AsyncReadExt as _, net::UnixStream};

use crate::processes;

/// The handlers of the signals that stop the agent.
pub(crate) struct StopSignals {
    delivery: SignalDelivery<UnixStream, WithOrigin>,
}

impl StopSignals {
    pub(crate) fn handle() -> io::Result<Self> {
        let (read, write) = UnixStream::pair()?;
        let write = write.into_std()?;
        Ok(Self {
            delivery: SignalDelivery::with_pipe(
                read,
                write,
                WithOrigin::default(),
                [SIGTERM, SIGINT],
            )?,
        })
    }

    /// Waits for a signal that no process of the space has sent. Cancel safe.
    pub(crate) async fn recv(&mut self) {
        loop {
            // This fails only when the runtime shuts down.
            if self.delivery.get_read_mut().read_u8().await.is_err() {
                return pending().await;
            }
            for origin in self.delivery.pending() {
                let sender = origin.process.map(|process| process.pid);
                let Some(sender) = sender.filter(|id| is_of_space(*id)) else { return };
                tracing::warn!(
                    sender,
                    "signal from inside the space ignored: use `knot space stop`"
                );
            }
        }
    }
}

/// Returns whether the sender of a signal is a process of the space. Linux reports 0 for one outside the agent's PID
/// namespace. If the agent shares that, a sender that has already exited counts as outside.
fn is_of_space(sender: i32) -> bool {
    let is_descendant = || {
        processes::of_space().unwrap_or_default().iter().any(|one| one.id.as_raw_pid() == sender)
    };
    sender != 0 && (processes::is_init() || is_descendant())
}
