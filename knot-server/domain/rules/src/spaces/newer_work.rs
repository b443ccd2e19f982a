//! The rules for newer work that a recovery or an undelete has left on another server. That server backs it up, so
//! users fetch it by restoring the backup.

use knot_api::OtherCopy;
use knot_backups::volumes::newer_work::{key, pending};
use knot_core::{
    id::ServerId,
    model::{Snapshot, Space, SystemVolume, Tree},
    replica::Doc,
    schema::Edit,
};
use knot_server_state::{
    access::{
        Caller, check_isolation,
        permissions::{self, SpaceAction},
    },
    app::{App, cluster::server_name},
};

use super::place;

/// Returns the copies with newer work in the API's form.
pub(super) fn show(app: &App, space: &Doc<Space>) -> Vec<OtherCopy> {
    let show = |snapshot: Snapshot| {
        let mut files = Vec::from_iter(snapshot.roots.keys().filter_map(|root| describe(root)));
        files.dedup();
        OtherCopy {
            server: server_name(app, snapshot.files_of.server),
            server_id: snapshot.files_of.server.to_string(),
            files,
            backup: Some(snapshot.reference.id),
        }
    };
    pending(&app.replica, space).into_iter().map(show).collect()
}

fn describe(root: &str) -> Option<String> {
    Some(match root.parse::<Tree>().ok()? {
        Tree::Home => "home directory".to_owned(),
        Tree::Volume(name) if SystemVolume::parse(&name) == Some(SystemVolume::Recipe) => {
            "applied configuration".to_owned()
        }
        Tree::Volume(name) if SystemVolume::parse(&name).is_some() => "system".to_owned(),
        Tree::Volume(name) => format!("volume {name}"),
        Tree::Attached(_) => "attached volumes (only through `knot backup get`)".to_owned(),
    })
}

/// Returns a snapshot as its notice names it, if it has newer work.
pub(super) fn of(app: &App, space: &Doc<Space>, snapshot: &Snapshot) -> Option<Snapshot> {
    if snapshot.newer_work {
        return Some(snapshot.clone());
    }
    pending(&app.replica, space).into_iter().find(|one| one.reference == snapshot.reference)
}

/// Returns the old home, if it can run a new space with its newer work. It has the images of that time.
pub(super) fn home_for(
    app: &App,
    caller: &Caller,
    space: &Space,
    work: &Snapshot,
) -> Option<ServerId> {
    let template = app.replica.get(space.template)?;
    let home = work.files_of.server.to_string();
    let server = place::check_home(app, &home, &place::needs_of(space, &template)).ok()?;
    check_isolation(app, caller, space.template, server).is_ok().then_some(server)
}

/// Returns whether the caller's new space with newer work ends the notice. That of a guest or an admin does not,
/// because the owner cannot enter it.
pub(super) fn is_fetched_by(caller: &Caller, space: &Doc<Space>) -> bool {
    space.owner() == caller.user && permissions::may(caller, space, SpaceAction::Relocate)
}

/// Ends the notice about newer work.
pub(super) fn settle(edit: &mut Edit<'_, Space>, work: &Snapshot) {
    edit.insert(Space::settled_copies, &key(work));
}
