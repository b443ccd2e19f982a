//! The spaces of confined tokens: what such a token may create, and how the owner takes a space over.

mod compat;

use std::time::Duration;

use futures_util::future::join_all;
use knot_api::counted;
use knot_core::{
    agent::{NewTerminal, Open, TerminalCreator, TerminalInfo},
    id::Id,
    model::{Space, Template, Token},
    replica::{Committed, Doc},
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_reconciler::confinement::obstacle;
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::{App, agent_stream::open_ready},
    problem::{Code, Problem},
};

use tokio::time::timeout;

use super::{change, lifetime};

/// How long the deletion of a token may take to end its terminals.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns an error if a confined caller may not create another space of a template.
pub(super) fn admit(app: &App, caller: &Caller, template: &Template) -> Result<(), Problem> {
    let Some(confinement) = &caller.confinement else { return Ok(()) };
    obstacle(template).map_or(Ok(()), |why| Err(Problem::new(Code::Forbidden, why)))?;
    let Some(limit) = confinement.token.max_spaces else { return Ok(()) };
    let count = Lookup::new(app)
        .owned_by(caller.user)
        .iter()
        .filter(|space| confinement.has(space))
        .count();
    match (count as u64) < limit {
        true => Ok(()),
        false => Err(Problem::new(
            Code::QuotaExceeded,
            format!(
                "your token has reached its limit of {}: delete one first",
                counted(usize::try_from(limit).unwrap_or(count), "space")
            ),
        )),
    }
}

/// Returns an error if a space is confined. `what` completes "before you …".
pub fn check_free(app: &App, space: &Doc<Space>, what: &str) -> Result<(), Problem> {
    if space.confined_to.is_none() {
        return Ok(());
    }
    let name = Lookup::new(app).space_name(space);
    let detail = format!(
        "{name} belongs to a confined token: run `knot space take-over {name}` before you {what}"
    );
    Err(Problem::new(Code::InvalidValue, detail))
}

/// Makes a confined space an ordinary one of its owner. Its token loses it, and it lives as long as its template
/// allows. It gets no secrets until the owner consents.
pub async fn take_over(app: &App, caller: &Caller, key: &str) -> Result<Committed<Space>, Problem> {
    // From its next start on, its programs reach the owner's other spaces.
    let space = Lookup::new(app).find_for(caller, key, SpaceAction::Forward)?;
    let longest = lifetime::longest(app, caller, &space);
    let committed = change(app, caller, &space, move |edit| {
        if edit.confined_to.is_some() {
            edit.set(Space::confined_to, None);
            edit.set_sparse(Space::consent, None);
            edit.set_sparse(Space::ttl, if edit.ttl == 0 { 0 } else { longest.max(edit.ttl) });
        }
    });
    let committed = committed.await?;
    tracing::info!(space = %space.id(), user = %caller.user, "space taken over");
    Ok(committed)
}

/// Makes a new terminal one of a confined token, so that it ends with the token.
pub fn claim_terminal(new: &mut NewTerminal) {
    new.creator = TerminalCreator::ConfinedToken;
    new.name = compat::marked(&new.name);
}

/// Ends the terminals that a deleted token has created, as far as their spaces can be reached now.
pub(crate) async fn end_terminals(app: &App, token: &Doc<Token>) {
    let mut spaces = Lookup::new(app).owned_by(token.user);
    spaces.retain(|space| space.confined_to == Some(token.id()));
    let end_all = async |space: Id<Space>| {
        let mut list = open_ready(&*app.reach, space, &Open::Terminals).await.ok()?.reader;
        let terminals: Vec<TerminalInfo> = read_frame(&mut list, MAX_AGENT_FRAME).await.ok()??;
        for terminal in
            terminals.iter().filter(|one| compat::creator(one) == TerminalCreator::ConfinedToken)
        {
            open_ready(&*app.reach, space, &Open::End(terminal.id)).await.ok();
        }
        Some(())
    };
    timeout(END_TIMEOUT, join_all(spaces.iter().map(|space| end_all(space.id())))).await.ok();
}
