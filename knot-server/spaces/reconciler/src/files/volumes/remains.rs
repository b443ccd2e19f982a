//! Removes what deleted spaces and volumes have left on this server: archives, and volumes that were never completed.
//!
//! The last home of a space ends its retention by deleting the documents of its volumes. Records outlive documents,
//! so every server still finds its part, however long it was away. A volume that no deletion accounts for stays.
//!
//! An undelete within the retention keeps the archives. Those of a volume that a user has kept or created end only
//! when that volume is deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use futures_util::future::join_all;
use knot_core::{
    id::{Id, ServerId},
    model::{ObservedState, Placement, Repository, Server, Space, SystemVolume, Volume},
    replica::{Doc, EditError},
    schema::Entity as _,
};
use knot_engine::{HomeDirectory, Platform};
use knot_facts::{failure::Failure, indexes::volumes_of, servers::is_removed, volumes::engine_id};
use knot_records::VolumeStatus;
use uuid::Uuid;

use super::{
    EngineVolumes, change, fail, names,
    orphans::drop_claimed,
    pass_to_undeleted,
    retained::{has_retention_ended, is_gone, later_ids, turn},
    status,
};
use crate::{
    context::{Context, own_images},
    files::origins,
    migrations::archives::{Custodian, Due},
    record,
};

/// How long catching up with a peer may take.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of a space's last terms in which to look for volumes without a record.
const MAX_TERMS: usize = 64;

/// A volume to remove.
#[derive(Clone, Copy)]
struct Remnant {
    volume: Id<Volume>,
    /// Nil if the space is no longer known.
    space: Id<Space>,
    platform: Platform,
    turn: u8,
}

/// The files that deleted spaces and volumes have left.
#[derive(Default)]
struct Remains {
    volumes: Vec<(Uuid, Remnant)>,
    /// Home directories, each with the id of its space.
    homes: Vec<(Uuid, HomeDirectory)>,
    /// The old archives, which are in neither list.
    kept: Vec<(Uuid, Due)>,
}

/// Removes the remains, and remembers where it need not search again.
pub(super) struct Sweeper {
    custodian: Custodian,
    /// The orphans that no record names.
    unexplained: BTreeSet<Uuid>,
    /// The deleted spaces to which none of them belongs.
    searched: BTreeSet<Id<Space>>,
}

impl Sweeper {
    pub(super) fn new(data: &Path) -> Self {
        let (unexplained, searched) = Default::default();
        Self { custodian: Custodian::new(data), unexplained, searched }
    }

    /// Removes everything that is due. The next call repeats what fails.
    pub(super) async fn sweep(
        &mut self,
        context: &Context,
        engines: &EngineVolumes,
        orphans: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        self.custodian.begin(context, &engines.listed).await?;
        let Remains { volumes, homes, kept } = self.find(context, engines, orphans).await;
        self.custodian.report(context, kept).await?;
        let is_clean = volumes.is_empty() && homes.is_empty();
        // A deletion can arrive before the undelete that has followed it.
        if is_clean || !catch_up(context).await {
            return Ok(());
        }
        pass_to_undeleted(context).await?;
        let Remains { mut volumes, homes, .. } = self.find(context, engines, orphans).await;
        volumes.sort_by_key(|(_, remnant)| remnant.turn);
        for (id, remnant) in volumes {
            remove(context, id, remnant).await?;
        }
        for (space, home) in homes {
            match remove_home(context, Id::from_uuid(space), home).await {
                Ok(()) => tracing::info!(%space, "home directory of a deleted space removed"),
                Err(Failure(why)) => {
                    tracing::warn!(%space, why, "removing a home directory failed")
                }
            }
        }
        Ok(())
    }

    async fn find(
        &mut self,
        context: &Context,
        engines: &EngineVolumes,
        orphans: &BTreeSet<Uuid>,
    ) -> Remains {
        let (mut remains, mut old_homes) = (Remains::default(), BTreeMap::<_, Vec<_>>::new());
        for (id, remnant) in self.due(context, engines, orphans) {
            if !self.custodian.keeps(context, remnant.platform, id) {
                remains.volumes.push((id, remnant));
            } else if engines.find(id).is_some() {
                remains.kept.push((id, Due::Volume(remnant.platform)));
            }
        }
        for (space, home) in due_homes(context).await {
            match self.custodian.keeps(context, Platform::Local, space) {
                true => old_homes.entry(space).or_default().push(home),
                false => remains.homes.push((space, home)),
            }
        }
        remains.kept.extend(old_homes.into_iter().map(|(space, all)| (space, Due::Homes(all))));
        remains
    }

