//! Checks whether a server can restore a backup from its keeper now.

use knot_backups::keepers::{self, keeper_of};
use knot_core::{
    id::{Id, ServerId},
    model::{Server, SnapshotRef},
    replica::Replica,
};
use knot_server_state::{
    app::{App, Reachability, cluster::server_name},
    problem::{Code, Problem},
};

/// Returns `false` if a snapshot is on a keeper, and the server's version has no keepers.
pub(crate) fn can_read(replica: &Replica, server: ServerId, snapshot: &SnapshotRef) -> bool {
    keeper_of(snapshot).is_none() || keepers::status(replica, server).is_some()
}

/// Returns the keeper of a snapshot if it is unreachable, or no longer a member.
pub(super) fn absent_keeper(app: &App, snapshot: &SnapshotRef) -> Option<ServerId> {
    keeper_of(snapshot).filter(|keeper| {
        app.replica.get(Id::<Server>::from_uuid(keeper.0)).is_none()
            || app.reachability(*keeper) != Reachability::Reachable
    })
}

/// Returns an error if `home` could not get a snapshot from its keeper.
pub(super) fn check(app: &App, home: ServerId, snapshot: &SnapshotRef) -> Result<(), Problem> {
    if let Some(keeper) = absent_keeper(app, snapshot) {
        let detail = format!(
            "the backup is on {}, which does not answer: wait until that server is back",
            server_name(app, keeper)
        );
        return Err(Problem::new(Code::UpstreamFailed, detail));
    }
    if !can_read(&app.replica, home, snapshot) {
        let detail = format!(
            "{} is too old to read a backup from a keeper: ask an admin to upgrade that server, or use another one",
            server_name(app, home)
        );
        return Err(Problem::new(Code::NoEngine, detail));
    }
    Ok(())
}
