//! Gives a declared volume other files or none, and sets the replaced ones aside: as a dropped volume of the space, or as
//! an archive if they make way for files that were set aside before.
//!
//! No file is copied: documents exchange their ids on the engine, in one commit. So after a crash, all files have exactly
//! one name. Records follow later, and [`release`] corrects those that have not.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use knot_backups::volumes::audience::Readers;
use knot_core::{
    id::{Author, Id},
    model::{Placement, Reattach, SnapshotRef, Space, Template, Tree, Volume},
    replica::{Batch, Doc, EditError},
    schema::Edit,
};
use knot_engine::{Driver, VolumeSpec};
use knot_facts::{
    aside, failure::Failure, indexes::volumes_of, put_away::last_set, volumes::engine_id,
};
use knot_records::{AsideReason, VolumeStatus};
use uuid::Uuid;

use super::{
    change, clear_status, declare, discard_declared, disks, missing::has_files, record_volume,
    returning::admit_files, spec,
};
use crate::{
    context::Context,
    files::origins,
    record::{self, notices},
};

/// Maximum length of the part of a new name that comes from the old one.
const MAX_STEM_LEN: usize = 52;

/// The names of volumes, each with the name for its old files.
pub(crate) type OldNames = BTreeMap<String, String>;

/// Chooses the names that the files of these volumes get from [`empty`].
pub(crate) fn old_names(context: &Context, space: Id<Space>, volumes: &[String]) -> OldNames {
    let mut all = OldNames::new();
    for name in volumes {
        let old = free_name(context, space, name, &all);
        all.insert(name.clone(), old);
    }
    all
}

/// Sets the files of these volumes aside, and tells the users. No running container of the space may have them. The
/// next start creates each volume as a new one, unless [`create`] has.
///
/// A name that is taken proves that its volume was emptied, so a repeated call changes nothing.
pub(crate) async fn empty(
    context: &Context,
    space: &Doc<Space>,
    names: &OldNames,
) -> Result<(), EditError> {
    if names.values().all(|old| !is_taken(context, space.id(), old)) {
        origins::note_set(context, space, AsideReason::Emptied, trees(names)).await?;
    }
    for (name, old) in names {
        let Some(target) = context.replica.get(Volume::id_of(space.id(), name)) else { continue };
        if is_taken(context, space.id(), old) || !has_files(context, space, &target) {
            continue;
        }
        let mut batch = Batch::new(Author::Server(context.me));
        set_aside(context, space, &target, old, &mut batch).await?;
        let volumes_reset_at = space.volumes_reset_at;
        batch.edit(target.id(), move |edit| {
            vacate(edit, volumes_reset_at);
            Ok(())
        });
        context.replica.commit(batch).await?;
        release(context, target.id()).await?;
        announce(context, space, old).await?;
    }
    Ok(())
}

/// Commits a batch, in which the volumes with these names get these ids on the engine. Sets their files aside, and tells
/// the users.
pub(crate) async fn replace(
    context: &Context,
    space: &Doc<Space>,
    filled: &[VolumeSpec],
    mut batch: Batch,
) -> Result<(), EditError> {
    let mut names = OldNames::new();
    for VolumeSpec { id: engine, name, .. } in filled {
        let id = Volume::id_of(space.id(), name);
        if let Some(target) = context.replica.get(id).filter(|one| has_files(context, space, one)) {
            let old = free_name(context, space.id(), name, &names);
            set_aside(context, space, &target, &old, &mut batch).await?;
            names.insert(name.clone(), old);
        }
        let reattach = Reattach { engine: *engine, volumes_reset_at: space.volumes_reset_at };
        batch.edit(id, move |edit| {
            edit.set(Volume::reattach, Some(reattach));
            Ok(())
        });
    }
    origins::note_set(context, space, AsideReason::Restored, trees(&names)).await?;
    context.replica.commit(batch).await?;
    for VolumeSpec { id: engine, name, .. } in filled {
        hold(context, Volume::id_of(space.id(), name), *engine).await?;
    }
    for old in names.values() {
        announce(context, space, old).await?;
    }
    Ok(())
}

