//! The space of a connection, as its endpoint provides it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use knot_lasting::Interruption;
use knot_protocol::{
    agent::{Answer, Open, Refusal, Target},
    wire::{self, MAX_AGENT_FRAME},
};
use tokio::io::{AsyncRead, AsyncWrite};

/// Receives the bytes that a space's agent sends in one session.
pub(super) type AgentReader = Box<dyn AsyncRead + Send + Unpin>;
/// Sends bytes to a space's agent in one session.
pub(super) type AgentWriter = Box<dyn AsyncWrite + Send + Unpin>;

/// Receives messages about what a user is waiting for.
pub type ProgressFn<'a> = &'a (dyn Fn(String) + Send + Sync);

/// One space, with the rights of one user. Errors contain the message for that user.
pub trait Space: Send + Sync {
    /// Waits until the space can be entered, and starts it if that is allowed.
    fn enter<'a>(
        &'a self,
        entry: Entry,
        progress: ProgressFn<'a>,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Opens a session with the agent, and starts nothing. Except for a command, waits until the agent is ready.
    /// Fills in the user of a listener.
    fn open<'a>(
        &'a self,
        open: &'a Open,
        progress: ProgressFn<'a>,
    ) -> BoxFuture<'a, Result<Session, OpenError>>;

    /// Adds to the cause of a failure what the user can do about it.
    fn explain(&self, why: String) -> String {
        why
    }

    /// Returns how long the endpoint waits for a server. Time limits for the space are longer by that much.
    fn patience(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns how long the way to a server usually delays a new session.
    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// Who enters a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A user at a terminal.
    Interactive,
    /// A command without a terminal, a file transfer or a forwarded port.
    Program,
}

/// A session with an agent.
pub struct Session {
    /// The data from the agent.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// The data to the agent.
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// The address that the agent listens on, if it was asked to listen.
    pub bound: Option<Target>,
}

/// Why no session could be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// No generation of the space is running.
    #[error("{0}")]
    NotRunning(String),
    /// The space is running, but its agent cannot be reached. Nothing has run.
    #[error("{0}")]
    NoAgent(String),
    /// The way to the agent broke before its answer.
    #[error("{0}")]
    Broken(String),
    /// The agent or a server has refused.
    #[error("{why}")]
    Refused {
        /// The kind of refusal, for programs.
        refusal: Refusal,
        /// The message for users.
        why: String,
    },
}

impl Session {
    /// Returns the session on a lasting stream that was opened for `open`, once the agent is ready.
    ///
    /// # Errors
    /// The agent has refused, or the stream was interrupted.
    pub async fn lasting(
        open: &Open,
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Self, OpenError> {
        let mut session = Self { reader: Box::new(reader), writer: Box::new(writer), bound: None };
        if matches!(open, Open::Exec(_)) {
            return Ok(session);
        }
        let broken =
            |why: &str| OpenError::Broken(format!("cannot reach the space's agent: {why}"));
        let answer = wire::read_frame(&mut session.reader, MAX_AGENT_FRAME).await;
        match answer {
            Ok(Some(Answer::Ready)) => Ok(session),
            Ok(Some(Answer::Listening(at))) => Ok(Self { bound: Some(at), ..session }),
            Ok(Some(Answer::Refused { refusal, why })) => Err(OpenError::Refused { refusal, why }),
            Ok(None) => Err(broken("the agent closed the stream")),
            Err(wire::Error::Stream(error)) => {
                Err(match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                    Some(Interruption::Revoked(why)) => OpenError::failed(why.clone()),
                    _ => broken(&error.to_string()),
                })
            }
            Err(error) => Err(broken(&error.to_string())),
        }
    }
}

impl OpenError {
    /// Returns a refusal that is not worth repeating.
    pub fn failed(why: String) -> Self {
        Self::Refused { refusal: Refusal::Failed, why }
    }
}
