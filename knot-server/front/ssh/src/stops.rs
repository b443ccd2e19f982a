//! Remembers whose SSH connections a stop has ended. Desktop editors reconnect by themselves, which must not undo it.
//!
//! Only the server that carries a connection knows of it. So that server writes a record, which all others keep.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{DocId, Id, Kind},
    model::{Space, User},
};
use knot_server_state::app::App;
use uuid::Uuid;

/// The kind of the subjects. No document has this kind.
const KIND: Kind = Kind::new("ssh-stop");
/// How long a connection counts as a reconnection. Editors give up sooner.
const MEMORY: Duration = Duration::from_secs(5 * 60);

/// The generation that was stopped, and when that has ended a connection, by the writer's clock.
type Stop = (Generation, Timestamp);

/// Tells all servers that the stop of this generation ends a connection of this user.
pub(super) fn note(app: &App, space: Id<Space>, user: Id<User>, generation: Generation) {
    if is_recent(app, space, user, generation) {
        return;
    }
    let (replica, stop): (_, Stop) = (app.replica.clone(), (generation, app.replica.now()));
    // The connection may end first.
    tokio::spawn(async move {
        if let Err(error) = replica.publish_record(subject(space, user), &stop).await {
            tracing::warn!(%space, %error, "cannot record that a stop has ended an SSH connection");
        }
    });
}

/// Whether the stop of the `last` generation of a space has recently ended a connection of this user.
pub(super) fn is_recent(app: &App, space: Id<Space>, user: Id<User>, last: Generation) -> bool {
    let (stops, now) = (app.replica.all_records::<Stop>(subject(space, user)), app.replica.now());
    // A clock that is far ahead must not prolong the memory.
    let is_near = |at: Timestamp| now < at.plus(MEMORY) && at < now.plus(MEMORY);
    stops.into_iter().any(|(_, (stopped, at))| stopped >= last && is_near(at))
}

fn subject(space: Id<Space>, user: Id<User>) -> DocId {
    DocId { kind: KIND, uuid: Uuid::from_u128(space.uuid().as_u128() ^ user.uuid().as_u128()) }
}
