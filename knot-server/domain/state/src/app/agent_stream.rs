//! Streams to the agents of spaces, directly or through another server.

use std::{convert::Infallible, future::pending, time::Duration};

use bytes::Bytes;
use futures_util::{TryStreamExt as _, future::BoxFuture, stream::BoxStream};
use knot_core::{
    agent::{
        Answer, Command, CommandSpec, Exit, FromAgent, Job, MAX_CHUNK, Open, Refusal, ToAgent,
    },
    id::{Id, ServerId},
    model::{Space, User},
    net::AgentRoute,
    replica::{CausalityToken, Doc},
    wire::{self, MAX_AGENT_FRAME},
};
use knot_engine::Platform;
use knot_facts::{
    home_queries::{HomeQuery, ServiceLogQuery},
    pauses::Pause,
};
use knot_records::SpaceStatus;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

/// How long it may take to open a stream to an agent, and then to receive the agent's first frame.
const OPEN_TIMEOUT: Duration = Duration::from_secs(12);

/// How long a new stream waits for the end of a pause. Clients wait a minute for a response.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(50);

/// How long a home may take to start a helper. Clients wait a minute for a response.
const HELPER_TIMEOUT: Duration = Duration::from_secs(55);

/// How long to keep reopening a stream that broke before the agent replied. The relay may have
/// failed, and servers need a moment to notice that.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before each of these retries.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What users read about a space whose agent has reached no server for some time.
pub const AGENT_MISSING: &str = "the agent reaches no server: check that it runs; the space's \
                                 log names the addresses that it tries over UDP";
/// Why a stream whose route is lost was given up.
pub const ROUTE_LOST: &str = "the route to the agent is silent";

/// Returns [`AGENT_MISSING`], or the advice for an agent that the servers refuse, or for a space without a log, whose
/// agent a user starts.
#[must_use]
pub fn missing_agent(status: &SpaceStatus, is_refused: bool) -> &'static str {
    match (is_refused, status.driver == Platform::Manual.as_str()) {
        (true, false) => "the agent is too old for the servers: run `knot space restart`",
        (true, true) => {
            "the agent is too old for the servers: run `knot space restart --no-wait`, and then the new \
             command that `knot space agent-command` prints, with a current agent"
        }
        (false, false) => AGENT_MISSING,
        (false, true) => {
            "the agent reaches no server: if it runs, its output names the addresses that it tries over UDP; \
             if it has ended, run `knot space restart --no-wait`, and then the new command that \
             `knot space agent-command` prints"
        }
    }
}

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

    /// Like [`AgentConnector::open`]. The token is cancelled when the route of the stream is
    /// [lost](knot_core::net::RoutedStream::lost).
    fn open_routed(
        &self,
        space: Id<Space>,
    ) -> BoxFuture<'_, Result<(AgentReader, AgentWriter, CancellationToken), ReachError>> {
        Box::pin(async move {
            let (reader, writer) = self.open(space).await?;
            Ok((reader, writer, CancellationToken::new()))
        })
    }

    /// Opens a stream on which the home of a space serves its files to `user`. It continues as after [`Open::Sftp`].
    fn open_files(
        &self,
        _home: ServerId,
        _space: Id<Space>,
        _user: Id<User>,
        _scope: FileScope,
    ) -> BoxFuture<'_, Result<(AgentReader, AgentWriter), ReachError>> {
        Box::pin(async { Err(ReachError::NotRunning) })
    }

    /// Opens a stream to a service, through the home of its space. That sends an [`Answer`], and then expects
    /// [`Open::Exec`]. An error says why, and what to do.
    fn open_service(
        &self,
        _home: ServerId,
        _space: Id<Space>,
        _service: String,
    ) -> BoxFuture<'_, Result<(AgentReader, AgentWriter), String>> {
        Box::pin(async { Err("this server reaches no services; use another one".to_owned()) })
    }

    /// Returns why a space could not start again on its home's engine, once the home has the changes that were `seen`.
    fn obstacle(
        &self,
        _home: ServerId,
        _space: Id<Space>,
        _seen: CausalityToken,
    ) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }

    /// Returns why the agent of a space stands still, if its home has paused it.
    fn pause(&self, _space: Id<Space>) -> Option<Pause> {
        None
    }

    /// Returns the route that a new stream to the agent of a space would take.
    fn route(&self, space: Id<Space>) -> AgentRoute;

    /// Sends a query to the home of a space. The reply begins with a
    /// [`knot_facts::home_queries::HomeReply`]; drop the reader to cancel it.
    fn ask(
        &self,
        home: ServerId,
        query: HomeQuery,
    ) -> BoxFuture<'_, Result<AgentReader, ReachError>>;

    /// Like [`AgentConnector::ask`], for the log of a service.
    fn ask_for_service_log(
        &self,
        _home: ServerId,
        _query: ServiceLogQuery,
    ) -> BoxFuture<'_, Result<AgentReader, ReachError>> {
        Box::pin(async { Ok(Box::new(tokio::io::empty()) as AgentReader) })
    }
}

