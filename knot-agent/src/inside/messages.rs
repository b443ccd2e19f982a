//! The lines of JSON on the agent's socket. Both ends come with the same agent, so they need no version.

use std::io;

use knot_protocol::agent::query::Listener;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
};

use crate::editor::windows::Task;

/// Maximum length of a line to the agent, in bytes.
const MAX_LINE: usize = 64 << 10;

/// The first line of a connection.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    Status,
    Ports,
    Postpone {
        minutes: Option<u32>,
    },
    /// The address of a port, or else of the space's page.
    Address {
        port: Option<u16>,
    },
    /// A task for the editor's current window.
    Editor(Task),
    /// A command that needs the rights of a user.
    Other,
    /// [`ToWindow`] and [`FromWindow`] follow in place of an [`Outcome`].
    Window,
}

/// The reply to a request, as a text for users.
pub(super) type Outcome = Result<String, String>;

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ToWindow {
    State(State),
    /// Lines of `postAttachCommand`.
    Output(String),
    Order {
        id: u64,
        task: Task,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FromWindow {
    /// The user has recently typed or clicked.
    Work {
        has_focus: bool,
    },
    Done {
        id: u64,
        outcome: Outcome,
    },
}

/// The state of the space, for a window.
#[derive(Clone, PartialEq, Serialize)]
pub(super) struct State {
    pub(super) name: String,
    pub(super) ports: Vec<Listener>,
    pub(super) problems: Vec<String>,
    pub(super) warning: Option<Warning>,
}

/// A stop that is near.
#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Warning {
    /// Changes whenever the user needs another notification.
    pub(super) id: String,
    pub(super) left: String,
    pub(super) cause: &'static str,
    pub(super) may_postpone: bool,
}

/// The agent's end of a connection.
pub(super) struct Peer {
    stream: BufReader<UnixStream>,
    line: Vec<u8>,
}

impl Peer {
    pub(super) fn new(stream: UnixStream) -> Self {
        Self { stream: BufReader::new(stream), line: Vec::new() }
    }

    /// Fails at the end of the stream. A cancelled call loses nothing.
    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let room = MAX_LINE.saturating_sub(self.line.len());
        (&mut self.stream).take(room as u64).read_until(b'\n', &mut self.line).await?;
        Ok(serde_json::from_slice(&std::mem::take(&mut self.line))?)
    }

    pub(super) async fn write(&mut self, message: &impl Serialize) -> io::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        self.stream.get_mut().write_all(line.as_bytes()).await
    }
}
