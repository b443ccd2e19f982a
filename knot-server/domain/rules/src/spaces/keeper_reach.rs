//! Checks whether a server can restore a backup from its keeper now.

use knot_backups::keepers::keeper_of;
use knot_core::{
    id::{Id, ServerId},
    model::{Server, SnapshotRef},
};
use knot_server_state::{
    app::{App, Reachability, cluster::server_name},
    problem::{Code, Problem},
};

/// Returns whether a server would hand out the copies and images that it keeps: it is a member, and can be reached.
pub(super) fn serves(app: &App, keeper: ServerId) -> bool {
    app.replica.get(Id::<Server>::from_uuid(keeper.0)).is_some()
        && app.reachability(keeper) == Reachability::Reachable
}

/// Returns the keeper of a snapshot, unless it [serves] its copies.
pub(super) fn absent_keeper(app: &App, snapshot: &SnapshotRef) -> Option<ServerId> {
    keeper_of(snapshot).filter(|keeper| !serves(app, *keeper))
}

/// Returns an error if the keeper of a snapshot is [absent](absent_keeper).
pub(super) fn check(app: &App, snapshot: &SnapshotRef) -> Result<(), Problem> {
    let Some(keeper) = absent_keeper(app, snapshot) else { return Ok(()) };
    let detail = format!(
        "the backup is on {}, which does not answer: wait until that server is back",
        server_name(app, keeper)
    );
    Err(Problem::new(Code::UpstreamFailed, detail))
}
