//! Gives a declared volume other files or none, and sets the replaced ones aside: as a dropped volume of the space, or as
//! an archive if they make way for files that were set aside before.
//!
//! No file is copied: documents [`exchange`] their ids on the engine, in one commit. So after a crash, all files have
//! exactly one name. Records follow later, and [`release`] corrects those that have not.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use knot_backups::volumes::audience::Readers;
use knot_core::{
    id::{Author, Id},
    model::{Placement, Reattach, SnapshotRef, Space, Template, Tree, Volume},
    replica::{Batch, Doc, EditError},
};
use knot_engine::{Driver, VolumeSpec};
use knot_facts::{
    aside, failure::Failure, indexes::volumes_of, put_away::last_set, volumes::engine_id,
};
use knot_records::{AsideReason, VolumeStatus};
use uuid::Uuid;

use super::{
    change, clear_status, declare, disks, missing::has_files, record_volume,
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

/// The files that a volume gets in place of its present ones.
struct Exchange {
    target: Doc<Volume>,
    /// Their id on the engine; `None` leaves the volume without files.
    engine: Option<Uuid>,
    /// The volume that has them, as its own files or as an archive.
    source: Option<Doc<Volume>>,
}

/// Chooses names for the present files of these volumes. No volume of the space has had such a name, or has a higher number.
pub(crate) fn old_names<'a>(
    context: &Context,
    space: Id<Space>,
    volumes: impl IntoIterator<Item = &'a String>,
) -> OldNames {
    let (known, mut all) = (volumes_of(&context.replica, space), OldNames::new());
    for name in volumes {
        let stem = format!("{name:.MAX_STEM_LEN$}-old-");
        let highest =
            known.iter().filter_map(|one| one.name.strip_prefix(&stem)?.parse::<u16>().ok()).max();
        let old = (highest.map_or(1, u32::from)..=u32::MAX)
            .map(|number| format!("{stem}{number}"))
            .find(|old| !is_taken(context, space, old) && all.values().all(|one| one != old));
        all.insert(name.clone(), old.unwrap_or_default());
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
    let due = names.iter().filter(|(_, old)| !is_taken(context, space.id(), old));
    let targets = due.filter_map(|(name, _)| context.replica.get(Volume::id_of(space.id(), name)));
    let targets = targets.filter(|target| has_files(context, space, target));
    let all = Vec::from_iter(targets.map(|target| Exchange { target, engine: None, source: None }));
    if all.is_empty() {
        return Ok(());
    }
    let batch = Batch::new(Author::Server(context.me));
    exchange(context, space, AsideReason::Emptied, &all, names, batch).await
}

/// Commits a batch, in which the volumes with these names get these ids on the engine. Sets their files aside, and tells
/// the users.
pub(crate) async fn replace(
    context: &Context,
    space: &Doc<Space>,
    filled: &[VolumeSpec],
    batch: Batch,
) -> Result<(), Failure> {
    let mut all = Vec::new();
    for VolumeSpec { id, name, .. } in filled {
        let target = context.replica.get(Volume::id_of(space.id(), name));
        let target = target.ok_or_else(|| Failure(format!("the space has no volume {name}")))?;
        all.push(Exchange { target, engine: Some(*id), source: None });
    }
    let names = old_names(context, space.id(), filled.iter().map(|one| &one.name));
    Ok(exchange(context, space, AsideReason::Restored, &all, &names, batch).await?)
}

/// Commits a batch, in which the volumes with these names get the disks that the references name. Their present files
/// become archives.
pub(crate) async fn take_back(
    context: &Context,
    space: &Doc<Space>,
    driver: &dyn Driver,
    wanted: &BTreeMap<String, SnapshotRef>,
    batch: Batch,
) -> Result<(), Failure> {
    let replica = &context.replica;
    let listed = driver.list_volumes().await?;
    let mut sets = aside::of(replica, space);
    sets.retain(|one| one.server == context.me);
    let is_wanted = |disk: &aside::Disk| wanted.values().any(|one| *one == disk.reference(space));
    sets.retain(|one| one.disks.iter().any(is_wanted));
    let readers = Vec::from_iter(sets.iter().map(|one| Readers::from(&one.set)));
    admit_files(context, space.id(), &readers).await?;
    let mut disks = Vec::from_iter(sets.into_iter().flat_map(|one| one.disks));
    let mut exchanges = Vec::new();
    for (name, reference) in wanted {
        // Of two concurrent requests for one disk, the second does not find it.
        let place = disks.iter().position(|disk| disk.reference(space) == *reference);
        let found = place.map(|place| disks.swap_remove(place)).and_then(|disk| {
            let target = disk.targets(replica).into_iter().find(|one| one.name == *name)?;
            let engine = disk.name.parse::<Uuid>().ok()?;
            let exists = listed.as_ref().is_none_or(|all| all.iter().any(|one| one.id == engine));
            exists.then_some(Exchange { target, engine: Some(engine), source: disk.volume })
        });
        let why = "the chosen files are no longer on the space's home, or the request is older than a gift";
        exchanges.push(found.ok_or_else(|| Failure(why.to_owned()))?);
    }
    Ok(exchange(context, space, AsideReason::Replaced, &exchanges, &OldNames::new(), batch).await?)
}

/// Commits a batch, in which volumes get other files. Their present ones become one set: dropped volumes if they have
/// `names`, and archives otherwise.
async fn exchange(
    context: &Context,
    space: &Doc<Space>,
    reason: AsideReason,
    all: &[Exchange],
    names: &OldNames,
    mut batch: Batch,
) -> Result<(), EditError> {
    let (volumes_reset_at, mut set) = (space.volumes_reset_at, BTreeSet::new());
    let present = |volume: &Doc<Volume>| engine_id(volume.id(), volume, Some(space));
    let mut hidden = Vec::new();
    for Exchange { target, engine, source } in all {
        match names.get(&target.name) {
            _ if !has_files(context, space, target) => {}
            Some(old) => {
                set_aside(context, space, target, old, &mut batch).await?;
                set.insert(Tree::Volume(old.clone()).to_string());
                hidden.push(notices::volume_hidden(&space.name, old));
            }
            None => {
                // The record may be that of a former home with the same engine.
                record_volume(context, target.id(), &spec(target, present(target))).await?;
                set.insert(present(target).to_string());
            }
        }
        if let Some(source) = source
            && *engine == Some(present(source))
        {
            point(&mut batch, source.id(), None, volumes_reset_at);
        }
        point(&mut batch, target.id(), *engine, volumes_reset_at);
    }
    origins::note_set(context, space, reason, set).await?;
    context.replica.commit_large(batch).await?;
    for Exchange { target, engine, source } in all {
        if let Some(source) = source {
            release(context, source.id()).await?;
        }
        // First, so that the files of a dropped volume do not become an archive too.
        release(context, target.id()).await?;
        if let Some(engine) = engine {
            record_volume(context, target.id(), &spec(target, *engine)).await?;
        }
    }
    for notice in hidden {
        record::warn(context, space.id(), notice).await?;
    }
    Ok(())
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

/// Fulfils the requests of release 0.4.0 to reattach dropped volumes, before a start mounts the volumes that are `used`. A
/// request that no longer fits, or would give guests earlier files, ends, and its volume stays as it is.
pub(crate) async fn reattach(
    context: &Context,
    space: &Doc<Space>,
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
        let mut batch = Batch::new(Author::Server(context.me));
        batch.edit(source.id(), |edit| {
            edit.set(Volume::replaces, String::new());
            Ok(())
        });
        let Some(target) = target else {
            context.replica.commit(batch).await?;
            continue;
        };
        let engine = Some(engine_id(source.id(), &source, Some(space)));
        let names = old_names(context, space.id(), [&target.name]);
        let all = [Exchange { target, engine, source: Some(source) }];
        exchange(context, space, AsideReason::Replaced, &all, &names, batch).await?;
    }
    Ok(())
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

/// Adds an edit that gives a volume an id on the engine. Without one, the volume is dropped, and gets an id that none has.
/// So its name can be declared again, and then starts empty.
fn point(batch: &mut Batch, id: Id<Volume>, engine: Option<Uuid>, volumes_reset_at: Placement) {
    let reattach = Reattach { engine: engine.unwrap_or_else(Uuid::new_v4), volumes_reset_at };
    batch.edit(id, move |edit| {
        edit.set(Volume::reattach, Some(reattach));
        if engine.is_none() {
            edit.set(Volume::dropped, true);
            edit.set(Volume::exchanged, true);
        }
        Ok(())
    });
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
    let hold = |status: &mut VolumeStatus| {
        clear_status(status);
        status.engine_id = Some(engine.to_string());
    };
    // First, because only a record shows that a dropped volume has files.
    change(context, id, hold).await?;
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

/// Returns whether a volume of a space has ever had this name.
fn is_taken(context: &Context, space: Id<Space>, name: &str) -> bool {
    let id = Volume::id_of(space, name);
    context.replica.get(id).is_some() || context.replica.tombstone(id).is_some()
}
