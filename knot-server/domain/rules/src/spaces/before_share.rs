//! Withholds from a guest what a space had before the share: its owner may have tidied up for that guest.

use knot_backups::volumes::{audience::follows_share, lineage};
use knot_core::{
    id::Id,
    model::{Space, SystemVolume, User},
    replica::Doc,
};
use knot_records::{Snapshot, SpaceStatus};
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};

use super::former_owners::may_use_all;

/// Returns whether a caller is a guest, and may not have a backup.
pub fn is_hidden(caller: &Caller, space: &Doc<Space>, snapshot: &Snapshot) -> bool {
    is_guest(caller, space) && !may_have(space, caller.user, snapshot)
}

/// A former owner may have the backups of that time.
fn may_have(space: &Doc<Space>, guest: Id<User>, snapshot: &Snapshot) -> bool {
    snapshot.owner == Some(guest) || follows_share(space, guest, snapshot)
}

/// Refuses a guest a backup that has not begun after the share.
pub(super) fn check_backup(
    caller: &Caller,
    space: &Doc<Space>,
    snapshot: &Snapshot,
) -> Result<(), Problem> {
    if !is_hidden(caller, space, snapshot) {
        return Ok(());
    }
    let name = &space.name;
    let detail = format!(
        "cannot open the backup: it can have files from a time when you had no access to {name}; ask its owner, or write \
         a new one with `knot backup now {name}` once the space has no unused volumes or previous changes"
    );
    Err(Problem::new(Code::NotFound, detail))
}

/// Refuses to restore a backup into a space whose guests may not have that backup.
pub(super) fn check_restore(space: &Doc<Space>, snapshot: &Snapshot) -> Result<(), Problem> {
    if space.shared_with().all(|guest| may_have(space, guest, snapshot)) {
        return Ok(());
    }
    let detail = format!(
        "cannot restore the backup into {}: its guests would get files from a time when they had no access; restore it into a new \
         space, or end the shares first",
        space.name
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Refuses to share or give a space that has not run since a restore. Its owner has not seen which deleted files are back.
/// `who` names the other user in the message.
pub(super) fn check_restored(app: &App, space: &Doc<Space>, who: &str) -> Result<(), Problem> {
    if !has_unseen_restore(app, space) {
        return Ok(());
    }
    let detail = format!(
        "{0} has not run since a backup was restored into it, so {who} could get files that were deleted: its owner \
         must check its files after `knot space start {0}`",
        space.name
    );
    Err(Problem::new(Code::NotRunning, detail))
}

/// Returns whether a space has not run since a restore.
pub(super) fn has_unseen_restore(app: &App, space: &Doc<Space>) -> bool {
    let replica = &app.replica;
    let mut runs = lineage::ids(replica, space.id()).flat_map(|id| replica.all_records(id));
    let is_later = |(_, status): (_, SpaceStatus)| status.generation.term >= space.restore_term;
    !space.volume_restores.is_empty() || (space.restore_term > 0 && !runs.any(is_later))
}

/// Refuses a guest all archives and dropped volumes, even if a role lets that guest change the space's volumes.
pub(super) fn check_old_files(caller: &Caller, space: &Space) -> Result<(), Problem> {
    if !is_guest(caller, space) {
        return Ok(());
    }
    let detail = format!(
        "cannot use the old files: they can be from before {} was shared with you; ask its owner",
        space.name
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Refuses a guest the rebuild of a space with unused volumes. An edit of the configuration would give them to a service.
pub(super) fn check_rebuild(app: &App, caller: &Caller, space: &Doc<Space>) -> Result<(), Problem> {
    if !is_guest(caller, space) || space.repository.is_none() {
        return Ok(());
    }
    let mut names = knot_facts::volumes::old_files(&app.replica, space).into_iter();
    let Some(unused) = names.find(|name| SystemVolume::parse(name).is_none()) else {
        return Ok(());
    };
    let detail = format!(
        "cannot rebuild {}: its unused volume {unused} can have files from before the share; ask its owner",
        space.name
    );
    Err(Problem::new(Code::Forbidden, detail))
}

fn is_guest(caller: &Caller, space: &Space) -> bool {
    space.is_shared_with(caller.user) && !may_use_all(caller)
}