/// Why no stream to an agent could be opened.
#[derive(Clone, Debug, thiserror::Error)]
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
pub enum Error {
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

/// A stream to an agent.
pub struct Session {
    /// The data from the agent.
    pub reader: AgentReader,
    /// The data to the agent.
    pub writer: AgentWriter,
    /// Cancelled when new streams take another route. This one then waits for the network.
    pub lost: CancellationToken,
}

/// Opens a stream to the agent, after the end of a pause. The caller sends the first frame.
pub async fn connect(reach: &dyn AgentConnector, space: Id<Space>) -> Result<Session, ReachError> {
    let started = Instant::now();
    loop {
        match reach.pause(space) {
            Some(pause) if started.elapsed() > PAUSE_TIMEOUT => {
                return Err(ReachError::Failed(format!("the space is {pause}")));
            }
            Some(_) => sleep(RETRY_DELAY).await,
            None => match timeout(OPEN_TIMEOUT, reach.open_routed(space)).await {
                Ok(Ok((reader, writer, lost))) => return Ok(Session { reader, writer, lost }),
                _ if reach.pause(space).is_some() => {}
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(response_timeout()),
            },
        }
    }
}

/// Opens a stream to the agent and sends `open` as its first frame.
pub async fn open(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    open: &Open,
) -> Result<Session, ReachError> {
    send_first(reach, space, open).await
}

/// Opens a stream to the agent and waits until the agent is ready for what `open` requests.
pub async fn open_ready(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    open: &Open,
) -> Result<Session, Error> {
    match ask(reach, space, open).await? {
        (Answer::Ready | Answer::Listening(_), session) => Ok(session),
        (Answer::Refused { refusal, why }, _) => Err(Error::Refused { refusal, why }),
    }
}

/// Like [`ask_once`], and repeats the request for a moment if its stream breaks.
pub async fn ask<R: DeserializeOwned + Send>(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    request: &(impl Serialize + Sync),
) -> Result<(R, Session), ReachError> {
    let started = Instant::now();
    loop {
        match ask_once(reach, space, request).await {
            Err(ReachError::Failed(why)) if started.elapsed() < REOPEN_TIMEOUT => {
                tracing::debug!(%space, why, "stream to an agent broke, reopening");
                sleep(RETRY_DELAY).await;
            }
            other => return other,
        }
    }
}

/// Opens a stream with `request` as its first frame. Returns the agent's first frame, and the rest of the stream.
pub async fn ask_once<R: DeserializeOwned + Send>(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    request: &(impl Serialize + Sync),
) -> Result<(R, Session), ReachError> {
    let mut session = send_first(reach, space, request).await?;
    let reply = wire::read_frame::<_, R>(&mut session.reader, MAX_AGENT_FRAME);
    let reply = timeout(OPEN_TIMEOUT, session.lost.run_until_cancelled(reply)).await;
    let why = match reply.map_err(|_| response_timeout())? {
        Some(Ok(Some(reply))) => return Ok((reply, session)),
        Some(Ok(None)) => "the agent closed the stream".to_owned(),
        Some(Err(error)) => error.to_string(),
        None => ROUTE_LOST.to_owned(),
    };
    Err(ReachError::Failed(why))
}

/// The size from which further error messages of a program are dropped, in bytes.
pub const MAX_ERRORS: usize = 4 << 10;

/// The reason why a program in a space has not succeeded.
#[derive(Debug)]
pub enum RunError {
    /// The agent could not be reached.
    Reach(ReachError),
    /// The time limit has passed.
    Late,
    /// The program has ended with this status, and with this text on stderr.
    Exit(Exit, String),
    /// The program could not start, or its input or its output has failed, with this message.
    Other(String),
}

/// Runs a program in a space, and passes its stdout to `output`. That does not count as use of the space. At the time
/// limit, this returns, and the agent kills the program.
pub async fn run(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    words: Vec<String>,
    limit: Duration,
    mut input: BoxStream<'_, Result<Bytes, String>>,
    mut output: impl FnMut(&[u8]) -> Result<(), String> + Send,
) -> Result<(), RunError> {
    let deadline = Instant::now() + limit;
    let exec = Open::Exec(CommandSpec {
        command: Command::Program(words),
        unattended: true,
        job: Some(Job::limited_to(limit.as_secs())),
        ..CommandSpec::default()
    });
    let opened = timeout_at(deadline, open(reach, space, &exec)).await;
    let Session { mut reader, mut writer, .. } =
        opened.map_err(|_| RunError::Late)?.map_err(RunError::Reach)?;
    let send = async {
        let mut is_open = true;
        while is_open && let Some(piece) = input.try_next().await? {
            for chunk in piece.chunks(MAX_CHUNK) {
                let frame = ToAgent::Stdin(piece.slice_ref(chunk));
                is_open &= wire::write_frame(&mut writer, &frame, MAX_AGENT_FRAME).await.is_ok();
            }
        }
        // If a write has failed, the reply has the cause.
        wire::write_frame(&mut writer, &ToAgent::StdinEof, MAX_AGENT_FRAME).await.ok();
        pending::<Result<Infallible, String>>().await
    };
    let receive = async {
        let mut errors = Vec::<u8>::new();
        while let Ok(Some(frame)) =
            wire::read_frame::<_, FromAgent>(&mut reader, MAX_AGENT_FRAME).await
        {
            match frame {
                FromAgent::Stdout(data) => output(&data).map_err(RunError::Other)?,
                FromAgent::Stderr(data) if errors.len() < MAX_ERRORS => {
                    errors.extend_from_slice(&data);
                }
                FromAgent::Stderr(_) => {}
                FromAgent::Exit(Exit::Code(0)) => return Ok(()),
                FromAgent::Exit(exit) => {
                    let errors = String::from_utf8_lossy(&errors);
                    return Err(RunError::Exit(exit, errors.trim().to_owned()));
                }
                FromAgent::Failed(why) => return Err(RunError::Other(why)),
            }
        }
        Err(RunError::Other("lost the connection to the space's agent: try again".to_owned()))
    };
    tokio::select! {
        Err(why) = send => Err(RunError::Other(why)),
        received = timeout_at(deadline, receive) => received.unwrap_or(Err(RunError::Late)),
    }
}

/// The files of a space that its home serves through a helper.
#[derive(Clone, Copy, Debug)]
pub enum FileScope {
    /// All that survive a stop. The space must not run.
    Stopped,
    /// Those of the unused volumes, for reading. The space may run.
    Unused,
}

/// Opens an SFTP session at the home of a space, and waits for its helper. Only the space's owner gets one.
pub async fn open_files(
    reach: &dyn AgentConnector,
    space: &Doc<Space>,
    user: Id<User>,
    scope: FileScope,
) -> Result<Session, Error> {
    if space.owner() != user {
        return Err(ReachError::NotRunning.into());
    }
    let stream = reach.open_files(space.placement.server, space.id(), user, scope);
    let failed = |why: &str| Error::Refused { refusal: Refusal::Failed, why: why.to_owned() };
    let opened = timeout(HELPER_TIMEOUT, async {
        let (mut reader, writer) = stream.await?;
        match wire::read_frame(&mut reader, MAX_AGENT_FRAME).await {
            Ok(Some(Answer::Ready)) => {
                Ok(Session { reader, writer, lost: CancellationToken::new() })
            }
            Ok(Some(Answer::Refused { refusal, why })) => Err(Error::Refused { refusal, why }),
            _ => Err(failed("the space's home has not opened its files: try again")),
        }
    });
    let late = "the space's home has not opened its files in time: try again";
    opened.await.unwrap_or_else(|_| Err(failed(late)))
}

async fn send_first(
    reach: &dyn AgentConnector,
    space: Id<Space>,
    first: &(impl Serialize + Sync),
) -> Result<Session, ReachError> {
    let mut session = connect(reach, space).await?;
    let sent =
        timeout(OPEN_TIMEOUT, wire::write_frame(&mut session.writer, first, MAX_AGENT_FRAME));
    let sent = sent.await.map_err(|_| response_timeout())?;
    sent.map_err(|error| ReachError::Failed(error.to_string()))?;
    Ok(session)
}

fn response_timeout() -> ReachError {
    ReachError::Failed("the agent did not respond in time".to_owned())
}

#[cfg(test)]
mod tests {
    use std::{future::ready, ops::Range};

