//! Attaches to the terminal of a command: types into it, and collects its output.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use knot_api::routes;
use knot_api::terminals::{
    Attached, ClientMessage, Closed, CreateTerminal, Reason, ServerMessage, TerminalSize, View,
};
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use super::{
    call::{Answer, Call},
    excerpt::Excerpt,
};
use crate::{
    client::Liveness,
    exit_status::shell_status,
    failure::Failure,
    websocket::{self, NO_WAIT, WebSocket, text},
};

const SIZE: TerminalSize = TerminalSize { columns: 160, rows: 50 };
/// How long a server may take to attach to a terminal, and to confirm input.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for more of the output that exists already.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(1);
/// How many bytes to ask for if the agent has dropped the beginning. It keeps 2 MiB, and the command may add more.
const RECENT_OUTPUT: u64 = 3 << 19;

/// A viewer of a terminal. If it attaches again, the agent repeats neither the command nor the input.
pub(super) struct Viewer {
    id: Uuid,
    terminal: Uuid,
    pub(super) create: Option<CreateTerminal>,
    pub(super) input: Vec<u8>,
}

impl Viewer {
    pub(super) fn new(terminal: Uuid) -> Self {
        Self { id: Uuid::new_v4(), terminal, create: None, input: Vec::new() }
    }

    /// Returns the output from the argument `offset` on, when the command ends or after `wait`.
    pub(super) async fn watch(&self, call: &Call<'_>, wait: Duration) -> Answer {
        let wanted = call.arguments.number("offset").unwrap_or(0);
        let (mut socket, mut attached) = self.attach(call, wanted).await?;
        let recent = attached.live_from.saturating_sub(RECENT_OUTPUT);
        if attached.resume_at.is_none() && wanted < recent {
            (socket, attached) = self.attach(call, recent).await?;
        }
        let mut acked = attached.acked;
        let unsent = usize::try_from(acked).ok().and_then(|count| self.input.get(count..));
        if let Some(unsent) = unsent.filter(|bytes| !bytes.is_empty()) {
            socket.send(Message::binary(unsent.to_vec())).await.map_err(|_| lost())?;
        }
        let first = attached.resume_at.unwrap_or(attached.live_from);
        let last = call.arguments.number("length").map_or(u64::MAX, |n| first.saturating_add(n));
        let (mut output, mut offset, began) = (Excerpt::default(), first, Instant::now());
        // The bytes that have arrived, and those of a snapshot of the screen that have not.
        let (mut received, mut snapshot, mut has_gap) = (0_u64, 0_u64, first != wanted);
        let exit = loop {
            let is_typing = acked < self.input.len() as u64;
            let end = began + if is_typing { ATTACH_TIMEOUT } else { wait };
            let awaits_screen = snapshot > 0 || (attached.resume_at.is_none() && received == 0);
            let until = if offset < attached.live_from || awaits_screen {
                (Instant::now() + REPLAY_TIMEOUT).max(end)
            } else if Instant::now() >= end {
                break None;
            } else {
                end
            };
            match timeout_at(until, socket.next()).await {
                Ok(Some(Ok(Message::Binary(data)))) => {
                    let (length, of_snapshot) =
                        (data.len() as u64, snapshot.min(data.len() as u64));
                    let room = usize::try_from(last.saturating_sub(offset)).unwrap_or(usize::MAX);
                    output.add(&data.slice(..room.min(data.len())));
                    (received, snapshot, offset) =
                        (received + length, snapshot - of_snapshot, offset + length - of_snapshot);
                    socket.send(text(&ClientMessage::Ack(received))).await.ok();
                }
                Ok(Some(Ok(Message::Text(message)))) => match serde_json::from_str(&message) {
                    Ok(ServerMessage::Ack(count)) => acked = count,
                    Ok(ServerMessage::Snapshot(screen)) => {
                        (offset, snapshot, has_gap) = (screen.at, screen.length, true)
                    }
                    Ok(ServerMessage::Closed(Closed { reason: Reason::Ended, exit, .. })) => {
                        break Some(exit);
                    }
                    Ok(ServerMessage::Closed(closed)) => {
                        return Err(failure(call, Some(closed)).await);
                    }
                    _ => {}
                },
                Ok(Some(Ok(_))) => {}
                Ok(_) => return Err(failure(call, None).await),
                Err(_) => break None,
            }
        };
        if exit.is_none() && acked < self.input.len() as u64 {
            return Err(Failure::operation(
                "the terminal has not confirmed the input: call read_command before you send it again",
            ));
        }
        Ok(json!({
            "terminal": self.terminal,
            "running": exit.is_none(),
            "exit_code": exit.flatten().map(shell_status),
            "output": output.plain_text(),
            "cut": output.is_cut() || has_gap || offset > last,
            "first_offset": first,
            "offset": offset.min(last),
        }))
    }

    async fn attach(&self, call: &Call<'_>, offset: u64) -> Result<(WebSocket, Attached), Failure> {
        let target = routes::OPEN_TERMINAL.at([call.space(), &self.terminal.to_string()]);
        let mut socket = websocket::open(call.client, &target, NO_WAIT, Liveness::Silent).await?;
        let create = self.create.clone();
        let view = View { create, viewer: self.id, size: SIZE, resume_at: Some(offset), acked: 0 };
        socket.send(text(&view)).await.map_err(|_| lost())?;
        let end = Instant::now() + ATTACH_TIMEOUT;
        loop {
            let Ok(Some(Ok(message))) = timeout_at(end, socket.next()).await else {
                return Err(failure(call, None).await);
            };
            let Message::Text(message) = message else { continue };
            match serde_json::from_str(&message) {
                Ok(ServerMessage::Attached(attached)) => return Ok((socket, attached)),
                Ok(ServerMessage::Closed(closed)) => return Err(failure(call, Some(closed)).await),
                _ => {}
            }
        }
    }
}

fn lost() -> Failure {
    Failure::unreachable("lost the connection to the terminal")
}

/// Returns the failure for a connection that was closed or lost. Leaves a server that cannot reach the space.
async fn failure(call: &Call<'_>, closed: Option<Closed>) -> Failure {
    // A server that is cut off may send no reason in time.
    if closed.as_ref().is_none_or(|closed| closed.reason == Reason::Unreachable) {
        call.client.leave_if_cut_off(call.space()).await;
    }
    let Some(Closed { reason, detail, .. }) = closed else { return lost() };
    match reason {
        Reason::ServerDraining | Reason::Unreachable => Failure::unreachable(detail),
        Reason::SpaceStopped => {
            Failure::operation(format!("{detail}; call start_space, and start the command again"))
        }
        _ => Failure::operation(detail),
    }
}
