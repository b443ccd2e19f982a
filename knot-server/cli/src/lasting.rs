//! Opens lasting streams to the agents of spaces, and resumes them through any server.
//!
//! A task of its own keeps each stream, until both ends are done with it. So a program must call [`Lasting::close`]
//! before it exits, or the agent waits for its return. [`orphans`] covers a program that cannot.

mod dialer;
mod history;
mod link;
pub(crate) mod orphans;
mod patience;
mod way;

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::future::pending;
use std::io::{self, IsTerminal as _};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use knot_api::routes::Entry;
use knot_input::duration;
use knot_lasting::{Budget, Reader, Stream, Writer, keep};
use knot_protocol::agent::Open;
use tokio::signal::unix::SignalKind;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::dialer::Dialer;
pub(crate) use self::history::History;
use self::link::Linked;
use self::orphans::Orphans;
pub(crate) use self::patience::Reconnect;
use self::way::Ways;
use crate::client::Client;
use crate::failure::Failure;
use crate::{termination, tty};

/// The memory for the large windows of all streams, in bytes.
const MEMORY: u64 = 64 << 20;
/// How long agents may take to confirm that streams are closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for work that has succeeded. Its links are empty, so the last frames only need to leave.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(10);
/// How long a stream must be out of reach before the user learns of it.
const REPORT_AFTER: Duration = Duration::from_secs(1);
/// How often to check for that.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Opens streams, and keeps them. Clones share them.
#[derive(Clone)]
pub(crate) struct Lasting(Rc<Shared>);

struct Shared {
    client: Client,
    budget: Budget,
    patience: Duration,
    ways: Ways,
    /// The streams that are not over.
    streams: RefCell<HashMap<Uuid, Stream>>,
    /// The tasks that keep them.
    tasks: TaskTracker,
    /// Exists from the first stream on, unless its process cannot start.
    orphans: OnceCell<Option<Orphans>>,
}

/// A new stream. Dropping both halves closes it.
pub(crate) struct Opened {
    pub(crate) stream: Stream,
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) history: Arc<History>,
}

impl Shared {
    fn orphans(&self) -> Option<&Orphans> {
        self.orphans.get()?.as_ref()
    }
}

impl Lasting {
    /// Uses the servers of this client, and the time limit of the environment.
    pub(crate) fn new(client: &Client) -> Result<Self, Failure> {
        Self::with_options(client, Reconnect::default())
    }

    /// Like [`Lasting::new`], for a command with an option for the time limit.
    pub(crate) fn with_options(client: &Client, options: Reconnect) -> Result<Self, Failure> {
        let tasks = TaskTracker::new();
        // A closed tracker still accepts tasks, and can be awaited.
        tasks.close();
        Ok(Self(Rc::new(Shared {
            client: client.clone(),
            budget: Budget::new(MEMORY),
            patience: options.patience()?,
            ways: Ways::default(),
            streams: RefCell::default(),
            tasks,
            orphans: OnceCell::new(),
        })))
    }

    pub(crate) fn client(&self) -> &Client {
        &self.0.client
    }

    /// Returns how long a stream waits for a connection.
    pub(crate) fn patience(&self) -> Duration {
        self.0.patience
    }

    /// Begins a stream with the purpose `open`. Nothing has run if this fails.
    pub(crate) async fn open(
        &self,
        entry: Entry<1>,
        space: &str,
        query: &[(&str, &str)],
        open: Open,
    ) -> Result<Opened, Failure> {
        let (history, seconds) = (Arc::new(History::default()), self.patience().as_secs());
        let (target, seconds) = (entry.at([space]), seconds.to_string());
        let beginning = [query, &[("patience", seconds.as_str())]].concat();
        let opened = Box::pin(link::open(self.client(), &target, &beginning, &history)).await?;
        let Linked { link, id, space_id } = opened.map_err(Failure::could_not_run)?;
        // A name can change before a resume.
        let space = space_id.as_deref().unwrap_or(space);
        self.client().discover_servers_if_due();
        // Before the purpose is sent, so that nothing runs unnoted.
        if let Some(orphans) = self.0.orphans.get_or_init(|| Orphans::start().ok()) {
            orphans.begun(self.client(), id, entry, space, query);
        }
        let (stream, reader, writer) = Stream::client(open, &self.0.budget);
        let key = Uuid::new_v4();
        self.0.streams.borrow_mut().insert(key, stream.clone());
        let (client, way) = (self.client().clone(), self.0.ways.to(space));
        let dialer = Dialer::new(client, way, entry, space, query, id, Arc::clone(&history));
        let (shared, kept) = (Rc::clone(&self.0), stream.clone());
        self.0.tasks.spawn_local(async move {
            keep(&kept, link, shared.patience, |attempt| Box::pin(dialer.dial(attempt))).await;
            shared.streams.borrow_mut().remove(&key);
            if let Some(orphans) = shared.orphans() {
                orphans.over(id);
            }
        });
        Ok(Opened { stream, reader, writer, history })
    }

    /// Runs the `work` of a command, reports lost connections, and closes the streams afterwards. Each of the
    /// `signals` still ends the program, but only after that.
    pub(crate) async fn supervise<T>(
        &self,
        signals: &[SignalKind],
        work: LocalBoxFuture<'_, Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let outcome = tokio::select! {
            biased;
            signal = termination::first_of(signals) => Err(signal),
            result = work => Ok(result),
            never = self.report_waiting() => never,
        };
        match outcome {
            Ok(Ok(_)) => {
                if let Some(orphans) = self.0.orphans() {
                    orphans.finished();
                }
                self.close_within(FLUSH_TIMEOUT).await;
            }
            _ => self.close().await,
        }
        outcome.map_err(termination::die)?
    }

    /// Says on a terminal that knot is reconnecting, and that it is back, once for all streams. Never returns.
    pub(crate) async fn report_waiting<T>(&self) -> T {
        if !io::stderr().is_terminal() {
            return pending().await;
        }
        let (limit, mut has_reported) = (duration::format(self.patience().as_secs()), false);
        loop {
            sleep(REPORT_INTERVAL).await;
            let longest = {
                let streams = self.0.streams.borrow();
                let open = streams.values().filter(|stream| stream.interruption().is_none());
                open.map(Stream::waited).max()
            };
            // The terminal may be in raw mode.
            match longest {
                Some(Some(waited)) if waited >= REPORT_AFTER && !has_reported => {
                    has_reported = true;
                    eprint!("\r\nknot: connection lost; reconnecting for up to {limit}\r\n");
                }
                Some(None) if has_reported => {
                    has_reported = false;
                    eprint!("\r\nknot: reconnected\r\n");
                    tty::request_redraw().await;
                }
                Some(_) => {}
                None => has_reported = false,
            }
        }
    }

    /// Waits briefly until the agents know of the streams whose halves were dropped.
    pub(crate) async fn close(&self) {
        self.close_within(CLOSE_TIMEOUT).await;
    }

    async fn close_within(&self, limit: Duration) {
        timeout(limit, self.0.tasks.wait()).await.ok();
    }
}
