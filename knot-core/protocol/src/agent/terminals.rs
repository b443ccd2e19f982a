//! Messages to attach to terminals, which the agent keeps running without a viewer.
//!
//! Output bytes are counted from 0 over the life of a terminal, and input bytes from 0 for each
//! viewer. A viewer that loses its stream opens another one, through any server, and states how far
//! it got. So no byte is lost or repeated.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{CommandSpec, Exit, TerminalSize};
use crate::clock::Timestamp;

/// Maximum number of terminals in one space.
pub const MAX_TERMINALS: usize = 100;
/// Maximum number of viewers attached to one terminal.
pub const MAX_VIEWERS: usize = 32;
/// Maximum length of a terminal's name, in characters.
pub const MAX_TERMINAL_NAME: usize = 64;

/// Request to attach a viewer to a terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// Id of the terminal, chosen by the client that creates it.
    pub terminal: Uuid,
    /// What to run if there is no terminal with this id yet; `None` to attach only to an existing
    /// one.
    pub create: Option<NewTerminal>,
    /// Id of the viewer, the same for each of its streams. A new stream replaces the previous one.
    pub viewer: Uuid,
    /// Size of the viewer's window.
    pub size: TerminalSize,
    /// Number of output bytes that the viewer already has. `None` to start with a snapshot of the
    /// screen, also if the previous stream broke in the middle of a snapshot.
    pub resume_at: Option<u64>,
    /// Number of the viewer's input bytes that it knows to be acknowledged. The agent continues
    /// counting from here if it no longer knows the viewer.
    pub acked: u64,
}

/// Command and name of a new terminal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTerminal {
    /// Command to run. Its `terminal` field is ignored; the viewer's size applies.
    pub run: CommandSpec,
    /// Name of the terminal; if empty, that of the command. The agent changes a name that is
    /// already in use.
    pub name: String,
    /// Who creates the terminal. The agent only repeats it in [`TerminalInfo`].
    #[serde(default)]
    pub creator: TerminalCreator,
}

/// The kind of caller that has created a terminal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TerminalCreator {
    /// A user, with a session or an ordinary API token.
    User,
    /// The token that the space is confined to. The terminal ends when the token is deleted.
    ConfinedToken,
    /// The creator was not named, or is of a kind that this version does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Reply to [`Attach`], after [`super::Answer::Ready`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attached {
    /// Offset of the first output byte that follows; `None` if a snapshot comes first.
    pub resume_at: Option<u64>,
    /// Offset at which live output begins. Output before it is a replay: the viewer must not answer
    /// terminal queries in it, because the programs have stopped waiting.
    pub live_from: u64,
    /// Number of this viewer's input bytes that the agent has received. It expects the next one.
    pub acked: u64,
    /// Size of the terminal at `resume_at`.
    pub size: TerminalSize,
    /// Whether this viewer is active. Only the active viewer's terminal answers terminal queries
    /// from programs.
    pub active: bool,
}

/// Frames from a viewer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToTerminal {
    /// Input, at most [`super::MAX_CHUNK`] bytes. The agent skips bytes that it already has. A gap
    /// ends the stream.
    Input {
        /// Offset of the first byte.
        offset: u64,
        /// The input.
        bytes: Bytes,
    },
    /// The viewer's window was resized, and the terminal must follow.
    Resize(TerminalSize),
}

/// Frames to a viewer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromTerminal {
    /// A redraw of the whole screen follows, as the next `length` bytes of
    /// [`FromTerminal::Output`]. The viewer first resets its terminal. The redraw does not count as
    /// output: the byte after it has offset `at`.
    Snapshot {
        /// Offset of the first output byte after the redraw.
        at: u64,
        /// Length of the redraw, in bytes.
        length: u64,
    },
    /// Output, at most [`super::MAX_CHUNK`] bytes.
    Output(Bytes),
    /// Total number of this viewer's input bytes that the agent has received.
    Ack(u64),
    /// The terminal has this size from here on.
    Size(TerminalSize),
    /// Whether this viewer is active from here on.
    Active(bool),
    /// The command has ended, and all of its output was sent. This is the last frame.
    Ended(Exit),
    /// The agent is stopping, and ends all terminals. This is the last frame.
    Stopping,
    /// The viewer has opened another stream. This is the last frame.
    Replaced,
}

/// Entry in the list of terminals. The list is one frame, after [`super::Answer::Ready`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalInfo {
    /// Id of the terminal.
    pub id: Uuid,
    /// Name of the terminal, unique in its space.
    pub name: String,
    /// Short form of the command. For display only.
    pub command: String,
    /// Current size.
    pub size: TerminalSize,
    /// Number of attached viewers.
    pub viewers: u32,
    /// Time of creation.
    pub since: Timestamp,
    /// The creator of the terminal.
    #[serde(default)]
    pub creator: TerminalCreator,
}