    use super::*;

    /// An agent that is paused in this time. Until its end, each attempt fails after a second. It never replies.
    struct Agent(Range<Instant>);

    impl AgentConnector for Agent {
        fn open(
            &self,
            _: Id<Space>,
        ) -> BoxFuture<'_, Result<(AgentReader, AgentWriter), ReachError>> {
            Box::pin(async {
                if Instant::now() < self.0.end {
                    sleep(Duration::from_secs(1)).await;
                    return Err(ReachError::NoAgent { why: AGENT_MISSING.to_owned() });
                }
                let silence = futures_util::stream::pending::<std::io::Result<&[u8]>>();
                Ok((
                    Box::new(tokio_util::io::StreamReader::new(silence)) as AgentReader,
                    Box::new(tokio::io::sink()) as AgentWriter,
                ))
            })
        }

        fn pause(&self, _: Id<Space>) -> Option<Pause> {
            self.0.contains(&Instant::now()).then_some(Pause::Backup)
        }

        fn route(&self, _: Id<Space>) -> AgentRoute {
            AgentRoute::None
        }

        fn ask(&self, _: ServerId, _: HomeQuery) -> BoxFuture<'_, Result<AgentReader, ReachError>> {
            Box::pin(ready(Err(ReachError::NotRunning)))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_of_an_agent_that_hangs_ends_at_its_time_limit() {
        let (agent, limit) = (Agent(Instant::now()..Instant::now()), Duration::from_secs(60));
        let input = Box::pin(futures_util::stream::empty());
        let ran = run(&agent, Id::default(), Vec::new(), limit, input, |_| Ok(())).await;
        assert!(matches!(ran, Err(RunError::Late)), "{ran:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_stream_waits_for_the_end_of_a_pause() {
        let failure = async |seconds: Range<u64>| {
            let at = |seconds| Instant::now() + Duration::from_secs(seconds);
            let agent = Agent(at(seconds.start)..at(seconds.end));
            open(&agent, Id::default(), &Open::Sftp).await.err().map(|error| error.to_string())
        };
        assert_eq!((failure(0..20).await, failure(1..20).await), (None, None));
        assert!(failure(0..600).await.unwrap().contains("the space is paused for a backup"));
        assert!(failure(5..20).await.unwrap().contains(AGENT_MISSING));
    }
}
