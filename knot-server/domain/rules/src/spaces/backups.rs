//! The rules for the backups of a space: who may request, read and restore them.

pub mod aside;
mod checkpoint;
pub mod new_space;
pub mod paths;
pub mod put_back;
pub mod volumes;

use knot_backups::{
    keepers::keeper_of,
    volumes::{Error, Reader, catalogue},
};
use knot_core::{
    id::Id,
    model::{DesiredState, SnapshotRef, Space, Tree},
    replica::{Committed, Doc},
};
use knot_facts::{aside::Aside, backups::Coverage};
use knot_records::{BackupReason, Snapshot};
use knot_server_state::{
    access::{Caller, Feature, Lookup, lookup::find_with_feature, permissions::SpaceAction},
    app::{App, Reachability, cluster::server_name, open_backups::Slot},
    problem::{Code, Problem},
};

use self::{new_space::Part, paths::Paths, volumes::Choice};
use super::{
    backup_access::check_owner,
    before_share, change, duplicate, keeper_reach,
    lifecycle::{self, Created, FirstFiles},
    newer_work,
    place::Wish,
    start::{check_can_restart, check_with_home},
    to_change,
};

/// The name for the newest backup.
pub const LATEST: &str = "latest";

/// Why a backup is requested.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    User,
    /// Such a backup runs no commands of the template, and displaces none that a user has asked for.
    Restore,
}

/// A path in a backup that the caller may read.
pub struct Readable {
    /// The space.
    pub space: Doc<Space>,
    /// The id that names these files in further requests.
    pub id: String,
    /// The backup.
    pub snapshot: Snapshot,
    /// The paths of the space.
    pub paths: Paths,
    /// The path in the backup.
    pub path: Vec<u8>,
    /// The path that a backup has for the file that this one replaces. It differs only for an unused volume.
    pub place: Vec<u8>,
    /// The path as the user has typed it.
    typed: String,
}

impl Readable {
    /// Checks the caller's rights again. A request calls this between its last wait and its response.
    pub async fn confirm(&self, app: &App, caller: &Caller) -> Result<(), Problem> {
        let (caller, key) = (caller.after_wait(app)?, self.space.id().to_string());
        let space = find_with_feature(app, &caller, &key, Feature::Exec).await?;
        check_owner(app, &caller, &space, self.snapshot.clone()).map(drop)
    }

    /// Returns the problem for a read that has failed.
    pub fn problem(&self, app: &App, error: &Error) -> Problem {
        let Error::NotFound(what, _) = error else {
            return problem(app, &self.snapshot.reference, error);
        };
        let (name, typed) = (&self.space.name, &self.typed);
        let detail = format!(
            "the backup has no {what} `{typed}`: see which ones have it with `knot backup ls {name} PATH`"
        );
        Problem::new(Code::NotFound, detail)
    }
}

/// Asks the home to back up a space now. The caller may start the space.
pub async fn request(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
) -> Result<Committed<Space>, Problem> {
    request_for(app, caller, space, Occasion::User).await
}

async fn request_for(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    occasion: Occasion,
) -> Result<Committed<Space>, Problem> {
    if let Some(why) = why_disabled(app, space) {
        return Err(Problem::new(Code::NotSupported, why));
    }
    if space.pending_fill().is_some() && space.desired == DesiredState::Stopped {
        let detail = format!(
            "{} gets its files only at its next start: until then, there is nothing to back up",
            space.name
        );
        return Err(Problem::new(Code::NotRunning, detail));
    }
    check_home(app, space)?;
    let served = catalogue::served(&app.replica, space.id());
    let edit = app.replica.edit(space.id(), caller.author(), move |edit| {
        let does_user_wait = edit.backup_request > served.max(edit.undo_request);
        let number = edit.backup_request.max(served).saturating_add(1);
        edit.set(Space::backup_request, number);
        if occasion == Occasion::Restore && !does_user_wait {
            edit.set(Space::undo_request, number);
        }
        Ok(())
    });
    Ok(edit.await?)
}

/// Returns why a space has no backups, if it has none.
pub fn why_disabled(app: &App, space: &Doc<Space>) -> Option<String> {
    Coverage::read(&app.replica).template(space).err().map(|why| why.to_string())
}

/// Restores all files of a backup into its space.
async fn restore(
    app: &App,
    caller: &Caller,
    key: &str,
    backup: &str,
) -> Result<Committed<Space>, Problem> {
    let (space, snapshot) = find_to_restore(app, caller, (key, backup), None).await?;
    let (caller, space) = confirm_restore(app, caller, space.id(), &snapshot, None)?;
    let work = newer_work::of(app, &space, &snapshot);
    change(app, &caller, &space, move |edit| {
        if let Some(work) = &work {
            newer_work::settle(edit, work);
        }
        let home = edit.placement.server;
        before_share::note_restore(edit, home);
        Space::restore(edit, home, snapshot.reference);
    })
    .await
}

