//! A server's part in [lasting streams](knot_lasting): it links them to their agents, and checks what they open.

mod right;

use knot_core::{id::Id, model::Space};
use knot_lasting::{Reply, Request};
use knot_server_state::app::{
    App, ReachError,
    agent_stream::{Session, ask, ask_once},
};
use uuid::Uuid;

pub use self::right::Right;

/// The outcome of a request to an agent.
pub enum Attachment {
    /// The session is a link of the stream with this id.
    Linked(Uuid, Session),
    /// The stream cannot continue. Contains the message for its user.
    Refused(String),
}

/// Asks the agent of a space to begin or to resume a stream. The caller has checked the rights.
pub async fn attach(
    app: &App,
    space: Id<Space>,
    request: &Request,
) -> Result<Attachment, ReachError> {
    let (reply, session): (Reply, Session) = match request {
        Request::Begin { .. } => ask(&*app.reach, space, request).await?,
        // The client repeats a resume itself, with the next number.
        Request::Resume { .. } => ask_once(&*app.reach, space, request).await?,
    };
    Ok(match reply {
        Reply::Attached(id) => Attachment::Linked(id, session),
        Reply::Refused(why) | Reply::Failed(why) => Attachment::Refused(why),
    })
}
