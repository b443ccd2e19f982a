//! Withholds from a guest what a space had before the share: its owner may have tidied up for that guest.

use knot_backups::volumes::audience::{Readers, is_present};
use knot_core::{
    generation::Generation,
    id::{Id, ServerId},
    model::{Space, SystemVolume, Tree, User, Volume},
    replica::{Doc, Replica},
    schema::Edit,
};
use knot_facts::{
    indexes::volumes_of,
    put_away::{is_put_away, last_set, returning},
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
    is_guest(caller, space)
        && Readers::from(snapshot).excluded_guests(space.id(), space).contains(&caller.user)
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
         a new one with `knot backup now {name}` once the space has no previous changes, and no unused volumes from \
         such a time"
    );
    Err(Problem::new(Code::NotFound, detail))
}

/// Refuses to restore a backup or a set into a space whose guests may not have its files.
pub(super) fn check_restore<'a>(
    space: &Doc<Space>,
    files: impl Into<Readers<'a>>,
) -> Result<(), Problem> {
    check_guests(space, files.into(), "restore the files into", "restore a backup into a new space")
}

/// Like [`check_restore`], for some `trees` of a backup, or else for all of it.
pub(super) fn check_trees(
    space: &Doc<Space>,
    snapshot: &Snapshot,
    trees: Option<&[Tree]>,
) -> Result<(), Problem> {
    let readers = trees.map_or(Readers::from(snapshot), |trees| Readers::of_trees(snapshot, trees));
    let Err(problem) = check_restore(space, readers) else { return Ok(()) };
    let suits_rest = check_restore(space, Readers::of_trees(snapshot, &[])).is_ok();
    let Some(old) = snapshot.old_files.as_ref().filter(|_| suits_rest) else { return Err(problem) };
    let detail = format!(
        "cannot restore the files into {}: the backup has old files that are not for its guests, in {}; restore only a \
         path or a volume that was in use, or end the shares first",
        space.name,
        Vec::from_iter(old.volumes.iter().map(String::as_str)).join(", ")
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Refuses to attach a volume to a space whose guests may not have its files. Only the set of an unused volume says who has
/// had access to them.
pub(super) fn check_attach(
    app: &App,
    space: &Doc<Space>,
    volume: &Doc<Volume>,
) -> Result<(), Problem> {
    if !is_put_away(volume) {
        return Ok(());
    }
    let set = last_set(&app.replica, space.id(), &volume.tree(volume.id()));
    let action = format!("attach {} to", volume.name);
    check_guests(space, Readers::from(&set), &action, "attach a new volume")
}

/// Refuses to put earlier files into a space unless each guest may have them. The texts are for the message.
fn check_guests(
    space: &Doc<Space>,
    readers: Readers<'_>,
    action: &str,
    alternative: &str,
) -> Result<(), Problem> {
    if readers.excluded_guests(space.id(), space).is_empty() {
        return Ok(());
    }
    let detail = format!(
        "cannot {action} {}: its guests would get files from a time when they had no access; end the shares first, or \
         {alternative}",
        space.name
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Returns the guests whose shares end if a space is recovered from a backup. A refusal would keep the owner from the
/// space too.
pub(super) fn ended_by_recovery(
    id: Id<Space>,
    space: &Space,
    snapshot: &Snapshot,
) -> Vec<Id<User>> {
    match is_present(id, space, snapshot) {
        true => Vec::new(),
        false => Readers::from(snapshot).excluded_guests(id, space),
    }
}

/// Records that a space gets earlier files in its next term, on `home`. Ends its offers, which were made for other files.
pub(super) fn note_restore(edit: &mut Edit<'_, Space>, home: ServerId) {
    edit.retain_keys(Space::offers, |_| false);
    edit.set(Space::restore_term, edit.next_placement(home).term);
}

/// Refuses to share or give a space that has not run since a restore. Its owner has not seen which deleted files are back.
/// `who` names the other user in the message.
pub(super) fn check_restored(app: &App, space: &Doc<Space>, who: &str) -> Result<(), Problem> {
    if !has_unseen_restore(app, space) {
        return Ok(());
    }
    let detail = format!(
        "{0} has not run since it got earlier files, so {who} could get files that were deleted: its owner \
         must check its files after `knot space start {0}`",
        space.name
    );
    Err(Problem::new(Code::NotRunning, detail))
}

/// Returns whether a space has not run since a restore.
pub(super) fn has_unseen_restore(app: &App, space: &Doc<Space>) -> bool {
    // Release 0.4.0 has written its requests there.
    let is_requested =
        volumes_of(&app.replica, space.id()).iter().any(|one| !one.replaces.is_empty());
    is_requested || !space.volume_restores.is_empty() || has_unseen_backup(&app.replica, space)
}

/// Returns whether a space has got earlier files, or is about to get all its files from a backup, and has not run since. A
/// start that has failed does not count. The space may be deleted.
pub(crate) fn has_unseen_backup(replica: &Replica, space: &Doc<Space>) -> bool {
    let first = space.last_restore().max(Generation { term: space.restore_term, n: 0 });
    let is_later = |(_, status): (_, SpaceStatus)| status.last_run() >= first;
    first > Generation::default() && !replica.all_records(space.id()).into_iter().any(is_later)
}

/// Refuses to share a space whose next start mounts a volume with earlier files. Its home would refuse that start.
pub(super) fn check_attached(app: &App, space: &Doc<Space>, who: &str) -> Result<(), Problem> {
    let Some(volume) = returning(&app.replica, space.id()).pop() else { return Ok(()) };
    let detail = format!(
        "{} has not started since the volume {} was attached, so {who} could get earlier files: start or restart the \
         space and check its files, or detach the volume",
        space.name, volume.name
    );
    Err(Problem::new(Code::NotRunning, detail))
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
