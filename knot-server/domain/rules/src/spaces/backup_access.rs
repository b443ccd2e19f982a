//! Decides whether a user who may enter a space may have one of its backups.

use knot_backups::{keepers::keeper_of, volumes::catalogue};
use knot_core::{
    model::{SnapshotRef, Space},
    replica::Doc,
};
use knot_records::Snapshot;
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};

use super::{before_share, former_owners, newer_work};

/// Refuses a backup from before a share or a gift, which can have deleted files. Unless it has newer work, a keeper has
/// a former owner's backup only for a recovery.
pub(super) fn check_owner(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    snapshot: Snapshot,
) -> Result<Snapshot, Problem> {
    if newer_work::of(app, space, &snapshot).is_some() {
        return newer_work::check_owner(app, caller, space, &snapshot).map(|()| snapshot);
    }
    before_share::check_backup(caller, space, &snapshot)?;
    let (is_allowed, remedy) = match keeper_of(&snapshot.reference) {
        Some(_) => (snapshot.owner.is_none_or(|owner| owner == space.owner()), ""),
        None => (
            !former_owners::is_withheld(&app.replica, Some(caller), space, &snapshot),
            "ask an admin for its files, or ",
        ),
    };
    if is_allowed {
        return Ok(snapshot);
    }
    let name = &space.name;
    let detail = format!(
        "cannot open the backup: {name} had another owner then; {remedy}write a new one with `knot backup now {name}`"
    );
    Err(Problem::new(Code::NotFound, detail))
}

/// Returns an error if the caller may no longer have the backup of a space with which a new space begins.
pub(super) fn confirm_source(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    source: &SnapshotRef,
) -> Result<(), Problem> {
    let mut all = catalogue::of_space(&app.replica, space.id()).into_iter();
    let found = all.find(|one| one.reference == *source);
    found.map_or(Ok(()), |snapshot| check_owner(app, caller, space, snapshot).map(drop))
}
