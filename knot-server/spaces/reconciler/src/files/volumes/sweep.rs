//! Finds the volumes to which no document leads. Removes those that [`next`] chooses, and reports the others as orphans.
//! Removes the home directories of deleted spaces too.
//!
//! The last home of a space ends its retention by deleting the documents of its volumes. Records outlive documents,
//! so every server still finds its part, however long it was away.
//!
//! An undelete within the retention keeps the archives. Those of a volume that a user has kept or created end only
//! when that volume is deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use knot_core::{
    id::{Id, ServerId},
    model::{Server, Space, Volume},
    replica::{Doc, EditError},
    schema::Entity as _,
};
use knot_engine::{FoundVolume, HomeDirectory, Platform};
use knot_facts::{failure::Failure, servers::share_engine, volumes::engine_id};
use knot_records::{DiskRecord, SpaceStatus};
use uuid::Uuid;

use super::{
    EngineVolumes, disks, names,
    next::{Disk, Fate, Role, Step, next},
    retained::{has_ended, is_given_up, turn},
    status,
    undeleted::pass_to_undeleted,
};
use crate::{
    context::{Context, own_images},
    files::origins,
    migrations::archives::{Custodian, Due},
};

/// How long catching up with a peer may take.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of orphaned volumes to report.
const MAX_REPORTED: usize = 64;

/// A volume that a record of this server names.
struct Found {
    id: Uuid,
    /// The volume whose record names it; `None` if only a [`DiskRecord`] does.
    volume: Option<Id<Volume>>,
    /// Nil if the space is no longer known.
    space: Id<Space>,
    platform: Platform,
    turn: u8,
    role: Role,
    fate: Fate,
}

/// The files that are due for removal.
#[derive(Default)]
struct Plan {
    volumes: Vec<Found>,
    /// Home directories, each with the id of its space.
    homes: Vec<(Uuid, HomeDirectory)>,
    /// The old archives, which are in neither list.
    kept: BTreeMap<Uuid, Due>,
}

/// Reports the orphans that this server is responsible for, and returns their ids.
pub(super) fn report_orphans(context: &Context, engines: &EngineVolumes) -> BTreeSet<Uuid> {
    let (servers, mut own) = (servers(context), BTreeMap::new());
    for (platform, volumes) in &engines.listed {
        let shares = |other: &Uuid| {
            share_engine(&context.replica, platform.as_str(), ServerId(*other), context.me)
        };
        let is_first = !platform.is_shared() || !servers.range(..context.me.0).any(shares);
        // A member reports the volumes that it created itself. Nomad does not say who did.
        let is_own = |one: &&FoundVolume| {
            one.created_by == context.me.0
                || (!servers.contains(&one.created_by)
                    && (is_first || disks::read(context, one.id).is_some()))
        };
        own.extend(volumes.values().filter(is_own).map(|one| (one.id, (*platform, &one.name))));
    }
    let orphans = unclaimed(context, own.keys().copied().collect());
    let named = orphans.iter().filter_map(|id| own.get(id)).take(MAX_REPORTED);
    let named = named.map(|(platform, name)| (platform.to_string(), (*name).clone()));
    context.engines.set_orphan_volumes(named.collect());
    orphans
}