/// Commits a batch, in which the volumes with these names get the disks that the references name. Their present files
/// become archives.
pub(crate) async fn take_back(
    context: &Context,
    space: &Doc<Space>,
    driver: &dyn Driver,
    wanted: &BTreeMap<String, SnapshotRef>,
    mut batch: Batch,
) -> Result<(), Failure> {
    let (replica, volumes_reset_at) = (&context.replica, space.volumes_reset_at);
    let listed = driver.list_volumes().await?;
    let mut sets = aside::of(replica, space);
    sets.retain(|one| one.server == context.me);
    let is_wanted = |disk: &aside::Disk| wanted.values().any(|one| *one == disk.reference(space));
    sets.retain(|one| one.disks.iter().any(is_wanted));
    let readers = Vec::from_iter(sets.iter().map(|one| Readers::from(&one.set)));
    admit_files(context, space.id(), &readers).await?;
    let mut disks = Vec::from_iter(sets.into_iter().flat_map(|one| one.disks));
    let (mut exchanges, mut replaced) = (Vec::new(), BTreeSet::new());
    for (name, reference) in wanted {
        // Of two concurrent requests for one disk, the second does not find it.
        let place = disks.iter().position(|disk| disk.reference(space) == *reference);
        let found = place.map(|place| disks.swap_remove(place)).and_then(|disk| {
            let target = disk.targets(replica).into_iter().find(|one| one.name == *name)?;
            let engine = disk.name.parse::<Uuid>().ok()?;
            let exists = listed.as_ref().is_none_or(|all| all.iter().any(|one| one.id == engine));
            exists.then_some((disk.volume?.id(), disk.is_unused, target, engine))
        });
        let Some((source, is_unused, target, engine)) = found else {
            let why = "the chosen files are no longer on the space's home, or the request is older than a gift";
            return Err(Failure(why.to_owned()));
        };
        if has_files(context, space, &target) {
            // The record may be that of a former home with the same engine.
            let present = spec(&target, engine_id(target.id(), &target, Some(space)));
            record_volume(context, target.id(), &present).await?;
            replaced.insert(present.id.to_string());
        }
        if is_unused {
            batch.edit(source, move |edit| {
                vacate(edit, volumes_reset_at);
                Ok(())
            });
        }
        batch.edit(target.id(), move |edit| {
            edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at }));
            Ok(())
        });
        exchanges.push((source, target.id(), spec(&target, engine)));
    }
    origins::note_set(context, space, AsideReason::Replaced, replaced).await?;
    replica.commit(batch).await?;
    for (source, target, taken) in exchanges {
        release(context, source).await?;
        record_volume(context, target, &taken).await?;
    }
    Ok(())
}

/// Returns the trees of the volumes for old files.
fn trees(names: &OldNames) -> BTreeSet<String> {
    names.values().map(|old| Tree::Volume(old.clone()).to_string()).collect()
}

/// Tells the users that the volume `old` has former files.
async fn announce(context: &Context, space: &Doc<Space>, old: &str) -> Result<(), EditError> {
    record::warn(context, space.id(), notices::volume_hidden(&space.name, old)).await
}

/// Returns the part of these names that [`empty`] has carried out.
pub(crate) fn emptied(context: &Context, space: Id<Space>, names: &OldNames) -> OldNames {
    let mut done = names.clone();
    done.retain(|name, old| {
        context.replica.get(Volume::id_of(space, old)).is_some_and(|one| one.successor == *name)
    });
    done
}

/// Creates an emptied volume on the engine, while its space runs.
pub(crate) async fn create(
    context: &Context,
    space: &Doc<Space>,
    volume: &Doc<Volume>,
    driver: &dyn Driver,
) -> Result<(), Failure> {
    let new = spec(volume, engine_id(volume.id(), volume, Some(space)));
    disks::note_creation(context, space.id(), slice::from_ref(&new)).await?;
    driver.ensure_volume(&new).await?;
    let volumes = BTreeMap::from([(volume.name.clone(), volume.service_path.clone())]);
    let template = Template { platform: volume.platform.clone(), volumes, ..Template::default() };
    Ok(declare(context, space, &template, &new).await?)
}

/// Fulfils the requests of release 0.4.0 to reattach dropped volumes, before a start mounts the volumes that are `used`. A request that
/// no longer fits, or would give guests earlier files, ends, and its volume stays as it is. A replaced volume in which the
/// engine sees nothing is deleted.
pub(crate) async fn reattach(
    context: &Context,
    space: &Doc<Space>,
    driver: &dyn Driver,
    used: &BTreeSet<String>,
) -> Result<(), EditError> {
    let mut sources = volumes_of(&context.replica, space.id());
    sources.retain(|source| !source.replaces.is_empty());
    for source in sources {
        let is_free = !used.contains(&source.name)
            && source.path.is_empty()
            && has_files(context, space, &source);
        let target = context.replica.get(Volume::id_of(space.id(), &source.replaces));
        let mut target = target
            .filter(|one| is_free && used.contains(&one.name) && one.platform == source.platform);
        let set = last_set(&context.replica, space.id(), &source.tree(source.id()));
        if target.is_some()
            && let Err(Failure(why)) =
                admit_files(context, space.id(), &[Readers::from(&set)]).await
        {
            target = None;
            let names = [source.replaces.clone()];
            let notice = notices::volumes_not_restored(&names, &why);
            record::warn(context, space.id(), notice).await?;
        }
        let (is_due, volumes_reset_at) = (target.is_some(), space.volumes_reset_at);
        let mut batch = Batch::new(Author::Server(context.me));
        batch.edit(source.id(), move |edit| {
            edit.set(Volume::replaces, String::new());
            if is_due {
                vacate(edit, volumes_reset_at);
            }
            Ok(())
        });
        let Some(target) = target else {
            context.replica.commit(batch).await?;
            continue;
        };
        let engine = engine_id(source.id(), &source, Some(space));
        let replaced = engine_id(target.id(), &target, Some(space));
        let aside = has_files(context, space, &target)
            .then(|| free_name(context, space.id(), &target.name, &OldNames::new()));
        if let Some(aside) = &aside {
            let tree = Tree::Volume(aside.clone()).to_string();
            origins::note_set(context, space, AsideReason::Replaced, [tree].into()).await?;
            set_aside(context, space, &target, aside, &mut batch).await?;
        }
        batch.edit(target.id(), move |edit| {
            edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at }));
            Ok(())
        });
        context.replica.commit(batch).await?;
        hold(context, target.id(), engine).await?;
        release(context, source.id()).await?;
        if let Some(aside) = aside.filter(|_| !target.keep)
            && is_empty(driver, replaced).await
        {
            discard_declared(context, Volume::id_of(space.id(), &aside), replaced).await?;
        }
    }
    Ok(())
}

