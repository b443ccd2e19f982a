//! The space as the channels of the SSH connection see it.
//!
//! The SSH library needs tasks that can move between threads, and the API client cannot. So this only passes requests
//! to `visit` and `streams`.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::BoxFuture;
use knot_lasting::{Reader, Writer};
use knot_protocol::{agent::Open, backoff::Backoff};
use knot_ssh::{Entry, OpenError, ProgressFn, Session, Space};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use crate::failure::Failure;

/// The delays between attempts to reach a server.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// How many requests of each kind may wait to be read, and how many messages about one.
pub(super) const QUEUE_CAPACITY: usize = 16;
/// The most that a slow network adds to the time for which a request blocks all channels.
const MAX_LATENCY: Duration = Duration::from_secs(2);
const ENDED: &str = "the connection has ended";

/// A request to enter the space.
pub(super) struct Entering {
    pub(super) entry: Entry,
    pub(super) progress: mpsc::Sender<String>,
    pub(super) reply: oneshot::Sender<Result<(), String>>,
}

/// A request for one attempt to begin a stream.
pub(super) struct Opening {
    pub(super) open: Open,
    pub(super) reply: oneshot::Sender<Result<(Reader, Writer), Failure>>,
}

/// A space behind the servers of the API.
pub(super) struct RemoteSpace {
    entries: mpsc::Sender<Entering>,
    openings: mpsc::Sender<Opening>,
    /// Whether the space was entered, and nothing has failed since. Further channels then save a round trip.
    is_entered: AtomicBool,
    patience: Duration,
    latency: Duration,
}

impl Space for RemoteSpace {
    fn enter<'a>(
        &'a self,
        entry: Entry,
        progress: ProgressFn<'a>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if !self.is_entered.load(Relaxed) {
                self.ask_to_enter(entry, progress)
                    .await
                    .unwrap_or_else(|| Err(ENDED.to_owned()))?;
                self.is_entered.store(true, Relaxed);
            }
            Ok(())
        })
    }

    fn open<'a>(
        &'a self,
        open: &'a Open,
        progress: ProgressFn<'a>,
    ) -> BoxFuture<'a, Result<Session, OpenError>> {
        Box::pin(async move {
            match self.begin_patiently(open, progress).await {
                Ok((reader, writer)) => Session::lasting(open, reader, writer).await,
                Err(failure) => {
                    self.is_entered.store(false, Relaxed);
                    Err(open_error(&failure))
                }
            }
        })
    }

    fn patience(&self) -> Duration {
        self.patience
    }

    fn latency(&self) -> Duration {
        self.latency
    }
}

impl RemoteSpace {
    /// Returns the space, and its requests. `greeting` is how long it took to open a WebSocket.
    pub(super) fn new(
        patience: Duration,
        greeting: Duration,
    ) -> (Self, mpsc::Receiver<Entering>, mpsc::Receiver<Opening>) {
        let (entries, to_enter) = mpsc::channel(QUEUE_CAPACITY);
        let (openings, to_open) = mpsc::channel(QUEUE_CAPACITY);
        let (is_entered, latency) = (AtomicBool::new(false), MAX_LATENCY.min(2 * greeting));
        (Self { entries, openings, is_entered, patience, latency }, to_enter, to_open)
    }

    /// Returns `None` if the connection ends first.
    async fn ask_to_enter(
        &self,
        entry: Entry,
        print: ProgressFn<'_>,
    ) -> Option<Result<(), String>> {
        let (progress, mut messages) = mpsc::channel(QUEUE_CAPACITY);
        let (reply, replied) = oneshot::channel();
        self.entries.send(Entering { entry, progress, reply }).await.ok()?;
        while let Some(message) = messages.recv().await {
            print(message);
        }
        replied.await.ok()
    }

    /// Begins a stream. If no server can be reached, waits for as long as an open stream would.
    async fn begin_patiently(
        &self,
        open: &Open,
        progress: ProgressFn<'_>,
    ) -> Result<(Reader, Writer), Failure> {
        let first = match self.begin(open).await {
            Err(failure) if lacks_server(&failure) => failure,
            other => return other,
        };
        progress(format!("{first}; trying again"));
        let retried = async {
            let mut backoff = BACKOFF;
            loop {
                sleep(backoff.next_delay()).await;
                match self.begin(open).await {
                    Err(failure) if lacks_server(&failure) => {}
                    other => return other,
                }
            }
        };
        tokio::select! {
            retried = retried => retried,
            () = wait_awake(self.patience) => Err(first),
        }
    }

    async fn begin(&self, open: &Open) -> Result<(Reader, Writer), Failure> {
        let (reply, replied) = oneshot::channel();
        // If this fails, it drops `reply`.
        self.openings.send(Opening { open: open.clone(), reply }).await.ok();
        replied.await.unwrap_or_else(|_| Err(Failure::operation(ENDED)))
    }
}

/// Waits for at least a second. Time for which this process is suspended does not count.
pub(super) async fn wait_awake(duration: Duration) {
    for _ in 0..duration.as_secs().max(1) {
        sleep(Duration::from_secs(1)).await;
    }
}

/// Whether a request has failed on its way to a server that could serve it, and not behind that server.
fn lacks_server(failure: &Failure) -> bool {
    failure.is_transient() && !failure.has_code("agent_unreachable")
}

fn open_error(failure: &Failure) -> OpenError {
    match failure.code() {
        "not_running" => OpenError::NotRunning(failure.to_string()),
        "agent_unreachable" => OpenError::NoAgent(failure.to_string()),
        _ => OpenError::failed(failure.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_channel_waits_for_a_server_but_not_after_a_refusal() {
        let (space, _entries, mut openings) =
            RemoteSpace::new(Duration::from_secs(3_600), Duration::ZERO);
        let servers = async {
            for failure in [Failure::unreachable("no network"), Failure::operation("refused")] {
                assert!(openings.recv().await.unwrap().reply.send(Err(failure)).is_ok());
            }
        };
        let (open, progress) = (Open::Sftp, |_: String| {});
        let (opened, ()) = tokio::join!(space.open(&open, &progress), servers);
        assert_eq!(opened.err().unwrap().to_string(), "refused");
    }
}