/// Returns a space and one of its backups, if that can replace the volumes of a `choice`, or else all files, now. This
/// waits, so [`confirm_restore`] must follow.
async fn find_to_restore(
    app: &App,
    caller: &Caller,
    (key, backup): (&str, &str),
    choice: Option<&Choice>,
) -> Result<(Doc<Space>, Snapshot), Problem> {
    let space = Lookup::new(app).find_to_enter(caller, key)?;
    let snapshot = find(app, caller, &space, backup)?;
    let space = to_change(app, caller, key, SpaceAction::Volumes)?;
    confirm_restore(app, caller, space.id(), &snapshot, choice)?;
    keeper_reach::check(app, &snapshot.reference)?;
    check_can_restart(app, &space, space.placement.server).await?;
    check_with_home(app, &space).await?;
    // A space must not give up its files for a backup that does not open.
    open(app, caller, &snapshot.reference).await?;
    Ok((space, snapshot))
}

/// Makes the checks of a restore into a space that need no wait. Returns the caller and the space as they are now.
fn confirm_restore(
    app: &App,
    caller: &Caller,
    space: Id<Space>,
    snapshot: &Snapshot,
    choice: Option<&Choice>,
) -> Result<(Caller, Doc<Space>), Problem> {
    let (caller, key) = (caller.after_wait(app)?, space.to_string());
    let space = Lookup::new(app).find_to_enter(&caller, &key)?;
    check_owner(app, &caller, &space, snapshot.clone())?;
    to_change(app, &caller, &key, SpaceAction::Volumes)?;
    let names = choice.map(|choice| volumes::names_of(app, &space, choice));
    let trees = names.map(|names| Vec::from_iter(names.into_iter().map(Tree::Volume)));
    before_share::check_trees(&space, snapshot, trees.as_deref())?;
    check_home(app, &space)?;
    duplicate::check_not_copied(app, &space)?;
    Ok((caller, space))
}

/// Restores a backup into a new space with the same template, parameters and repository.
pub async fn restore_as(
    app: &App,
    caller: &Caller,
    (key, backup): (&str, &str),
    name: String,
    part: Part,
    idempotency_key: Option<&[u8]>,
) -> Result<Created, Problem> {
    let space = Lookup::new(app).find_to_enter(caller, key)?;
    let (snapshot, trees) = new_space::choose(app, caller, &space, backup, part).await?;
    keeper_reach::check(app, &snapshot.reference)?;
    let new = duplicate::request_like(app, caller, &space, name).await?;
    let work = newer_work::of(app, &space, &snapshot);
    let home = work.as_ref().and_then(|work| newer_work::home_for(app, caller, &space, work));
    let wish = home.map_or(Wish::Any, Wish::Preferred);
    let fetched = work.filter(|_| trees.is_empty() && newer_work::is_fetched_by(caller, &space));
    if fetched.is_some() {
        open(app, caller, &snapshot.reference).await?;
    }
    let files = Some(FirstFiles::Snapshot(snapshot.reference.clone(), trees));
    let created =
        lifecycle::create_with(app, caller, idempotency_key, new, wish, files, Some(&space))
            .await?;
    if let Some(work) = fetched {
        // Last, because a crash then only leaves the notice. Retention now keeps the backup for the new space.
        change(app, caller, &space, move |edit| newer_work::settle(edit, &work)).await?;
    }
    Ok(created)
}

/// Finds a backup in which to read a path, if the caller could also copy files out of the running space.
pub async fn find_readable(
    app: &App,
    caller: &Caller,
    key: &str,
    backup: &str,
    typed: &[u8],
) -> Result<Readable, Problem> {
    let space = find_with_feature(app, caller, key, Feature::Exec).await?;
    let paths = Paths::of(&app.replica, &space);
    let path = paths.in_backup(typed)?;
    let latest = (backup == LATEST).then(|| catalogue::latest_at(&app.replica, space.id(), &path));
    let is_hidden = |one: &Snapshot| before_share::is_hidden(caller, &space, one);
    // For a guest, the latest is the first in that guest's list.
    let latest = latest.flatten().map(|latest| {
        let all = is_hidden(&latest).then(|| catalogue::of_space(&app.replica, space.id()));
        let is_state = |one: &Snapshot| one.reason != BackupReason::Archived && !is_hidden(one);
        all.into_iter().flatten().find(is_state).unwrap_or(latest)
    });
    let (snapshot, set) = match latest {
        Some(one) => (check_owner(app, caller, &space, one)?, None),
        None => find_with_set(app, caller, &space, backup)?,
    };
    let typed = String::from_utf8_lossy(typed).into_owned();
    let (id, (path, place)) = match set.filter(aside::is_unused) {
        Some(files) => {
            let found = aside::locate(app, &files, &path).ok_or_else(|| {
                let detail = format!(
                    "cannot find `{typed}`: it is in none of the volumes that were set aside"
                );
                Problem::new(Code::NotFound, detail)
            })?;
            (files.set.id, found)
        }
        None => (snapshot.reference.id.clone(), (path.clone(), path)),
    };
    Ok(Readable { space, id, snapshot, paths, path, place, typed })
}

