//! Streams to the agents of spaces, directly or through another server.

use std::time::Duration;

use futures_util::future::BoxFuture;
use knot_core::{
    agent::{Answer, Open, Refusal, Target},
    id::{Id, ServerId},
    model::Space,
    net::AgentRoute,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_spaces::home_queries::HomeQuery;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep, timeout},
};

/// How long it may take to open a stream to an agent, and then to receive the agent's first frame.
const OPEN_TIMEOUT: Duration = Duration::from_secs(12);

/// How long to keep reopening a stream that broke before the agent replied. The relay may have
/// failed, and servers need a moment to notice that.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before each of these retries.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Receives the bytes that a space's agent sends on one stream.
pub type AgentReader = Box<dyn AsyncRead + Send + Unpin>;
/// Sends bytes to a space's agent on one stream.
pub type AgentWriter = Box<dyn AsyncWrite + Send + Unpin>;

/// Opens streams to the agents of spaces, directly or through another server.
pub trait AgentConnector: Send + Sync {
    /// Opens a stream to the agent of a space's running generation. The caller sends the first
    /// frame, [`knot_core::agent::Open`], and drops both halves to end the session.
    fn open(
        &self,
        space: Id<Space>,
    ) -> BoxFuture<'_, Result<(AgentReader, AgentWriter), ReachError>>;

    /// Returns the route that a new stream to the agent of a space would take.
    fn route(&self, space: Id<Space>) -> AgentRoute;

    /// Sends a query to the home of a space. The reply begins with a
    /// [`knot_spaces::home_queries::HomeReply`]; drop the reader to cancel it.
    fn ask(
        &self,
        home: ServerId,
        query: HomeQuery,
    ) -> BoxFuture<'_, Result<AgentReader, ReachError>>;
}

/// Why no stream to an agent could be opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReachError {
    /// No generation of the space is running.
    #[error("the space is not running: start it first")]
    NotRunning,
    /// The space is running, but its agent is connected to no server that this one can reach.
    #[error(
        "the space is running, but no server that this one can reach has a connection to its \
         agent: {why}"
    )]
    NoAgent {
        /// The agent's last known state, and what to do.
        why: String,
    },
    /// The agent is connected, but opening a stream to it failed.
    #[error("cannot reach the space's agent: {0}; try again")]
    Failed(String),
}

/// A stream to the agent could not be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The agent could not be reached.
    #[error(transparent)]
    Reach(#[from] ReachError),
    /// The agent refused the request.
    #[error("{why}")]
    Refused {
        /// The kind of refusal, for programs.
        refusal: Refusal,
        /// The agent's message, for users.
        why: String,
    },
}

/// Opens a stream to the agent and sends `open` as its first frame.
pub(crate) async fn open(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    open: &Open,
) -> Result<(AgentReader, AgentWriter), ReachError> {
    let opened = timeout(OPEN_TIMEOUT, async {
        let (reader, mut writer) = reach.open(space).await?;
        let sent = wire::write_frame(&mut writer, open, MAX_AGENT_FRAME).await;
        sent.map_err(|error| ReachError::Failed(error.to_string()))?;
        Ok((reader, writer))
    });
    opened.await.unwrap_or_else(|_| Err(response_timeout()))
}

/// Opens a stream to the agent and waits until the agent is ready for what `open` requests. Also
/// returns the address that the agent listens on, if `open` asked it to listen.
pub(crate) async fn open_ready(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    open: &Open,
) -> Result<(AgentReader, AgentWriter, Option<Target>), Error> {
    let started = Instant::now();
    loop {
        match open_once(reach, space, open).await {
            Err(Error::Reach(ReachError::Failed(why))) if started.elapsed() < REOPEN_TIMEOUT => {
                tracing::debug!(%space, why, "stream to an agent broke, reopening");
                sleep(RETRY_DELAY).await;
            }
            other => return other,
        }
    }
}

async fn open_once(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    request: &Open,
) -> Result<(AgentReader, AgentWriter, Option<Target>), Error> {
    let (mut reader, writer) = open(reach, space, request).await?;
    let reply = timeout(OPEN_TIMEOUT, wire::read_frame(&mut reader, MAX_AGENT_FRAME));
    let lost = |why: String| Error::Reach(ReachError::Failed(why));
    match reply.await.map_err(|_| response_timeout())? {
        Ok(Some(Answer::Ready)) => Ok((reader, writer, None)),
        Ok(Some(Answer::Listening(at))) => Ok((reader, writer, Some(at))),
        Ok(Some(Answer::Refused { refusal, why })) => Err(Error::Refused { refusal, why }),
        Ok(None) => Err(lost("the agent closed the stream".to_owned())),
        Err(error) => Err(lost(error.to_string())),
    }
}

fn response_timeout() -> ReachError {
    ReachError::Failed("the agent did not respond in time".to_owned())
}
