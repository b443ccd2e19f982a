//! Restores and removes the files that a space has set aside. Users name them like backups.
//!
//! |The files|How they return|
//! |---|---|
//! |Volumes on the space's home|The home exchanges them at the next start, and copies nothing|
//! |All files of a copy that was created twice|The space continues on that server; see [`twins`]|
//! |Any others|From their backup. So does a whole set with a home directory, a system or an attached volume.|

use std::collections::{BTreeMap, BTreeSet};

use knot_backups::volumes::{catalogue, gaps, newer_work::pending};
use knot_core::{
    id::ServerId,
    model::{DesiredState, Server, Space, Tree, Volume},
    names::Purpose,
    replica::{Batch, CausalityToken, Committed, Doc},
};
use knot_facts::{
    aside::{Aside, Disk, of, removal_of_home},
    indexes::volumes_of,
};
use knot_records::{BackupReason, Snapshot};
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::{
        App, Reachability,
        cluster::{server_id, server_name},
    },
    names,
    problem::{Code, Problem},
};

use super::{
    ambiguous, check_home,
    paths::tree_of,
    volumes::{self, Choice},
    why_disabled,
};
use crate::spaces::{
    before_share, duplicate, former_owners, newer_work,
    start::{check_can_restart, check_with_home},
    to_change, twins,
    volumes::{discard_retained, records},
};

/// Disks, by the names of the volumes that get their files.
pub(super) type Targets = BTreeMap<String, Disk>;

/// Returns the sets of a space, newest first. A guest sees none, because they can be older than the share.
pub fn visible(app: &App, caller: &Caller, space: &Doc<Space>) -> Vec<Aside> {
    match before_share::check_old_files(caller, space) {
        Ok(()) => of(&app.replica, space),
        Err(_) => Vec::new(),
    }
}

/// Returns an error if a caller who sees a set may not use its files.
pub fn check(caller: &Caller, space: &Space, files: &Aside) -> Result<(), Problem> {
    former_owners::check_aside(caller, space, files.set.owner)
}

/// Returns the set whose id begins with a key, if there is one.
pub(super) fn find(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    key: &str,
) -> Result<Option<Aside>, Problem> {
    let mut found = visible(app, caller, space);
    found.retain(|one| one.set.id.starts_with(key));
    let Some(files) = found.pop() else { return Ok(None) };
    let backups = catalogue::of_space(&app.replica, space.id());
    if !found.is_empty() || backups.iter().any(|one| one.reference.id.starts_with(key)) {
        return Err(ambiguous(key));
    }
    Ok(Some(files))
}

/// Returns the backup that has all files of a set, apart from its caches.
pub fn backup_of(app: &App, space: &Doc<Space>, files: &Aside) -> Option<Snapshot> {
    let saved = files.set.saved.as_ref()?;
    let mut all = catalogue::of_space(&app.replica, space.id()).into_iter();
    let backup = all.find(|one| one.reference == *saved)?;
    let is_saved =
        |disk: &Disk| is_cache(disk) || backup.roots.contains_key(&disk.tree().to_string());
    files.disks.iter().all(is_saved).then_some(backup)
}

/// Returns whether a set consists of unused volumes. The backups of the space have those, next to its other files.
pub(super) fn is_unused(files: &Aside) -> bool {
    files.disks.iter().all(|disk| disk.is_unused)
}

/// Returns the backup from which to read a set. For unused volumes, it lists only their trees.
pub(super) fn source(app: &App, space: &Doc<Space>, files: &Aside) -> Result<Snapshot, Problem> {
    if !is_unused(files) {
        return backup_of(app, space, files).ok_or_else(|| without_backup(app, space, files));
    }
    let saved = files.disks.iter().filter(|disk| !is_cache(disk));
    let roots = Vec::from_iter(saved.map(|disk| disk.tree().to_string()));
    let has_them = |one: &Snapshot| {
        let has =
            |root: &String| one.roots.contains_key(root) && !gaps::has_gap_in(one, root.as_bytes());
        // An earlier backup can have a volume from the time of its use.
        one.reason != BackupReason::Archived
            && files.set.time.is_none_or(|time| one.time >= time)
            && roots.iter().all(has)
    };
    let found = catalogue::of_space(&app.replica, space.id()).into_iter().find(has_them);
    let mut backup = found.ok_or_else(|| without_backup(app, space, files))?;
    backup.roots.retain(|root, _| roots.contains(root));
    Ok(backup)
}

