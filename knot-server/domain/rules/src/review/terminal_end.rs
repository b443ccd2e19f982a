//! Learns the exit code of a terminal that no client watches. A viewer would count as a use of the space, so this
//! attaches only after the end.

use std::time::Duration;

use knot_core::{
    agent::{Attach, Attached, Exit, FromTerminal, Open, TerminalInfo, TerminalSize},
    id::Id,
    model::Space,
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_server_state::app::{App, agent_stream::open_ready};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// How often to ask whether the terminal still runs. The agent keeps an ended one for some minutes.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long the agent may take for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of unanswered questions in a row after which the end stays unknown.
const MAX_FAILURES: usize = 6;

/// Waits for the end of a terminal, for as long as the agent lists it.
pub(super) async fn wait(app: &App, space: Id<Space>, terminal: Uuid) -> Option<Exit> {
    let mut failures = 0;
    while failures < MAX_FAILURES {
        sleep(INTERVAL).await;
        let runs = timeout(ANSWER_TIMEOUT, is_running(app, space, terminal)).await;
        match runs.ok().flatten() {
            Some(true) => failures = 0,
            Some(false) => {
                return timeout(ANSWER_TIMEOUT, exit_of(app, space, terminal)).await.ok()?;
            }
            None => failures += 1,
        }
    }
    None
}

async fn is_running(app: &App, space: Id<Space>, terminal: Uuid) -> Option<bool> {
    let mut session = open_ready(&*app.reach, space, &Open::Terminals).await.ok()?;
    let all: Vec<TerminalInfo> = read_frame(&mut session.reader, MAX_AGENT_FRAME).await.ok()??;
    Some(all.iter().any(|one| one.id == terminal))
}

async fn exit_of(app: &App, space: Id<Space>, terminal: Uuid) -> Option<Exit> {
    let (viewer, size) = (Uuid::new_v4(), TerminalSize { columns: 80, rows: 24 });
    let attach = Attach { terminal, create: None, viewer, size, resume_at: None, acked: 0 };
    let mut session = open_ready(&*app.reach, space, &Open::Attach(attach)).await.ok()?;
    let _: Attached = read_frame(&mut session.reader, MAX_AGENT_FRAME).await.ok()??;
    loop {
        let frame: FromTerminal = read_frame(&mut session.reader, MAX_AGENT_FRAME).await.ok()??;
        if let FromTerminal::Ended(exit) = frame {
            return Some(exit);
        }
    }
}