/// Returns whether the engine is sure that a volume has nothing.
async fn is_empty(driver: &dyn Driver, engine: Uuid) -> bool {
    match driver.images() {
        Some(images) => images.is_volume_empty(engine).await.unwrap_or(false),
        None => false,
    }
}

/// Removes the ids that another volume of its space has by now from this server's record of a volume. Users could
/// otherwise delete those files as an archive.
pub(super) async fn release(context: &Context, id: Id<Volume>) -> Result<(), EditError> {
    let replica = &context.replica;
    // The documents are read under the lock of the records, so that no exchange gets in between.
    let keep_own = |status: &mut VolumeStatus| {
        let Some(space) = replica.get(id).and_then(|volume| replica.get(volume.space)) else {
            return;
        };
        let others = volumes_of(replica, space.id()).into_iter().filter(|one| one.id() != id);
        let taken = others.map(|one| engine_id(one.id(), &one, Some(&space)).to_string());
        let taken = BTreeSet::from_iter(taken);
        status.archived.retain(|name| !taken.contains(name));
        if status.engine_id.as_ref().is_some_and(|name| taken.contains(name)) {
            clear_status(status);
        }
    };
    change(context, id, keep_own).await
}

/// Drops a volume whose files another one gets. No volume on the engine has its new id, so the name can be declared
/// again, and then starts empty.
fn vacate(edit: &mut Edit<'_, Volume>, volumes_reset_at: Placement) {
    edit.set(Volume::reattach, Some(Reattach { engine: Uuid::new_v4(), volumes_reset_at }));
    edit.set(Volume::dropped, true);
    edit.set(Volume::exchanged, true);
}

/// Adds to a batch a dropped volume with this name, which has the files of `target`.
async fn set_aside(
    context: &Context,
    space: &Doc<Space>,
    target: &Doc<Volume>,
    name: &str,
    batch: &mut Batch,
) -> Result<(), EditError> {
    let (me, volumes_reset_at) = (context.me, space.volumes_reset_at);
    let (id, engine) =
        (Volume::id_of(space.id(), name), engine_id(target.id(), target, Some(space)));
    // First, because only a record shows that a dropped volume has files.
    hold(context, id, engine).await?;
    let (name, old) = (name.to_owned(), target.clone());
    batch.put(id, move |edit| {
        edit.set(Volume::name, name);
        edit.set(Volume::space, old.space);
        edit.set(Volume::owner, old.owner);
        edit.set(Volume::platform, old.platform.clone());
        edit.set(Volume::server, Id::from_uuid(me.0));
        edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at }));
        edit.set(Volume::dropped, true);
        edit.set(Volume::exchanged, true);
        edit.set(Volume::successor, old.name.clone());
        edit.set_sparse(Volume::size, old.size);
        edit.set_sparse(Volume::keep, old.keep);
        edit.set_sparse(Volume::cache, old.cache);
        edit.set_sparse(Volume::service, old.service.clone());
        edit.set_sparse(Volume::service_path, old.service_path.clone());
        Ok(())
    });
    Ok(())
}

/// Records the id of a volume on the engine. The one before it does not become an archive.
async fn hold(context: &Context, id: Id<Volume>, engine: Uuid) -> Result<(), EditError> {
    let held = |status: &mut VolumeStatus| {
        clear_status(status);
        let name = engine.to_string();
        // The loop of the volumes may have archived an id since the commit.
        status.archived.retain(|one| *one != name);
        status.engine_id = Some(name);
    };
    change(context, id, held).await
}

/// Returns whether a volume of a space has ever had this name.
fn is_taken(context: &Context, space: Id<Space>, name: &str) -> bool {
    let id = Volume::id_of(space, name);
    context.replica.get(id).is_some() || context.replica.tombstone(id).is_some()
}

/// Returns a name for the former files of a volume, apart from those already `chosen`. No volume of the space has had
/// it, or has a higher number.
fn free_name(context: &Context, space: Id<Space>, name: &str, chosen: &OldNames) -> String {
    let stem = format!("{name:.MAX_STEM_LEN$}-old-");
    let all = volumes_of(&context.replica, space);
    let highest =
        all.iter().filter_map(|one| one.name.strip_prefix(&stem)?.parse::<u16>().ok()).max();
    let mut names =
        (highest.map_or(1, u32::from)..=u32::MAX).map(|number| format!("{stem}{number}"));
    names
        .find(|name| !is_taken(context, space, name) && chosen.values().all(|one| one != name))
        .unwrap_or_default()
}