/// Returns the problem for a request that needs the backup of a set, if that has none.
fn without_backup(app: &App, space: &Doc<Space>, files: &Aside) -> Problem {
    let (name, server) = (&space.name, server_name(app, files.server));
    let mut step = match files.disks.iter().find(|disk| disk.is_unused).map(name_of) {
        Some(volume) => format!(
            "restore them as volumes, or copy them with `knot cp --unused -r {name}:/.volumes/{volume} .`"
        ),
        None if files.server == space.placement.server => {
            "restore single volumes with `--volume`".to_owned()
        }
        None => format!("move {name} to {server}, and then restore single volumes with `--volume`"),
    };
    if files.disks.iter().any(|disk| disk.volume.is_none()) {
        step += &format!("; an admin finds the home directory in `archive/` on {server}");
    }
    let is_due = (files.set.saving.is_none() || files.set.is_due())
        && app.reachability(files.server) == Reachability::Reachable;
    let (code, why) = match why_disabled(app, space) {
        Some(why) => (Code::NotFound, format!("{why}; without one, {step}")),
        None if is_unused(files) => (
            Code::BackupPending,
            format!("none has them yet: wait, or run `knot backup now {name}`"),
        ),
        None if is_due => {
            (Code::BackupPending, format!("{server} has not written it yet: wait, or {step}"))
        }
        None => (
            Code::NotFound,
            format!(
                "none is known: look for one with the reason `archived` in `knot backup ls {name}`, or {step}"
            ),
        ),
    };
    Problem::new(code, format!("this needs a backup of these files, but {why}"))
}

/// Restores a backup or a set into its space: the volumes of a `choice`, or else all of it.
pub async fn restore(
    app: &App,
    caller: &Caller,
    (key, id): (&str, &str),
    mut choice: Option<Choice>,
) -> Result<Committed<Space>, Problem> {
    let space = Lookup::new(app).find(caller, key, Purpose::Using)?;
    let files = find(app, caller, &space, id)?;
    let copy = twins::find(app, &space, files.as_ref().map_or(id, |one| one.set.id.as_str()));
    if let Some(copy) = copy.filter(|_| choice.is_none()) {
        let set = files.map(|one| one.set).unwrap_or_default();
        return twins::restore(app, caller, key, copy, set).await;
    }
    if let Some(files) = files.filter(|one| choice.is_some() || !is_whole(one)) {
        let space = to_change(app, caller, key, SpaceAction::Volumes)?;
        check(caller, &space, &files)?;
        let targets = choose(app, &space, &files, choice)?;
        if files.server == space.placement.server {
            return take_back(app, caller, &space, &files, &targets).await;
        }
        if targets.iter().any(|(name, disk)| name != name_of(disk)) {
            let detail = format!(
                "only files on the home of {} can go into another volume: first move it to {}",
                space.name,
                server_name(app, files.server)
            );
            return Err(Problem::new(Code::NotSupported, detail));
        }
        choice = Some(Choice::Volumes(targets.into_keys().collect()));
    }
    match choice {
        Some(choice) => volumes::restore(app, caller, (key, id), choice).await,
        None => super::restore(app, caller, key, id).await,
    }
}

/// Returns the path of a file of these unused volumes in a backup, and the path of the file that it would replace.
/// `path` is either of the two, or a directory above them.
pub(super) fn locate(app: &App, files: &Aside, path: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let of_disk = |disk: &Disk| {
        let own = disk.tree().to_string().into_bytes();
        let target = disk.target(&app.replica).map(|one| one.tree(one.id()).to_string());
        let target = target.map_or_else(|| own.clone(), String::into_bytes);
        let below =
            |root: &[u8]| path.strip_prefix(root).filter(|rest| matches!(rest, [] | [b'/', ..]));
        let rest = below(&own).or_else(|| below(&target))?;
        Some(([own.as_slice(), rest].concat(), [target.as_slice(), rest].concat()))
    };
    let above = || tree_of(path).is_none().then(|| (path.to_vec(), path.to_vec()));
    files.disks.iter().find_map(of_disk).or_else(above)
}

