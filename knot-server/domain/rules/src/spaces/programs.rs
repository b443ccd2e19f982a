//! The programs that must end with a right: those of confined tokens, and those of guests.
//!
//! The agent marks their processes, and so finds them after they have left their session. All users of a space share
//! one account in it. So a program can hide from that, and only a restart ends everything.

pub mod lapsed;

use std::time::Duration;

use knot_core::{
    agent::{CommandSpec, NewTerminal, Open, TerminalCreator, TerminalInfo, query::Query},
    id::Id,
    model::{DesiredState, Space, SpaceStatus, User},
    replica::Doc,
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_server_state::{
    access::Caller,
    app::{App, agent_stream::open_ready},
};
use tokio::time::timeout;

/// How long an agent may take to end programs.
const END_TIMEOUT: Duration = Duration::from_secs(6);

/// Somebody other than the owner who has started programs in a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Starter {
    /// Any confined token.
    Token,
    /// A guest.
    Guest(Id<User>),
}

/// Lets a new terminal end with the right of its caller.
pub fn claim_terminal(caller: &Caller, space: &Space, new: &mut NewTerminal) {
    if caller.is_confined() {
        new.creator = TerminalCreator::ConfinedToken;
    }
    new.run.guest = guest(caller, space);
}

/// Lets all processes of a command end with the right of its caller.
pub fn claim_command(caller: &Caller, space: &Space, command: &mut CommandSpec) {
    if caller.is_confined() {
        command.job.get_or_insert_default().confined = true;
    }
    command.guest = guest(caller, space);
}

fn guest(caller: &Caller, space: &Space) -> Option<uuid::Uuid> {
    space.is_shared_with(caller.user).then(|| caller.user.uuid())
}

/// Ends the commands and terminals that somebody has started in a space. Returns whether none is left.
pub(super) async fn end_in(app: &App, space: &Doc<Space>, starter: Starter) -> bool {
    let status = app.replica.record::<SpaceStatus>(space.id(), space.placement.server);
    if space.desired == DesiredState::Stopped && !status.is_some_and(|status| status.is_usable()) {
        return true;
    }
    let ended = async {
        let query = match starter {
            Starter::Token => end_terminals(app, space.id()).await.map(|()| Query::EndConfined)?,
            Starter::Guest(user) => Query::EndGuest(user.uuid()),
        };
        let mut answer = open_ready(&*app.reach, space.id(), &query.open()).await.ok()?.reader;
        let remaining: Option<usize> = read_frame(&mut answer, MAX_AGENT_FRAME).await.ok()??;
        Some(remaining? == 0)
    };
    matches!(timeout(END_TIMEOUT, ended).await, Ok(Some(true)))
}

/// Hangs up the terminals of confined tokens. That works also where the agent cannot find their processes.
async fn end_terminals(app: &App, space: Id<Space>) -> Option<()> {
    let mut list = open_ready(&*app.reach, space, &Open::Terminals).await.ok()?.reader;
    let mut terminals: Vec<TerminalInfo> = read_frame(&mut list, MAX_AGENT_FRAME).await.ok()??;
    terminals.retain(|one| one.creator == TerminalCreator::ConfinedToken);
    for terminal in terminals {
        open_ready(&*app.reach, space, &Open::End(terminal.id)).await.ok();
    }
    Some(())
}