/// Returns why a caller who may enter a space cannot open one of its backups now.
pub fn refusal(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    snapshot: &Snapshot,
) -> Option<Problem> {
    let allowed = check_owner(app, caller, space, snapshot.clone());
    allowed.and_then(|_| keeper_reach::check(app, &snapshot.reference)).err()
}

/// Opens a backup. It counts towards the limits until the second value is dropped.
pub async fn open(
    app: &App,
    caller: &Caller,
    snapshot: &SnapshotRef,
) -> Result<(Reader, Slot), Problem> {
    let slot = app.open_backups.wait(caller.user).await?;
    let opened = app.backups.open(snapshot).await;
    Ok((opened.map_err(|error| problem(app, snapshot, &error))?, slot))
}

/// Returns the problem for a backup that could not be read.
fn problem(app: &App, snapshot: &SnapshotRef, error: &Error) -> Problem {
    if let Error::Damaged(..) = error {
        tracing::error!(%error, "reading a backup failed");
        let detail = "the backup is damaged: try an earlier one from `knot backup ls`; the home sends \
                      again all files that it still has";
        return Problem::new(Code::UpstreamFailed, detail);
    }
    if let Err(problem) = keeper_reach::check(app, snapshot) {
        return problem;
    }
    tracing::error!(%error, "reading a backup failed");
    let place = keeper_of(snapshot).map_or_else(
        || "the backup store".to_owned(),
        |keeper| format!("its keeper {}", server_name(app, keeper)),
    );
    let detail = format!(
        "cannot read the backup from {place}: try again, or ask an admin to check the server's log"
    );
    Problem::new(Code::UpstreamFailed, detail)
}

/// Returns the problem for a request to download a directory.
pub fn is_directory(path: &str) -> Problem {
    let detail = format!(
        "`{path}` is a directory: list it with `knot backup files`, or put it back with `knot backup restore SPACE PATH`"
    );
    Problem::new(Code::NotFound, detail)
}

/// Finds a backup among those of one space. Repositories also have the backups of other users. The id of files that were
/// set aside stands for their backup.
fn find(app: &App, caller: &Caller, space: &Doc<Space>, key: &str) -> Result<Snapshot, Problem> {
    find_with_set(app, caller, space, key).map(|(snapshot, _)| snapshot)
}

/// Like [`find`], with the set that the key names.
fn find_with_set(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    key: &str,
) -> Result<(Snapshot, Option<Aside>), Problem> {
    if let Some(files) = aside::find(app, caller, space, key)? {
        aside::check(caller, space, &files)?;
        let backup = aside::source(app, space, &files)?;
        return Ok((check_owner(app, caller, space, backup)?, Some(files)));
    }
    let mut found = catalogue::of_space(&app.replica, space.id());
    found.retain(|snapshot| snapshot.reference.id.starts_with(key));
    if key == LATEST {
        found.extend(catalogue::latest(&app.replica, space.id()));
    }
    if found.len() > 1 {
        return Err(ambiguous(key));
    }
    let found = found.pop().ok_or_else(|| {
        let name = &space.name;
        let detail = format!("{name} has no backup `{key}`: see `knot backup ls {name}`");
        Problem::new(Code::NotFound, detail)
    });
    Ok((check_owner(app, caller, space, found?)?, None))
}

fn ambiguous(key: &str) -> Problem {
    let detail = format!("several backups begin with `{key}`: use more digits");
    Problem::new(Code::AmbiguousName, detail)
}

fn check_home(app: &App, space: &Space) -> Result<(), Problem> {
    if app.reachability(space.placement.server) == Reachability::Reachable {
        return Ok(());
    }
    let detail = format!(
        "the space's home {} is unreachable: wait for it, or use `knot space recover`",
        server_name(app, space.placement.server)
    );
    Err(Problem::new(Code::HomeUnreachable, detail))
}
