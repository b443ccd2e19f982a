//! Restores single volumes of a space. The home does that at the next start, so a space that should run restarts.

use std::collections::{BTreeMap, BTreeSet};

use knot_backups::volumes::gaps;
use knot_core::{
    id::ServerId,
    model::{DesiredState, SnapshotRef, Space, SystemVolume, Tree, Volume},
    replica::{Committed, Doc},
};
use knot_facts::{aside::is_disk, indexes::volumes_of};
use knot_records::{ServerStatus, Snapshot};
use knot_server_state::{
    access::{Caller, permissions::SpaceAction},
    app::{App, cluster::server_name},
    problem::{Code, Problem},
};

use super::{checkpoint, confirm_restore, find_to_restore};
use crate::spaces::{change, start, to_change};

/// The first release whose homes restore single volumes.
const FIRST_RELEASE: [u64; 2] = [0, 5];

/// The volumes that a user has named.
#[derive(Clone, Debug)]
pub enum Choice {
    /// These volumes.
    Volumes(Vec<String>),
    /// All volumes of this service.
    Service(String),
}

/// Gives some volumes the files of a backup. Their present files become unused volumes.
pub(super) async fn restore(
    app: &App,
    caller: &Caller,
    (key, backup): (&str, &str),
    choice: Choice,
) -> Result<Committed<Space>, Problem> {
    let (space, snapshot) = find_to_restore(app, caller, (key, backup), Some(&choice)).await?;
    let confirm = || -> Result<(Caller, Doc<Space>, Vec<String>), Problem> {
        let (caller, now) = confirm_restore(app, caller, space.id(), &snapshot, Some(&choice))?;
        to_change(app, &caller, &now.id().to_string(), SpaceAction::Run)?;
        let names = choose(app, &now, &snapshot, choice.clone())?;
        check_release(app, &now)?;
        Ok((caller, now, names))
    };
    confirm()?;
    checkpoint::write(app, caller, &space).await?;
    let (caller, space, names) = confirm()?;
    let wanted = names.into_iter().map(|name| (name, snapshot.reference.clone())).collect();
    request(app, &caller, &space, wanted).await
}

/// Refuses a space whose home would ignore a [`request`].
pub(super) fn check_release(app: &App, space: &Space) -> Result<(), Problem> {
    check_server(app, space.placement.server)
}

/// Refuses a server that cannot restore single volumes.
pub(super) fn check_server(app: &App, home: ServerId) -> Result<(), Problem> {
    let status = app.replica.record::<ServerStatus>(home.document(), home);
    if status.is_some_and(|status| status.predates(FIRST_RELEASE)) {
        let detail = format!(
            "cannot restore single volumes: {} is too old; ask an admin to upgrade it, or restore all files",
            server_name(app, home)
        );
        return Err(Problem::new(Code::NotSupported, detail));
    }
    Ok(())
}

/// Asks the home to give the volumes with these names other files, and restarts a space that should run. This replaces
/// earlier requests for the same volumes, and for the same disks.
pub(super) async fn request(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    wanted: BTreeMap<String, SnapshotRef>,
) -> Result<Committed<Space>, Problem> {
    // Release 0.4.0 has written its requests there.
    for volume in volumes_of(&app.replica, space.id()) {
        if wanted.contains_key(&volume.replaces) {
            let end = app.replica.edit(volume.id(), caller.author(), |edit| {
                edit.set(Volume::replaces, String::new());
                Ok(())
            });
            end.await?;
        }
    }
    let committed = change(app, caller, space, move |edit| {
        // They were made for other files.
        edit.retain_keys(Space::offers, |_| false);
        for (name, of) in edit.volume_restores.clone() {
            if is_disk(&of) && !wanted.contains_key(&name) && wanted.values().any(|one| *one == of)
            {
                edit.remove_entry(Space::volume_restores, &name);
            }
        }
        for (name, reference) in wanted {
            edit.put(Space::volume_restores, &name, reference);
        }
    });
    let committed = committed.await?;
    match space.desired {
        DesiredState::Running => start::restart(app, caller, &space.id().to_string()).await,
        _ => Ok(committed),
    }
}

/// Returns the volumes of a space that can get other files.
pub fn replaceable(app: &App, space: &Doc<Space>) -> Vec<Doc<Volume>> {
    let mut all = volumes_of(&app.replica, space.id());
    all.retain(|one| {
        one.is_declared(one.id())
            && !one.dropped
            && !one.cache
            && SystemVolume::parse(&one.name).is_none()
    });
    all
}

/// Returns the names of the chosen volumes, which need not exist.
pub(super) fn names_of(app: &App, space: &Doc<Space>, choice: &Choice) -> Vec<String> {
    match choice {
        Choice::Volumes(names) => names.clone(),
        Choice::Service(service) => {
            let all = replaceable(app, space);
            let own = all.iter().filter(|one| !service.is_empty() && one.service == *service);
            own.map(|one| one.name.clone()).collect()
        }
    }
}

/// Returns the names of the chosen volumes, if a backup has all their files.
pub(super) fn choose(
    app: &App,
    space: &Doc<Space>,
    snapshot: &Snapshot,
    choice: Choice,
) -> Result<Vec<String>, Problem> {
    let all = replaceable(app, space);
    let unknown = |what: &str, name: &str, mut known: BTreeSet<&str>| {
        known.remove("");
        let detail = match known.is_empty() {
            true => format!(
                "{} has no {what} that a backup can replace: name a path instead",
                space.name
            ),
            false => format!(
                "invalid {what} `{name}`: expected one of {}",
                Vec::from_iter(known).join(", ")
            ),
        };
        Problem::new(Code::InvalidValue, detail)
    };
    let names = names_of(app, space, &choice);
    if let Choice::Service(service) = choice
        && names.is_empty()
    {
        return Err(unknown("service", &service, all.iter().map(|one| &*one.service).collect()));
    }
    for name in &names {
        if all.iter().all(|one| one.name != *name) {
            return Err(unknown("volume", name, all.iter().map(|one| &*one.name).collect()));
        }
        let root = Tree::Volume(name.clone()).to_string();
        if !snapshot.roots.contains_key(&root) || gaps::has_gap_in(snapshot, root.as_bytes()) {
            let detail = format!(
                "this backup does not have all of volume {name}: choose another one from `knot backup ls {}`",
                space.name
            );
            return Err(Problem::new(Code::NotFound, detail));
        }
    }
    Ok(names)
}
