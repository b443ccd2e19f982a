//! The messages on the WebSocket of `GET /spaces/{space}/exec`, which runs a command.
//!
//! The client's first message is an [`Open`], as JSON text. After that, its binary messages are standard input, and
//! its text messages are [`ClientMessage`]s. Each binary message from the server starts with a byte that names the
//! stream, [`OUTPUT`] or [`ERROR_OUTPUT`]; the rest is data. The server's last message is its only text message, a
//! [`ServerMessage`].
//!
//! After that message, the server sends a close frame and keeps reading for a limited time, until the client's close
//! frame arrives. If it closed the socket with unread input, the kernel would reset the connection and discard the
//! message.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The first byte of a binary message from the server that contains stdout, or terminal output.
pub const OUTPUT: u8 = 1;

/// The first byte of a binary message from the server that contains stderr.
pub const ERROR_OUTPUT: u8 = 2;

/// Returns the variables with which git keeps the text that it proposes, because no editor works without a terminal.
///
/// An editor from `git -c` or from the command's own variables still runs; one from a file of settings does not.
/// `GIT_CONFIG_COUNT` would do that too, but would replace the space's own value.
pub fn editors_without_terminal() -> [(&'static str, String); 3] {
    let editor = |key: &str, variable: &str| {
        format!(
            r#"case $(git config --show-origin {key}) in command*) e=$(git config {key});; *) e=${variable};; esac; sh -c "${{e:-true}} \"\$@\"" editor"#
        )
    };
    [
        ("EDITOR", "true".to_owned()),
        ("GIT_EDITOR", editor("core.editor", "EDITOR")),
        ("GIT_SEQUENCE_EDITOR", editor("sequence.editor", "GIT_EDITOR")),
    ]
}

/// The command to run: the client's first message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Open {
    /// The program and its arguments; empty for the user's login shell.
    pub command: Vec<String>,
    /// Environment variables to add to those of the space.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The working directory; null for the checkout, or else the home directory. A relative one begins there, and `~`
    /// is the home directory.
    pub directory: Option<String>,
    /// The size of the terminal to run the command on; null to run it without a terminal.
    pub terminal: Option<TerminalSize>,
    /// Seconds after which the space's agent kills the command with all its processes, even if the connection is lost.
    /// The signal 9 does the same at once. The last message is then the exit by signal 9, or `failed` if some still run.
    ///
    /// Such a command ends with its first process: programs that it leaves in the background keep running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TerminalSize {
    /// The number of columns.
    pub columns: u16,
    /// The number of rows.
    pub rows: u16,
}

/// A text message from the client, after the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientMessage {
    /// The client has closed standard input. Always true.
    EndOfInput(bool),
    /// The client's terminal has a new size.
    Resize(TerminalSize),
    /// A signal for the command, by its number on Linux.
    Signal(i32),
}

/// The server's last message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServerMessage {
    /// The command has ended.
    Exit(Ended),
    /// The command could not be started, or the connection to it was lost. The string says why, and what to do.
    Failed(String),
}

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Ended {
    /// The exit status.
    Code(i32),
    /// The number of the signal that ended it.
    Signal(i32),
}
