//! Checks whether a server can restore a backup from its keeper now.

use knot_backups::keepers::keeper_of;
use knot_core::{
    id::{Id, ServerId},
    model::{Server, SnapshotRef},
    replica::Replica,
};
use knot_facts::backups::members::has_keepers;
use knot_server_state::{
    app::{App, Reachability, cluster::server_name},
    problem::{Code, Problem},
};

/// Returns `false` if a snapshot is on a keeper, and the server's version has no keepers.
pub(crate) fn can_read(replica: &Replica, server: ServerId, snapshot: &SnapshotRef) -> bool {
    keeper_of(snapshot).is_none() || has_keepers(replica, server)
}

/// Returns whether a server is a member, and can be reached.
fn answers(app: &App, server: ServerId) -> bool {
    app.replica.get(Id::<Server>::from_uuid(server.0)).is_some()
        && app.reachability(server) == Reachability::Reachable
}

/// Returns whether a server would hand out the copies and images that it keeps.
pub(super) fn serves(app: &App, keeper: ServerId) -> bool {
    answers(app, keeper) && has_keepers(&app.replica, keeper)
}

/// Returns the keeper of a snapshot, unless it [serves] its copies.
pub(super) fn absent_keeper(app: &App, snapshot: &SnapshotRef) -> Option<ServerId> {
    keeper_of(snapshot).filter(|keeper| !serves(app, *keeper))
}

/// Returns why an [absent keeper](absent_keeper) serves no copies, as the words after its name, and the remedy.
pub(super) fn absence(app: &App, keeper: ServerId) -> (&'static str, &'static str) {
    match answers(app, keeper) {
        true => ("runs a version without keepers", "ask an admin to upgrade that server"),
        false => ("does not answer", "wait until that server is back"),
    }
}

/// Returns the problem for a snapshot whose keeper is [absent](absent_keeper).
pub(super) fn out_of_reach(app: &App, snapshot: &SnapshotRef) -> Option<Problem> {
    let keeper = absent_keeper(app, snapshot)?;
    let (name, (why, remedy)) = (server_name(app, keeper), absence(app, keeper));
    let detail = format!("the backup is on {name}, which {why}: {remedy}");
    Some(Problem::new(Code::UpstreamFailed, detail))
}

/// Returns an error if `home` could not get a snapshot from its keeper.
pub(super) fn check(app: &App, home: ServerId, snapshot: &SnapshotRef) -> Result<(), Problem> {
    if let Some(problem) = out_of_reach(app, snapshot) {
        return Err(problem);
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
