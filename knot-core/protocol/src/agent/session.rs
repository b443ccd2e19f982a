//! Agent sessions: the purposes for which a server opens a stream to an agent, and the frames that
//! follow.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Attach, CommandSpec, Exit, TerminalSize, files};
use crate::wire;

/// Maximum number of connections that wait at a listener in the space. Further ones wait in the
/// socket's backlog.
pub const ACCEPT_QUEUE_CAPACITY: usize = 64;

/// First frame of an agent session, from the server: its purpose.
///
/// The session ends if the server stops the agent's half of the stream, resets its own half, or
/// loses the connection. The agent then closes the pipes of a command, or hangs up its terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Open {
    /// Run a command. [`ToAgent`] and [`FromAgent`] frames follow,
    /// until [`FromAgent::Exit`] or [`FromAgent::Failed`]. The server finishes its half when there
    /// is no more input.
    Exec(CommandSpec),
    /// Connect to a listener in the space, or to a host that the space can reach. An [`Answer`]
    /// follows. After [`Answer::Ready`], the stream carries the bytes of the connection, and each
    /// half ends separately.
    Connect(Target),
    /// Listen in the space for as long as the stream lives. An [`Answer`] follows:
    /// [`Answer::Listening`] on success, and then one [`Incoming`] for each connection.
    Listen {
        /// Id of the listener, which [`Open::Accept`] refers to. The opener of the stream picks it
        /// at random.
        listener: Uuid,
        /// Address to listen on. Port 0 picks a free port. An empty path creates a socket in a new
        /// directory.
        at: Target,
        /// The user who listens. Of this user's listeners on one Unix socket, the newest gets the
        /// connections.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        user: Option<Uuid>,
    },
    /// Accept a connection from a listener. The stream continues as for [`Open::Connect`].
    Accept {
        /// Id of the listener.
        listener: Uuid,
        /// Number of the connection, from [`Incoming`].
        connection: u64,
    },
    /// Serve files over the SSH file transfer protocol, version 3 (draft-ietf-secsh-filexfer-02).
    /// The agent runs the SFTP server of the space's image if there is one, and its own otherwise.
    /// The stream continues as for [`Open::Connect`].
    Sftp,
    /// Exchange datagrams with a UDP port of the space. An [`Answer`] follows. After
    /// [`Answer::Ready`], each frame is one datagram ([`Bytes`]), in both directions.
    Datagrams(u16),
    /// List the terminals of the space. After [`Answer::Ready`] comes one frame: a list of
    /// [`TerminalInfo`](super::TerminalInfo).
    Terminals,
    /// Attach to a terminal, and create it first if requested. After [`Answer::Ready`] comes one
    /// [`Attached`](super::Attached), and then [`ToTerminal`](super::ToTerminal) and
    /// [`FromTerminal`](super::FromTerminal) frames. The terminal outlives the stream.
    Attach(Attach),
    /// Rename a terminal. An [`Answer`] follows.
    Rename {
        /// Id of the terminal.
        terminal: Uuid,
        /// New name.
        name: String,
    },
    /// Hang up a terminal. An [`Answer`] follows.
    End(Uuid),
    /// Read or write the files of a volume or the home directory.
    Files {
        /// The operation.
        request: files::Request,
        /// The part of the tree to read.
        #[serde(default, skip_serializing_if = "files::Scope::is_default")]
        scope: files::Scope,
    },
}

/// Address to connect to or to listen on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// TCP port of a host.
    Tcp {
        /// Name or address of the host, as the space resolves it. For a listener, an empty host or
        /// `*` means all addresses.
        host: String,
        /// Port.
        port: u16,
    },
    /// Path of a Unix socket.
    Unix(String),
}

/// Reply to every [`Open`] except [`Open::Exec`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Success. The data that was requested follows.
    Ready,
    /// The listener is open at this address, with the actual port or path.
    Listening(Target),
    /// The request failed. Nothing follows.
    Refused {
        /// Category of the failure, for programs.
        refusal: Refusal,
        /// Message for users.
        why: String,
    },
}

/// Category of a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Nothing listens on the address.
    NotListening,
    /// The host is unknown or unreachable, or the requested object does not exist.
    NotFound,
    /// A limit on open connections or terminals is reached.
    TooMany,
    /// Any other failure.
    Failed,
}

