//! A server's part in [lasting streams](knot_lasting): it links them to their agents, and checks what they open.

mod right;
mod stand_in;

use std::time::Duration;

use knot_core::{
    id::Id,
    model::Space,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_lasting::{Reply, Request};
use knot_server_state::app::{
    App, ReachError,
    agent_stream::{ROUTE_LOST, Session},
};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

pub use self::{right::Right, stand_in::stand_in};

/// How long it may take to reach an agent, and to get its reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(12);
/// How long to look for another route. A relay may have failed, and servers need a moment to notice that.
const REROUTE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The outcome of a request to an agent.
pub enum Attachment {
    /// The session is a link of the stream with this id.
    Linked(Uuid, Session),
    /// The stream cannot continue. Contains the message for its user.
    Refused(String),
    /// The agent has no lasting streams. Nothing has run.
    OlderAgent,
}

/// Asks the agent of a space to begin or to resume a stream. The caller has checked the rights.
pub async fn attach(
    app: &App,
    space: Id<Space>,
    request: &Request,
) -> Result<Attachment, ReachError> {
    // The client repeats a resume itself, with the next number.
    let may_repeat = matches!(request, Request::Begin { .. });
    let began = Instant::now();
    loop {
        let late = |_| ReachError::Failed("it did not respond in time".to_owned());
        match timeout(REPLY_TIMEOUT, ask(app, space, request)).await.map_err(late)? {
            Err(ReachError::Failed(_)) if may_repeat && began.elapsed() < REROUTE_TIMEOUT => {
                sleep(RETRY_DELAY).await;
            }
            other => return other,
        }
    }
}

async fn ask(app: &App, space: Id<Space>, request: &Request) -> Result<Attachment, ReachError> {
    let (mut reader, mut writer, lost) = app.reach.open_routed(space).await?;
    let reply = lost.run_until_cancelled(async {
        wire::write_frame(&mut writer, request, MAX_AGENT_FRAME).await?;
        wire::read_frame(&mut reader, MAX_AGENT_FRAME).await
    });
    let failed = |why: &str| Err(ReachError::Failed(why.to_owned()));
    match reply.await {
        Some(Ok(Some(Reply::Attached(id)))) => {
            Ok(Attachment::Linked(id, Session { reader, writer, bound: None, lost }))
        }
        Some(Ok(Some(Reply::Refused(why)))) => Ok(Attachment::Refused(why)),
        Some(Ok(Some(_))) => Ok(Attachment::OlderAgent),
        Some(Ok(None)) => failed("the agent closed the stream"),
        Some(Err(error)) => failed(&error.to_string()),
        None => failed(ROUTE_LOST),
    }
}
