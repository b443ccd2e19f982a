//! The way into a service, for one command.

use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

use super::Error;

/// Both directions of a session with the agent's program in a service. Dropping both ends the session.
pub type CommandStream = (Pin<Box<dyn AsyncRead + Send>>, Pin<Box<dyn AsyncWrite + Send>>);

/// Why no command can run in a service.
#[derive(Debug, thiserror::Error)]
pub enum NotEntered {
    /// The driver cannot run commands in services.
    #[error("the space's platform cannot do that; use Docker or Podman")]
    Unsupported,
    /// No such service runs. Contains the names of those that do.
    #[error("{}; `knot space services` shows the state of each; for the space's own container, name no service", absence(.0))]
    Absent(Vec<String>),
    /// The agent's program is missing, too old, or has refused.
    #[error("{0}; restart the service, or try again if it is starting")]
    Unprepared(String),
    /// The engine has failed.
    #[error(transparent)]
    Engine(#[from] Error),
}

fn absence(running: &[String]) -> String {
    match running {
        [] => "no service of the space is running".to_owned(),
        names => format!("it is not among the running services ({})", names.join(", ")),
    }
}
