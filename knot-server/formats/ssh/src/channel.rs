//! Copies data between an SSH channel and a stream to the space's agent.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use knot_protocol::agent::{Exit, MAX_CHUNK};
use russh::{
    ChannelWriteHalf, Sig,
    server::{Handle, Msg},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Mutex,
    time::timeout,
};

use super::{
    connection::{ChannelState, Connection},
    run_until,
    space::{AgentReader, AgentWriter},
};

/// How long a program in a space may take to read what a client had sent before it closed a channel.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Linux numbers of the signals that clients can name.
const SIGNALS: [(&str, i32); 15] = [
    ("HUP", 1),
    ("INT", 2),
    ("QUIT", 3),
    ("ILL", 4),
    ("ABRT", 6),
    ("FPE", 8),
    ("KILL", 9),
    ("USR1", 10),
    ("SEGV", 11),
    ("USR2", 12),
    ("PIPE", 13),
    ("ALRM", 14),
    ("TERM", 15),
    ("CONT", 18),
    ("WINCH", 28),
];

/// Copies a channel's data in both directions until both have ended, or the client closes the channel.
/// Sends EOF to the client when the space's side ends.
pub(super) async fn pump(
    connection: &Connection,
    state: &ChannelState,
    out: &ChannelWriter,
    mut reader: AgentReader,
    mut writer: AgentWriter,
) {
    let outgoing = run_until(&state.closed, async {
        let complete = copy_out(out, &mut reader).await;
        complete && out.eof().await.is_ok()
    });
    let incoming = async {
        let copying = copy_in(state, &mut writer);
        tokio::pin!(copying);
        if let Some(complete) = run_until(&state.closed, copying.as_mut()).await {
            return complete;
        }
        // Clients close the channel once they have sent everything. The space may still read it.
        state.inbox.end();
        let rest = run_until(&connection.abort, copying);
        let limit = DELIVERY_TIMEOUT.saturating_add(connection.patience());
        matches!(timeout(limit, rest).await, Ok(Some(true)))
    };
    tokio::pin!(outgoing, incoming);
    // One direction may last much longer than the other. If one breaks, both end.
    tokio::select! {
        complete = &mut outgoing => if complete != Some(false) { incoming.await; },
        complete = &mut incoming => if complete { outgoing.await; },
    }
}

/// Writes to a client on one channel.
pub(super) struct ChannelWriter {
    pub(super) half: ChannelWriteHalf<Msg>,
    pub(super) handle: Handle,
    /// Whether EOF was sent. Strict clients disconnect if data or another EOF follows.
    has_sent_eof: Mutex<bool>,
}

impl ChannelWriter {
    pub(super) fn new(half: ChannelWriteHalf<Msg>, handle: Handle) -> Self {
        Self { half, handle, has_sent_eof: Mutex::new(false) }
    }

    /// Writes to the command's standard output. Waits until the client accepts the data.
    pub(super) async fn write_stdout(&self, bytes: Bytes) -> Result<(), russh::Error> {
        let has_sent_eof = self.has_sent_eof.lock().await;
        if *has_sent_eof { Ok(()) } else { self.half.data_bytes(bytes).await }
    }

    pub(super) async fn write_stderr(&self, bytes: Bytes) -> Result<(), russh::Error> {
        let has_sent_eof = self.has_sent_eof.lock().await;
        if *has_sent_eof { Ok(()) } else { self.half.extended_data_bytes(1, bytes).await }
    }

    /// Ends the output, unless it has ended. Later writes are dropped.
    pub(super) async fn eof(&self) -> Result<(), russh::Error> {
        let mut has_sent_eof = self.has_sent_eof.lock().await;
        if !*has_sent_eof {
            self.half.eof().await?;
            *has_sent_eof = true;
        }
        Ok(())
    }

    /// Prints a message for the user: on the terminal, or on standard error if there is none.
    pub(super) async fn print(&self, terminal: bool, message: &str) {
        let line = Bytes::from(match terminal {
            true => format!("\r\nknot: {message}\r\n"),
            false => format!("knot: {message}\n"),
        });
        // Fails only if the client has disconnected.
        let _ = match terminal {
            true => self.write_stdout(line).await,
            false => self.write_stderr(line).await,
        };
    }

    /// Sends the exit status and closes the channel, in the order that clients rely on.
    pub(super) async fn end(&self, end: Exit) {
        let sent = match end {
            Exit::Code(code) => {
                let status = u32::from_ne_bytes(code.to_ne_bytes());
                self.half.exit_status(status).await.is_ok()
            }
            Exit::Signal(signal) => {
                let (id, name) = (self.half.id(), signal_name(signal));
                let signalled =
                    self.handle.exit_signal_request(id, name, false, String::new(), String::new());
                signalled.await.is_ok()
            }
        };
        if sent && self.eof().await.is_ok() {
            let _ = self.half.close().await;
        }
    }
}

/// Copies bytes from the agent to the client. Returns whether the stream ended without an error.
pub(super) async fn copy_out(out: &ChannelWriter, reader: &mut AgentReader) -> bool {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(MAX_CHUNK);
        match reader.read_buf(&mut buffer).await {
            Ok(0) => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
        if out.write_stdout(buffer.split().freeze()).await.is_err() {
            return false;
        }
    }
}

/// Copies bytes from the client to the agent. Returns whether the stream ended without an error.
pub(super) async fn copy_in(state: &ChannelState, writer: &mut AgentWriter) -> bool {
    while let Some(data) = state.inbox.next().await {
        if writer.write_all(&data).await.is_err() {
            return false;
        }
    }
    writer.shutdown().await.is_ok()
}

/// Returns the number of a signal that a client names, or `None` if it is unknown.
pub(super) fn signal_number(signal: &Sig) -> Option<i32> {
    let name = match signal {
        Sig::ABRT => "ABRT",
        Sig::ALRM => "ALRM",
        Sig::FPE => "FPE",
        Sig::HUP => "HUP",
        Sig::ILL => "ILL",
        Sig::INT => "INT",
        Sig::KILL => "KILL",
        Sig::PIPE => "PIPE",
        Sig::QUIT => "QUIT",
        Sig::SEGV => "SEGV",
        Sig::TERM => "TERM",
        Sig::USR1 => "USR1",
        Sig::Custom(name) => name.split('@').next().unwrap_or_default(),
    };
    SIGNALS.iter().find(|(known, _)| *known == name).map(|(_, number)| *number)
}

fn signal_name(number: i32) -> Sig {
    match number {
        1 => Sig::HUP,
        2 => Sig::INT,
        3 => Sig::QUIT,
        4 => Sig::ILL,
        6 => Sig::ABRT,
        8 => Sig::FPE,
        9 => Sig::KILL,
        10 => Sig::USR1,
        11 => Sig::SEGV,
        12 => Sig::Custom("USR2".to_owned()),
        13 => Sig::PIPE,
        14 => Sig::ALRM,
        15 => Sig::TERM,
        other => Sig::Custom(format!("{other}@knot")),
    }
}
