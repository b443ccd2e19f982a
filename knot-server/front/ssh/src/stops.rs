//! Remembers whose SSH connections a stop has ended. Desktop editors reconnect by themselves, which must not undo it.
//!
//! This is presence, because the editor may come back through another server.

use std::time::Duration;

use knot_core::{
    generation::Generation,
    id::{DocId, Id, Kind},
    model::{Space, User},
    replica::Replica,
};
use knot_server_state::app::App;
use tokio::time::sleep;
use uuid::Uuid;

/// The kind of the presence. Its value is the generation that was stopped. No document has this kind.
const KIND: Kind = Kind::new("sshstop");
/// How long a connection counts as a reconnection. Editors give up sooner.
const MEMORY: Duration = Duration::from_secs(5 * 60);

/// Tells all servers that the stop of this generation ends a connection of this user.
pub(super) fn note(app: &App, space: Id<Space>, user: Id<User>, generation: Generation) {
    let subject = subject(space, user);
    let is_noted = move |replica: &Replica| {
        replica.presence::<Generation>(subject).contains(&(replica.me(), generation))
    };
    if is_noted(&app.replica) {
        return;
    }
    let replica = app.replica.clone();
    // Publishing fails only if the server stops, which withdraws all presence.
    tokio::spawn(app.drain.clone().run_until_cancelled_owned(async move {
        replica.publish_presence(subject, Some(&generation)).await.ok();
        sleep(MEMORY).await;
        if is_noted(&replica) {
            replica.publish_presence(subject, None::<&Generation>).await.ok();
        }
    }));
}

/// Whether the stop of the `last` generation of a space has recently ended a connection of this user.
pub(super) fn is_recent(app: &App, space: Id<Space>, user: Id<User>, last: Generation) -> bool {
    let noted = app.replica.presence::<Generation>(subject(space, user));
    noted.iter().any(|(_, stopped)| *stopped >= last)
}

fn subject(space: Id<Space>, user: Id<User>) -> DocId {
    DocId { kind: KIND, uuid: Uuid::from_u128(space.uuid().as_u128() ^ user.uuid().as_u128()) }
}