/// First frame of a stream that an agent opens: a program in the space has connected to a port that
/// is forwarded to another space. An [`Answer`] follows. After [`Answer::Ready`], the stream
/// carries the bytes of the connection, and each half ends separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outgoing {
    /// Local port that the program connected to, as listed in the space's document.
    pub port: u16,
}

/// Announcement of a connection that a listener has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incoming {
    /// Number of the connection for [`Open::Accept`], valid for ten seconds.
    pub connection: u64,
    /// Address of the client; empty for a Unix socket.
    pub host: String,
    /// Port of the client; 0 for a Unix socket.
    pub port: u16,
}

/// Frames from the client of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToAgent {
    /// Bytes for stdin, at most [`MAX_CHUNK`](super::MAX_CHUNK).
    Stdin(Bytes),
    /// End of stdin. On a terminal, the agent types the end-of-file character, control-D by
    /// default.
    StdinEof,
    /// The terminal was resized.
    Resize(TerminalSize),
    /// Number of a signal for the session's process group, or on a terminal for its foreground
    /// process group. The agent ignores numbers without a POSIX or Linux name, including real-time
    /// signals.
    Signal(i32),
}

/// Frames to the client of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromAgent {
    /// Output of the terminal or on stdout, at most [`MAX_CHUNK`](super::MAX_CHUNK) bytes.
    Stdout(Bytes),
    /// Output on stderr, at most [`MAX_CHUNK`](super::MAX_CHUNK) bytes.
    Stderr(Bytes),
    /// The command has ended, and all of its output was sent. This is the last frame.
    ///
    /// Without a terminal, the agent waits until background processes have closed the outputs too,
    /// unless the command is [unattended](CommandSpec::unattended).
    Exit(Exit),
    /// The command could not be run, for this reason. This is the last frame.
    Failed(String),
}

/// Borrowed form of [`ToAgent`], for decoding without a copy.
#[derive(Deserialize)]
enum ToAgentIn<'a> {
    #[serde(borrow)]
    Stdin(&'a [u8]),
    StdinEof,
    Resize(TerminalSize),
    Signal(i32),
}

/// Borrowed form of [`FromAgent`], for decoding without a copy.
#[derive(Deserialize)]
enum FromAgentIn<'a> {
    #[serde(borrow)]
    Stdout(&'a [u8]),
    #[serde(borrow)]
    Stderr(&'a [u8]),
    Exit(Exit),
    Failed(String),
}

impl ToAgent {
    /// Decodes a frame from [`wire::read_raw`] without copying: the result shares its bytes.
    pub fn from_frame(frame: &Bytes) -> Result<Self, wire::Error> {
        Ok(match wire::decode(frame)? {
            ToAgentIn::Stdin(bytes) => Self::Stdin(frame.slice_ref(bytes)),
            ToAgentIn::StdinEof => Self::StdinEof,
            ToAgentIn::Resize(size) => Self::Resize(size),
            ToAgentIn::Signal(number) => Self::Signal(number),
        })
    }
}

impl FromAgent {
    /// Decodes a frame from [`wire::read_raw`] without copying: the result shares its bytes.
    pub fn from_frame(frame: &Bytes) -> Result<Self, wire::Error> {
        Ok(match wire::decode(frame)? {
            FromAgentIn::Stdout(bytes) => Self::Stdout(frame.slice_ref(bytes)),
            FromAgentIn::Stderr(bytes) => Self::Stderr(frame.slice_ref(bytes)),
            FromAgentIn::Exit(exit) => Self::Exit(exit),
            FromAgentIn::Failed(why) => Self::Failed(why),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_decode_without_copying() {
        let data = Bytes::from(vec![7; 300]);
        let size = TerminalSize { columns: 80, rows: 24 };
        for sent in [
            ToAgent::Stdin(data.clone()),
            ToAgent::StdinEof,
            ToAgent::Resize(size),
            ToAgent::Signal(15),
        ] {
            let frame = wire::encode(&sent).unwrap().into();
            assert_eq!(ToAgent::from_frame(&frame).unwrap(), sent);
        }
        for sent in [
            FromAgent::Stdout(data.clone()),
            FromAgent::Stderr(Bytes::new()),
            FromAgent::Exit(Exit::Signal(9)),
            FromAgent::Failed("no such program".to_owned()),
        ] {
            let frame = wire::encode(&sent).unwrap().into();
            assert_eq!(FromAgent::from_frame(&frame).unwrap(), sent);
        }
    }
}
