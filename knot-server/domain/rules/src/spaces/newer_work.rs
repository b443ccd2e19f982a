//! The rules for newer work that a recovery or an undelete has left on another server. That server backs it up, so
//! users fetch it by restoring the backup.
//!
//! The work stays when the space changes hands. On a keeper as in a store, it is then [withheld](former_owners) from the
//! new owner, who still sees the notice.

use knot_api::OtherCopy;
use knot_backups::volumes::newer_work::{key, pending};
use knot_core::{
    id::ServerId,
    model::{Space, SystemVolume, Tree},
    replica::Doc,
    schema::Edit,
};
use knot_records::Snapshot;
use knot_server_state::{
    access::{
        Caller, Lookup, check_isolation,
        permissions::{self, Action, SpaceAction},
    },
    app::{App, cluster::server_name},
    problem::{Code, Problem},
};

use super::{before_share, former_owners, place};

/// Returns the copies with newer work in the API's form. With a caller, each says why that caller cannot fetch it.
pub(super) fn show(app: &App, caller: Option<&Caller>, space: &Doc<Space>) -> Vec<OtherCopy> {
    let show = |snapshot: Snapshot| {
        let mut files = Vec::from_iter(snapshot.roots.keys().filter_map(|root| describe(root)));
        files.dedup();
        let refusal = caller.and_then(|caller| check_fetch(app, caller, space, &snapshot).err());
        OtherCopy {
            id: snapshot.reference.id.clone(),
            server: server_name(app, snapshot.files_of.server),
            server_id: snapshot.files_of.server.to_string(),
            files,
            backup: Some(snapshot.reference.id),
            refusal: refusal.map(|problem| problem.detail),
        }
    };
    pending(&app.replica, space).into_iter().map(show).collect()
}

/// Returns an error if a caller lacks a right that restoring the work into a new space needs.
fn check_fetch(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    work: &Snapshot,
) -> Result<(), Problem> {
    let name = Lookup::new(app).space_name(space);
    permissions::check_space(caller, space, &name, SpaceAction::Enter)?;
    check_isolation(app, caller, space.template, space.placement.server)?;
    check_owner(app, caller, space, work)?;
    permissions::check(caller, Action::CreateSpace)?;
    if app
        .replica
        .get(space.template)
        .is_some_and(|template| permissions::may_use(caller, &template))
    {
        return Ok(());
    }
    let detail = format!("you may not create spaces from the template of {name}: ask an admin");
    Err(Problem::new(Code::Forbidden, detail))
}

/// Refuses the work of a former owner to everybody except that user and admins, and any other work to guests.
pub(super) fn check_owner(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    work: &Snapshot,
) -> Result<(), Problem> {
    if !former_owners::is_withheld(&app.replica, Some(caller), space, work) {
        return match work.owner == Some(caller.user) {
            true => Ok(()),
            false => before_share::check_old_files(caller, space),
        };
    }
    let name = Lookup::new(app).space_name(space);
    let author = work.owner.and_then(|user| app.replica.get(user));
    let as_guest = author
        .filter(|_| permissions::may(caller, space, SpaceAction::Share))
        .map(|user| format!(", or share {name} with {}, who can then fetch it", user.name));
    let detail = format!(
        "cannot open the newer work: {name} had another owner then; ask an admin to fetch it{}",
        as_guest.unwrap_or_default()
    );
    Err(Problem::new(Code::NotFound, detail))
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
    let server = place::check_home(app, &home, &template).ok()?;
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