    fn due(
        &mut self,
        context: &Context,
        engines: &EngineVolumes,
        orphans: &BTreeSet<Uuid>,
    ) -> BTreeMap<Uuid, Remnant> {
        let mut due = of_deleted_volumes(context, engines);
        if orphans.iter().any(|id| !due.contains_key(id)) {
            due.extend(of_purged_volumes(context, engines));
            due.extend(returned(context, engines, orphans));
        }
        let unexplained =
            BTreeSet::from_iter(orphans.iter().copied().filter(|id| !due.contains_key(id)));
        if unexplained.is_empty() || !unexplained.is_subset(&self.unexplained) {
            self.searched.clear();
        }
        self.unexplained = unexplained;
        if !self.unexplained.is_empty() {
            due.extend(self.without_records(context, engines));
        }
        drop_claimed(context, &mut due);
        due
    }

    /// Finds the volumes of an interrupted transfer, start or reset. Their ids derive from that of their space.
    fn without_records(
        &mut self,
        context: &Context,
        engines: &EngineVolumes,
    ) -> Vec<(Uuid, Remnant)> {
        let replica = &context.replica;
        let mut spaces = replica.all_deleted::<Space>();
        spaces
            .retain(|space| !self.searched.contains(&space.id()) && has_ended(context, space.id()));
        let (mut found, mut known) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        if spaces.is_empty() {
            return found;
        }
        for volume in replica.list::<Volume>().into_iter().chain(replica.all_deleted()) {
            known.entry(volume.space).or_default().push(volume.name.clone());
        }
        for space in spaces {
            let (before, placements) = (found.len(), possible_placements(context, &space));
            for name in possible_names(context, &space, &known) {
                let (volume, turn) = (Volume::id_of(space.id(), &name), turn(&name));
                let ids = placements.iter().map(|one| Volume::engine_id_of(volume, *one));
                found.extend(ids.filter(|id| self.unexplained.contains(id)).filter_map(|id| {
                    Some((
                        id,
                        Remnant { volume, space: space.id(), platform: engines.find(id)?, turn },
                    ))
                }));
            }
            if found.len() == before {
                self.searched.insert(space.id());
            }
        }
        found
    }
}

/// Returns what this server's records name of deleted volumes. A pruned system may still hold its image.
fn of_deleted_volumes(context: &Context, engines: &EngineVolumes) -> BTreeMap<Uuid, Remnant> {
    let mut due = BTreeMap::new();
    for document in context.replica.all_deleted::<Volume>() {
        let (volume, space, turn) = (document.id(), document.space, turn(&document.name));
        let usual =
            document.platform.parse::<Platform>().ok().filter(|on| engines.listed.contains_key(on));
        let ids = names(status(context, volume)).filter(|_| is_given_up(context, &document));
        due.extend(ids.filter_map(|id| {
            Some((id, Remnant { volume, space, platform: engines.find(id).or(usual)?, turn }))
        }));
    }
    due
}

/// Like [`of_deleted_volumes`], if only the tombstone is left of a document.
fn of_purged_volumes(context: &Context, engines: &EngineVolumes) -> Vec<(Uuid, Remnant)> {
    let (replica, mut due) = (&context.replica, Vec::new());
    for tombstone in replica.tombstones(Volume::KIND) {
        let (volume, space) = (Id::<Volume>::from_uuid(tombstone.doc.uuid), Id::default());
        let ids = names(status(context, volume)).filter(|_| {
            matches!(replica.last_state(volume), Ok(None))
                && replica.has_passed(tombstone.deleted_at, context.options.volume_retention)
        });
        due.extend(ids.filter_map(|id| {
            Some((id, Remnant { volume, space, platform: engines.find(id)?, turn: turn("") }))
        }));
    }
    due
}

/// Returns the orphans that users have deleted. A power cut can undo a removal after the record has forgotten the volume.
fn returned(
    context: &Context,
    engines: &EngineVolumes,
    orphans: &BTreeSet<Uuid>,
) -> Vec<(Uuid, Remnant)> {
    let (replica, mut deleted) = (&context.replica, Vec::new());
    for volume in replica.list::<Volume>() {
        let discarded = volume.discard.iter().filter_map(|name| name.parse::<Uuid>().ok());
        deleted.extend(discarded.map(|id| (id, volume.id(), volume.space)));
    }
    for volume in replica.all_deleted::<Volume>() {
        if !volume.is_declared(volume.id()) && volume.server.uuid() == context.me.0 {
            deleted.push((engine_id(volume.id(), &volume, None), volume.id(), volume.space));
        }
    }
    deleted.retain(|(id, ..)| orphans.contains(id));
    // With the turn of a system, the removal would take the images of a space that still exists.
    let remnant = |(id, volume, space)| {
        Some((id, Remnant { volume, space, platform: engines.find(id)?, turn: turn("") }))
    };
    deleted.into_iter().filter_map(remnant).collect()
}

/// Returns whether a power cut has brought back a dropped volume that its owner has deleted.
pub(super) fn has_returned(
    context: &Context,
    id: Id<Volume>,
    engine: Uuid,
    engines: &EngineVolumes,
) -> bool {
    let Some(volume) = context.replica.get(id) else { return false };
    let is_home = |space: Doc<Space>| space.placement.server == context.me;
    engines.find(engine).is_some()
        && volume.discard.contains(&engine.to_string())
        && status(context, id).engine_id.is_none()
        && context.replica.get(volume.space).is_some_and(is_home)
        // A start creates a volume before it declares that again.
        && record::read(context, volume.space).state != ObservedState::Provisioning
        && record::read(context, volume.space).files.incoming.is_empty()
}

