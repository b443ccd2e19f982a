//! Terminals of a space, and the messages on the WebSocket of `GET /spaces/{space}/terminals/{terminal}`.
//!
//! The client's first message is a [`View`], as JSON text. After that, its binary messages are input, beginning with
//! the byte after those that [`Attached::acked`] counts. Its text messages are [`ClientMessage`]s. The server's
//! binary messages are output, or a snapshot that a [`ServerMessage::Snapshot`] has announced. Its text messages are
//! [`ServerMessage`]s. The last one is [`ServerMessage::Closed`], and the close code matches its reason.
//!
//! Output offsets count from the terminal's first byte, input offsets from the viewer's first byte. After a lost
//! connection, the client attaches again through any server, with the same viewer id and the offsets that it has
//! reached. No output or input is lost or duplicated.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

pub use super::exec::{Ended, TerminalSize};

/// How many bytes of output, including snapshots, the server sends before the client acknowledges them.
pub const WINDOW: u64 = 1 << 20;

/// The running terminals of a space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TerminalList {
    /// The terminals, oldest first.
    pub terminals: Vec<Terminal>,
}

/// A terminal of a space. It outlives connections, and ends with its command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Terminal {
    /// The terminal's identifier.
    pub id: Uuid,
    /// The terminal's name, unique within its space.
    pub name: String,
    /// A short form of its command.
    pub command: String,
    /// The terminal's size, which the active viewer sets.
    pub size: TerminalSize,
    /// The number of attached viewers.
    pub viewers: u32,
    /// When it was created.
    pub since: String,
}

/// Changes to a terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditTerminal {
    /// The new name, at most 64 characters.
    pub name: String,
}

/// Attaches to a terminal: the client's first message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = TerminalView)]
pub struct View {
    /// The terminal to create if none has this id yet; null to only attach to an existing one.
    pub create: Option<CreateTerminal>,
    /// The viewer's identifier: a random UUID that the client keeps while it shows the terminal.
    pub viewer: Uuid,
    /// The size of the viewer's window.
    pub size: TerminalSize,
    /// The number of output bytes that the viewer already has; null to start with a snapshot of the screen.
    pub resume_at: Option<u64>,
    /// The number of the viewer's input bytes that it knows to be acknowledged.
    #[serde(default)]
    pub acked: u64,
}

/// A terminal to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreateTerminal {
    /// The terminal's name; empty to name it after its command.
    #[serde(default)]
    pub name: String,
    /// The program and its arguments; empty for the user's login shell.
    #[serde(default)]
    pub command: Vec<String>,
    /// Environment variables to add to those of the space.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The working directory; null for the checkout, or else the home directory. A relative one begins there, and `~`
    /// is the home directory.
    #[serde(default)]
    pub directory: Option<String>,
    /// Whether ending the terminal ends all processes that its command has started: with SIGHUP, and 2 s later with
    /// SIGKILL. Viewers get the exit status only when none is left. Always so for a confined token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub job: bool,
}

/// A text message from a viewer, after the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TerminalClientMessage)]
pub enum ClientMessage {
    /// The viewer's window has a new size.
    Resize(TerminalSize),
    /// The number of bytes that the viewer has shown, of those received in binary messages on this connection. The
    /// server sends at most 1 MiB more than that.
    Ack(u64),
}

/// A text message from the server to a viewer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TerminalServerMessage)]
pub enum ServerMessage {
    /// The viewer is attached: the first message.
    Attached(Attached),
    /// The next bytes redraw the complete screen: discard the current one.
    Snapshot(Snapshot),
    /// The number of the viewer's input bytes that were received. Send later ones again after a lost connection.
    Ack(u64),
    /// The terminal's size from this point of the output.
    Size(TerminalSize),
    /// Whether this viewer is the active one from now on. Only the active viewer may answer terminal queries of
    /// programs.
    Active(bool),
    /// The connection ends: the last message.
    Closed(Closed),
}

/// Where a viewer's output and input continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attached {
    /// The offset of the first output byte that follows; null if a snapshot comes first.
    pub resume_at: Option<u64>,
    /// The offset at which live output begins. Output before it is a replay: do not answer terminal queries in it.
    pub live_from: u64,
    /// The number of the viewer's input bytes that were received. Continue with the next one.
    pub acked: u64,
    /// The size of the terminal.
    pub size: TerminalSize,
    /// Whether this viewer is the active one.
    pub active: bool,
}

/// Announces a snapshot of a terminal's screen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = TerminalSnapshot)]
pub struct Snapshot {
    /// The offset of the output byte that follows the snapshot.
    pub at: u64,
    /// The length of the snapshot, in bytes of the following binary messages.
    pub length: u64,
}

/// Why a viewer's connection ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Closed {
    /// The reason, for programs.
    pub reason: Reason,
    /// What happened, and what to do.
    pub detail: String,
    /// How the command ended, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<Ended>,
}

/// The reason why a viewer's connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TerminalOver)]
pub enum Reason {
    /// The command has ended. Close code 4000.
    Ended,
    /// The space is not running. Close code 4001.
    SpaceStopped,
    /// The session has ended, or the space is no longer shared with the caller. Close code 4002.
    AccessLost,
    /// The server is stopping: reconnect immediately. Close code 4003.
    ServerDraining,
    /// The terminal ended some time ago, or the space was restarted. Close code 4004.
    UnknownTerminal,
    /// The space's template disables terminals. Close code 4005.
    FeatureDisabled,
    /// The same viewer has opened another connection. Close code 4006.
    Replaced,
    /// The request cannot be fulfilled; `detail` contains the reason. Close code 4007.
    Refused,
    /// The space's agent could not be reached for 30 s: try again. Close code 4008.
    Unreachable,
}

impl Reason {
    /// Returns the close code of the WebSocket.
    pub fn close_code(self) -> u16 {
        match self {
            Self::Ended => 4_000,
            Self::SpaceStopped => 4_001,
            Self::AccessLost => 4_002,
            Self::ServerDraining => 4_003,
            Self::UnknownTerminal => 4_004,
            Self::FeatureDisabled => 4_005,
            Self::Replaced => 4_006,
            Self::Refused => 4_007,
            Self::Unreachable => 4_008,
        }
    }
}