/// Removes everything that is due. The next call repeats what fails.
pub(super) async fn remove_due(
    context: &Context,
    custodian: &mut Custodian,
    engines: &EngineVolumes,
    orphans: &BTreeSet<Uuid>,
) -> Result<(), EditError> {
    custodian.begin(context, &engines.listed).await?;
    let Plan { volumes, homes, kept } = plan(context, custodian, engines, orphans).await;
    custodian.report(context, kept.into_iter().collect()).await?;
    // A deletion can arrive before the undelete that has followed it.
    if (volumes.is_empty() && homes.is_empty()) || !catch_up(context).await {
        return Ok(());
    }
    pass_to_undeleted(context).await?;
    let Plan { mut volumes, homes, .. } = plan(context, custodian, engines, orphans).await;
    volumes.sort_by_key(|found| found.turn);
    for found in volumes {
        let Some(driver) = context.engines.driver(found.platform) else { continue };
        if !disks::remove(context, &**driver, found.volume, found.id).await? {
            continue;
        }
        if found.fate == Fate::Expired {
            tracing::info!(space = %found.space, engine = %found.id, "remnant of a deleted volume removed");
        }
        // The container of a system may have kept a saved image.
        if found.turn < turn("") {
            own_images::remove_images(&**driver, found.space).await;
        }
    }
    for (space, home) in homes {
        match remove_home(context, Id::from_uuid(space), home).await {
            Ok(()) => tracing::info!(%space, "home directory of a deleted space removed"),
            Err(Failure(why)) => tracing::warn!(%space, why, "removing a home directory failed"),
        }
    }
    Ok(())
}

async fn plan(
    context: &Context,
    custodian: &Custodian,
    engines: &EngineVolumes,
    orphans: &BTreeSet<Uuid>,
) -> Plan {
    let local = context.engines.driver(Platform::Local).and_then(|driver| driver.disk());
    let mut homes = match local {
        Some(disk) => disk.all_homes().await.unwrap_or_default(),
        None => Vec::new(),
    };
    homes.retain(|(space, _)| has_ended(context, Id::from_uuid(*space)));
    let (mut plan, mut old_homes) = (Plan::default(), BTreeMap::<_, Vec<_>>::new());
    for (space, home) in homes {
        match custodian.keeps(context, Platform::Local, space) {
            true => old_homes.entry(space).or_default().push(home),
            false => plan.homes.push((space, home)),
        }
    }
    plan.kept.extend(old_homes.into_iter().map(|(space, all)| (space, Due::Homes(all))));
    let mut all = of_deleted_volumes(context, engines);
    if !orphans.is_empty() {
        all.extend(of_purged_volumes(context, engines));
        all.extend(orphans.iter().filter_map(|id| without_volume(context, engines, *id)));
    }
    let free = unclaimed(context, all.iter().map(|found| found.id).collect());
    for found in all {
        let Found { id, platform, role, fate, .. } = found;
        let (is_claimed, is_old) = (!free.contains(&id), custodian.keeps(context, platform, id));
        match next(Disk { role: Some(role), fate, is_claimed, is_old }) {
            Step::Remove if plan.volumes.iter().all(|one| one.id != id) => plan.volumes.push(found),
            Step::Hold if engines.find(id).is_some() => {
                plan.kept.insert(id, Due::Volume(platform));
            }
            _ => {}
        }
    }
    plan
}

fn fate(has_expired: bool) -> Fate {
    if has_expired { Fate::Expired } else { Fate::Open }
}

/// Returns what this server's records name of deleted volumes. A pruned system may still hold its image.
fn of_deleted_volumes(context: &Context, engines: &EngineVolumes) -> Vec<Found> {
    let mut all = Vec::new();
    for document in context.replica.all_deleted::<Volume>() {
        let usual =
            document.platform.parse::<Platform>().ok().filter(|on| engines.listed.contains_key(on));
        all.extend(names(status(context, document.id())).filter_map(|id| {
            Some(Found {
                id,
                volume: Some(document.id()),
                space: document.space,
                platform: engines.find(id).or(usual)?,
                turn: turn(&document.name),
                role: Role::Archived,
                fate: fate(is_given_up(context, &document)),
            })
        }));
    }
    all
}