/// Returns whether a set has all files of a space, and not only declared volumes among them.
fn is_whole(files: &Aside) -> bool {
    let is_attached = |disk: &Disk| matches!(disk.tree(), Tree::Attached(_));
    files.disks.iter().any(|disk| disk.plain().is_none()) && !files.disks.iter().all(is_attached)
}

fn is_cache(disk: &Disk) -> bool {
    disk.volume.as_ref().is_some_and(|volume| volume.cache)
}

/// Returns the name of a disk for users.
pub fn name_of(disk: &Disk) -> &str {
    disk.volume.as_ref().map_or("home directory", |volume| volume.name.as_str())
}

/// Returns where the disks go. Without a `choice`, those that no volume would get stay in their set.
pub(super) fn choose(
    app: &App,
    space: &Space,
    files: &Aside,
    choice: Option<Choice>,
) -> Result<Targets, Problem> {
    let (replica, mut chosen) = (&app.replica, Vec::new());
    let service = match choice {
        Some(Choice::Volumes(parts)) => {
            let named = parts.iter().map(|part| choose_one(app, files, part));
            return distinct(named.collect::<Result<_, _>>()?);
        }
        Some(Choice::Service(service)) => Some(service),
        None => None,
    };
    for disk in &files.disks {
        let Some((own, target)) = disk.plain().zip(disk.target(replica)) else { continue };
        let is_wanted = service.as_ref().is_none_or(|service| {
            !service.is_empty() && (*service == own.service || *service == target.service)
        });
        // No backup has a cache.
        if is_wanted && (files.server == space.placement.server || !is_cache(disk)) {
            chosen.push((target.name.clone(), disk.clone()));
        }
    }
    if chosen.is_empty() {
        let of_service = service.map(|name| format!(" of service {name}")).unwrap_or_default();
        let detail = match files.disks.iter().find_map(Disk::plain) {
            Some(one) => format!(
                "no volume{of_service} is known to be for these files: name one, as in `--volume {}=NAME`",
                one.name
            ),
            None => "these files have no declared volume: get them from their backup with `knot backup get`".to_owned(),
        };
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    distinct(chosen)
}

/// Reads `OLD=NEW`, or the name of a disk or of its usual target.
fn choose_one(app: &App, files: &Aside, part: &str) -> Result<(String, Disk), Problem> {
    let replica = &app.replica;
    let (old, new) = part.split_once('=').map_or((part, None), |(old, new)| (old, Some(new)));
    let invalid = |detail: String| Problem::new(Code::InvalidValue, detail).of_field("volumes");
    let is_for_it = |disk: &&Disk| disk.target(replica).is_some_and(|one| one.name == old);
    let named = files.disks.iter().find(|disk| name_of(disk) == old);
    let disk = named.or_else(|| files.disks.iter().find(is_for_it)).ok_or_else(|| {
        let known = Vec::from_iter(files.disks.iter().map(name_of)).join(", ");
        invalid(format!("invalid volume `{old}`: these files have {known}"))
    })?;
    let usual = disk.target(replica).map(|one| one.name.clone());
    let known = Vec::from_iter(disk.targets(replica).iter().map(|one| one.name.clone()));
    match new.map(str::to_owned).or(usual).filter(|name| known.contains(name)) {
        Some(name) => Ok((name, disk.clone())),
        None if known.is_empty() => Err(invalid(format!(
            "no volume can get the files of {old}: attach it if it is unused, or use `knot backup get`"
        ))),
        None => Err(invalid(format!(
            "invalid volume `{part}`: expected `{old}=NAME`, where NAME is one of {}",
            known.join(", ")
        ))),
    }
}

/// Refuses two disks for one volume, and two volumes for one disk.
fn distinct(chosen: Vec<(String, Disk)>) -> Result<Targets, Problem> {
    let (count, targets) = (chosen.len(), Targets::from_iter(chosen));
    if BTreeSet::from_iter(targets.values().map(Disk::key)).len() == count {
        return Ok(targets);
    }
    let detail =
        "a volume would get or give files twice: name each one once, with `--volume OLD=NEW`";
    Err(Problem::new(Code::InvalidValue, detail))
}

/// Asks the home for disks that it has. The replaced files need no backup first, because they become a set in turn.
async fn take_back(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    files: &Aside,
    targets: &Targets,
) -> Result<Committed<Space>, Problem> {
    let key = space.id().to_string();
    let confirm = || -> Result<(Caller, Doc<Space>), Problem> {
        let caller = caller.after_wait(app)?;
        let space = to_change(app, &caller, &key, SpaceAction::Volumes)?;
        if space.desired == DesiredState::Running {
            to_change(app, &caller, &key, SpaceAction::Run)?;
        }
        before_share::check_old_files(&caller, &space)?;
        check(&caller, &space, files)?;
        before_share::check_restore(&space, &files.set)?;
        volumes::check_release(app, &space)?;
        check_home(app, &space)?;
        duplicate::check_not_copied(app, &space)?;
        Ok((caller, space))
    };
    confirm()?;
    check_can_restart(app, space, space.placement.server).await?;
    check_with_home(app, space).await?;
    let (caller, space) = confirm()?;
    let wanted =
        targets.iter().map(|(name, disk)| (name.clone(), disk.reference(&space))).collect();
    volumes::request(app, &caller, &space, wanted).await
}

/// Returns the engine's names of the disks that users have removed, and that a server still has.
pub fn being_removed(app: &App, caller: &Caller, space: &Doc<Space>) -> Vec<String> {
    let (servers, mut names) = (app.replica.list::<Server>(), Vec::new());
    if before_share::check_old_files(caller, space).is_err() {
        return names;
    }
    for volume in volumes_of(&app.replica, space.id()) {
        for (_, status) in records(app, &servers, volume.id()) {
            let held = status.archived.into_iter().chain(status.engine_id);
            names.extend(held.filter(|name| volume.discard.contains(name)));
        }
    }
    for server in &servers {
        let prefix = removal_of_home(ServerId(server.id().uuid()), "");
        let homes = space.settled_copies.iter().filter_map(|one| one.strip_prefix(prefix.as_str()));
        names.extend(homes.map(str::to_owned));
    }
    names
}

/// Removes a set, or ends the notice about newer work. A deleted space has no list, so there `id` names one archived
/// volume on its engine.
pub async fn remove(
    app: &App,
    caller: &Caller,
    key: &str,
    id: &str,
) -> Result<CausalityToken, Problem> {
    names::check_certain("space", key)?;
    let space = match to_change(app, caller, key, SpaceAction::Volumes) {
        Err(problem) if problem.code == Code::NotFound => {
            return discard_retained(app, caller, key, id).await?.ok_or(problem);
        }
        found => found?,
    };
    let files = find(app, caller, &space, id)?;
    let copy = twins::find(app, &space, files.as_ref().map_or(id, |one| one.set.id.as_str()));
    let mut work = pending(&app.replica, &space);
    work.retain(|one| one.reference.id.starts_with(id));
    if work.len() > 1 {
        return Err(ambiguous(id));
    }
    if files.is_none() && copy.is_none() && work.is_empty() {
        let name = &space.name;
        let detail = format!(
            "{name} has no newer work or files that were set aside with the id `{id}`, and backups expire by \
             themselves: see `knot backup ls {name}`"
        );
        return Err(Problem::new(Code::NotFound, detail));
    }
    let (mut batch, mut home, mut gone) = (Batch::new(caller.author()), None, Vec::new());
    if let Some(Aside { server, disks, .. }) = files {
        for disk in disks {
            gone.push(disk.reference(&space));
            let Disk { name, volume, .. } = disk;
            let Some(volume) = volume else {
                home = Some(removal_of_home(server, &name));
                continue;
            };
            batch.edit(volume.id(), move |edit| {
                edit.insert(Volume::discard, &name);
                Ok(())
            });
        }
    }
    batch.edit(space.id(), move |edit| {
        for (name, reference) in edit.volume_restores.clone() {
            if gone.contains(&reference) {
                edit.remove_entry(Space::volume_restores, &name);
            }
        }
        if let Some(home) = &home {
            edit.insert(Space::settled_copies, home);
        }
        if let Some(copy) = &copy {
            edit.remove_entry(Space::copies, &server_id(copy.server));
        }
        if let Some(work) = work.first() {
            newer_work::settle(edit, work);
        }
        Ok(())
    });
    let token = app.replica.commit(batch).await?.token();
    tracing::info!(space = %space.id(), id, by = %caller.user, "earlier files removed");
    Ok(token)
}
