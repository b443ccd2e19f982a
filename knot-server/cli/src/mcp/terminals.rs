//! The tools for commands that outlast a call. They run in terminals, which the space's owner can watch.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use knot_api::routes;
use knot_api::terminals::{
    ClientMessage, Closed, CreateTerminal, Reason, ServerMessage, TerminalSize, View,
};
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use super::{
    call::{Answer, Call},
    commands::shell,
    excerpt::Excerpt,
};
use crate::{
    client::Liveness,
    exit_status::shell_status,
    failure::{Exit, Failure},
    websocket::{self, NO_WAIT, text},
};

const SIZE: TerminalSize = TerminalSize { columns: 160, rows: 50 };
/// How long a server may take to attach to a terminal.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for more of the output that exists already.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn start(call: &Call<'_>) -> Answer {
    let arguments = &call.arguments;
    let (name, environment) = (arguments.text("name").to_owned(), arguments.texts("environment"));
    let create = CreateTerminal {
        name,
        command: shell(call),
        environment,
        directory: arguments.given("directory"),
    };
    // The id makes it safe to repeat: the agent creates a terminal only once.
    let id = Uuid::new_v4();
    call.enter(async || watch(call, id, Some(create.clone()), call.timeout(1)).await).await
}

pub(super) async fn read(call: &Call<'_>) -> Answer {
    let id: Uuid = call.arguments.text("terminal").parse().map_err(|_| {
        Failure::usage(
            "invalid argument `terminal`: expected the id that start_command has returned",
        )
    })?;
    if call.arguments.switch("stop") {
        // A change goes to one server only. This read finds one that reaches the space.
        call.client.bytes(&routes::LIST_TERMINALS.at([call.space()]), &[]).await.ok();
        match call.client.delete(&routes::END_TERMINAL.at([call.space(), &id.to_string()])).await {
            // It has ended by itself.
            Err(failure) if failure.exit() == Exit::NotFound => {}
            ended => ended?,
        }
    }
    call.enter(async || watch(call, id, None, call.timeout(10)).await).await
}

/// Returns the output from the argument `offset` on, when the command ends or after `limit`.
async fn watch(
    call: &Call<'_>,
    id: Uuid,
    create: Option<CreateTerminal>,
    limit: Duration,
) -> Answer {
    let target = routes::OPEN_TERMINAL.at([call.space(), &id.to_string()]);
    let mut socket = websocket::open(call.client, &target, NO_WAIT, Liveness::Silent).await?;
    let lost = || Failure::unreachable("lost the connection to the terminal");
    let mut offset = call.arguments.number("offset").unwrap_or(0);
    let view =
        View { create, viewer: Uuid::new_v4(), size: SIZE, resume_at: Some(offset), acked: 0 };
    socket.send(text(&view)).await.map_err(|_| lost())?;
    let (mut output, mut end, mut live_from) = (Excerpt::default(), None, 0);
    // The bytes that have arrived, and those of a snapshot of the screen that have not.
    let (mut received, mut snapshot, mut has_gap) = (0, 0, false);
    let exit = loop {
        let until = match end {
            None => Instant::now() + ATTACH_TIMEOUT,
            Some(end) if offset < live_from || snapshot > 0 => {
                (Instant::now() + REPLAY_TIMEOUT).max(end)
            }
            Some(end) if Instant::now() >= end => break None,
            Some(end) => end,
        };
        let message = match timeout_at(until, socket.next()).await {
            Ok(Some(Ok(message))) => message,
            Err(_) if end.is_some() => break None,
            _ => {
                // An older server keeps waiting for the space.
                call.client.leave_if_cut_off(call.space()).await;
                return Err(lost());
            }
        };
        match message {
            Message::Binary(data) => {
                let (length, of_snapshot) = (data.len() as u64, snapshot.min(data.len() as u64));
                (received, snapshot, offset) =
                    (received + length, snapshot - of_snapshot, offset + length - of_snapshot);
                output.add(&data);
                socket.send(text(&ClientMessage::Ack(received))).await.ok();
            }
            Message::Text(message) => match serde_json::from_str(&message) {
                Ok(ServerMessage::Attached(attached)) => {
                    (end, live_from) = (Some(Instant::now() + limit), attached.live_from)
                }
                Ok(ServerMessage::Snapshot(screen)) => {
                    (offset, snapshot, has_gap) = (screen.at, screen.length, true)
                }
                Ok(ServerMessage::Closed(Closed { reason: Reason::Ended, exit, .. })) => {
                    break Some(exit);
                }
                Ok(ServerMessage::Closed(Closed { reason, detail, .. })) => {
                    if matches!(reason, Reason::Unreachable) {
                        call.client.leave_if_cut_off(call.space()).await;
                    }
                    return Err(failure(reason, &detail));
                }
                _ => {}
            },
            _ => {}
        }
    };
    Ok(json!({
        "terminal": id,
        "running": exit.is_none(),
        "exit_code": exit.flatten().map(shell_status),
        "output": output.plain_text(),
        "cut": output.is_cut() || has_gap,
        "offset": offset,
    }))
}

fn failure(reason: Reason, detail: &str) -> Failure {
    match reason {
        Reason::ServerDraining | Reason::Unreachable => Failure::unreachable(detail),
        Reason::SpaceStopped => {
            Failure::operation(format!("{detail}; call start_space, and start the command again"))
        }
        _ => Failure::operation(detail),
    }
}