/// Like [`of_deleted_volumes`], if only the tombstone is left of a document.
fn of_purged_volumes(context: &Context, engines: &EngineVolumes) -> Vec<Found> {
    let (replica, mut all) = (&context.replica, Vec::new());
    for tombstone in replica.tombstones(Volume::KIND) {
        let volume = Id::<Volume>::from_uuid(tombstone.doc.uuid);
        let ids = names(status(context, volume));
        all.extend(ids.filter(|_| matches!(replica.last_state(volume), Ok(None))).filter_map(
            |id| {
                Some(Found {
                    id,
                    volume: Some(volume),
                    space: Id::default(),
                    platform: engines.find(id)?,
                    turn: turn(""),
                    role: Role::Archived,
                    fate: fate(
                        replica.has_passed(tombstone.deleted_at, context.options.volume_retention),
                    ),
                })
            },
        ));
    }
    all
}

/// Returns an orphan that an interrupted start or transfer has left, or whose removal a power cut has undone.
fn without_volume(context: &Context, engines: &EngineVolumes, id: Uuid) -> Option<Found> {
    let (DiskRecord { space, name, is_removed }, platform) =
        (disks::read(context, id)?, engines.find(id)?);
    let role = match is_removed {
        // On a shared engine, another server may have created it again.
        true if engines.listed.get(&platform)?.get(&id)?.created_by != context.me.0 => return None,
        true => Role::Removed,
        false => Role::Unfinished,
    };
    let fate = fate(has_ended(context, space));
    Some(Found { id, volume: None, space, platform, turn: turn(&name), role, fate })
}

/// Returns those of the engine ids to which no live document leads, and that no record about one names.
fn unclaimed(context: &Context, mut ids: BTreeSet<Uuid>) -> BTreeSet<Uuid> {
    let Context { replica, me, .. } = context;
    let volumes = if ids.is_empty() { Vec::new() } else { replica.list::<Volume>() };
    for volume in &volumes {
        let space = replica.get(volume.space).or_else(|| replica.deleted(volume.space));
        ids.remove(&engine_id(volume.id(), volume, space.as_deref()));
        // The document of its space may not have arrived yet.
        if let Some(reattach) = volume.reattach {
            ids.remove(&reattach.engine);
        }
    }
    let spaces = if ids.is_empty() { Vec::new() } else { replica.list::<Space>() };
    for space in spaces.iter().map(Doc::id) {
        let status: SpaceStatus = replica.record(space, *me).unwrap_or_default();
        for id in status.files.incoming.iter().flat_map(|incoming| incoming.volumes(space)) {
            ids.remove(&id);
        }
    }
    // This server's own records cover most.
    let others = servers(context).into_iter().filter(|server| *server != me.0);
    for server in [me.0].into_iter().chain(others) {
        if ids.is_empty() {
            break;
        }
        let records = volumes.iter().filter_map(|one| replica.record(one.id(), ServerId(server)));
        for id in records.flat_map(names) {
            ids.remove(&id);
        }
    }
    ids
}

fn servers(context: &Context) -> BTreeSet<Uuid> {
    context.replica.list::<Server>().iter().map(|server| server.id().uuid()).collect()
}

/// Fetches all changes of the linked peers. Returns `false` if there are peers, and none has answered.
async fn catch_up(context: &Context) -> bool {
    let members = context.replica.list::<Server>().into_iter().filter(|one| one.key.is_some());
    let peers = members.map(|one| ServerId(one.id().uuid())).filter(|id| *id != context.me);
    let requests = Vec::from_iter(peers.map(|peer| context.net.catch_up(peer, CATCH_UP_TIMEOUT)));
    requests.is_empty() || join_all(requests).await.iter().any(Result::is_ok)
}

async fn remove_home(context: &Context, id: Id<Space>, home: HomeDirectory) -> Result<(), Failure> {
    let Some(driver) = context.engines.driver(Platform::Local) else { return Ok(()) };
    match (home, driver.disk()) {
        (HomeDirectory::Current(space), _) => driver.remove_leftovers(space).await?,
        (HomeDirectory::Archived(name), Some(disk)) => {
            disk.remove_archived_home(name.clone()).await?;
            origins::forget_home(context, id, &name).await?;
        }
        (HomeDirectory::Archived(_), None) => {}
    }
    Ok(())
}
