//! What carries a command, a copy or a forwarded connection: a lasting stream, or one WebSocket.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use knot_lasting::Stream;
use tokio::time::sleep;

use crate::client::Watchdog;
use crate::lasting::History;

/// How often a timer checks whether its stream is waiting.
const TIMER_STEP: Duration = Duration::from_millis(500);

/// The state of a connection to a space. Clones share it.
#[derive(Clone)]
pub(crate) enum Carrier {
    /// It continues through any server.
    Lasting(Stream, Arc<History>),
    /// It ends with its server, which may give a reason when it closes the WebSocket.
    Plain(Watchdog, Arc<OnceLock<String>>),
}

impl Carrier {
    /// Returns why the connection has ended, if that is known.
    pub(crate) fn reason(&self) -> Option<String> {
        match self {
            Self::Lasting(stream, history) => {
                let space_end = history.space_end().map(str::to_owned);
                space_end.or_else(|| stream.interruption().map(|why| why.to_string()))
            }
            Self::Plain(_, reason) => reason.get().filter(|why| !why.is_empty()).cloned(),
        }
    }

    /// Returns for how long the space has been silent, if the connection waits for a resume.
    pub(crate) fn waited(&self) -> Option<Duration> {
        match self {
            Self::Lasting(stream, _) => stream.waited(),
            Self::Plain(..) => None,
        }
    }

    /// Sleeps for this long, plus the time for which the connection waits for a resume.
    pub(crate) async fn sleep_while_connected(&self, mut rest: Duration) {
        while !rest.is_zero() {
            let step = rest.min(TIMER_STEP);
            sleep(step).await;
            if self.waited().is_none() {
                rest -= step;
            }
        }
    }
}