/// Returns whether the space of a deleted volume has no further use for any of its files.
fn is_given_up(context: &Context, volume: &Doc<Volume>) -> bool {
    if !volume.is_declared(volume.id()) {
        return true;
    }
    let Ok(space) = context.replica.last_state(volume.space) else { return false };
    // The home of each copy has a retention of its own.
    let has_copies = space.is_some_and(|space| space.copies.len() > 1);
    is_gone(context, volume.space) && (!has_copies || has_retention_ended(context, volume.space))
}

/// Returns whether the retention of a space has ended, here and on its last home, under each id that it has had since.
fn has_ended(context: &Context, space: Id<Space>) -> bool {
    let is_over = |id| {
        is_gone(context, id)
            && has_retention_ended(context, id)
            && !is_retained_elsewhere(context, id)
    };
    is_over(space) && later_ids(&context.replica, space).all(is_over)
}

fn is_retained_elsewhere(context: &Context, space: Id<Space>) -> bool {
    let Ok(last) = context.replica.last_state(space) else { return true };
    last.is_some_and(|last| !is_removed(&context.replica, last.placement.server))
        && !volumes_of(&context.replica, space).is_empty()
}

/// Returns the names that volumes of a space may have had. `known` has those of all documents, by space.
fn possible_names(
    context: &Context,
    space: &Doc<Space>,
    known: &BTreeMap<Id<Space>, Vec<String>>,
) -> BTreeSet<String> {
    let replica = &context.replica;
    let related = [Some(space.id()), space.original, space.predecessor()].into_iter().flatten();
    let mut names = BTreeSet::from_iter(related.filter_map(|id| known.get(&id)).flatten().cloned());
    if let Some(template) = replica.get(space.template).or_else(|| replica.deleted(space.template))
    {
        names.extend(template.volumes.keys().cloned());
    }
    // The volume for a home directory has no name.
    names.extend([
        String::new(),
        Repository::VOLUME.to_owned(),
        SystemVolume::Current("").to_string(),
        SystemVolume::Recipe.to_string(),
    ]);
    let (mut services, mut last) = (Vec::new(), 0);
    for name in &names {
        match SystemVolume::parse(name) {
            Some(SystemVolume::Current(service)) => services.push(service.to_owned()),
            Some(SystemVolume::Previous(number, _)) => last = number.max(last),
            _ => {}
        }
    }
    let next = last.saturating_add(1);
    names.extend(services.iter().map(|service| SystemVolume::Previous(next, service).to_string()));
    names
}

/// Returns the placements after which this server may have named volumes of a space.
fn possible_placements(context: &Context, space: &Space) -> Vec<Placement> {
    let terms = (1..=space.next_placement(context.me).term).rev().take(MAX_TERMS);
    let own = terms.map(|term| Placement { term, server: context.me });
    own.chain([Placement::default(), space.volumes_reset_at, space.moving.placement]).collect()
}

async fn due_homes(context: &Context) -> Vec<(Uuid, HomeDirectory)> {
    let local = context.engines.driver(Platform::Local).and_then(|driver| driver.disk());
    let Some(disk) = local else { return Vec::new() };
    let mut homes = disk.all_homes().await.unwrap_or_default();
    homes.retain(|(space, _)| has_ended(context, Id::from_uuid(*space)));
    homes
}

/// Fetches all changes of the linked peers. Returns `false` if there are peers, and none has answered.
async fn catch_up(context: &Context) -> bool {
    let members = context.replica.list::<Server>().into_iter().filter(|one| one.key.is_some());
    let peers = members.map(|one| ServerId(one.id().uuid())).filter(|id| *id != context.me);
    let requests = Vec::from_iter(peers.map(|peer| context.net.catch_up(peer, CATCH_UP_TIMEOUT)));
    requests.is_empty() || join_all(requests).await.iter().any(Result::is_ok)
}

async fn remove(context: &Context, id: Uuid, remnant: Remnant) -> Result<(), EditError> {
    let Remnant { volume, space, platform, .. } = remnant;
    let Some(driver) = context.engines.driver(platform) else { return Ok(()) };
    if let Err(error) = driver.remove_volume(id).await {
        return fail(context, volume, &error).await;
    }
    let name = id.to_string();
    tracing::info!(%volume, name, "remnant of a deleted volume removed");
    // The container of a system may have kept a saved image.
    if remnant.turn < turn("") {
        own_images::remove_images(&**driver, space).await;
    }
    let forget = |status: &mut VolumeStatus| {
        status.engine_id.take_if(|current| *current == name);
        status.archived.remove(&name);
        status.pruned.remove(&name);
        status.cause = None;
    };
    change(context, volume, forget).await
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
