//! Gives a declared volume other files, and keeps the replaced ones as a dropped volume of the space.
//!
//! No file is copied: documents exchange their ids on the engine. One edit decides, that of the target. Before and after
//! it, a dropped document can lead to the same id as the target. That document is [superseded](is_superseded), and counts
//! for nothing. So a crash at any step leaves all files under exactly one name.

use std::{collections::BTreeSet, sync::Arc};

use knot_core::{
    id::{Author, Id},
    model::{Reattach, Repository, Space, Volume, VolumeStatus},
    replica::{Doc, EditError},
};
use knot_engine::{Driver, Mount};
use knot_facts::{failure::Failure, indexes::volumes_of, volumes::engine_id};
use tokio::sync::{Mutex, OwnedMutexGuard};
use uuid::Uuid;

use super::{change, clear_status, missing::has_existed, spec, status};
use crate::{
    context::Context,
    record::{self, notices},
};

/// Maximum length of the part of a new name that comes from the old one.
const MAX_STEM_LEN: usize = 52;

#[derive(Default)]
struct Lock(Arc<Mutex<()>>);

/// The right to act on the documents of volumes. No exchange is under way while another task has it.
pub(super) struct Turn {
    _guard: OwnedMutexGuard<()>,
}

/// Replaces the volumes of these mounts by new, empty ones. The checkout stays.
///
/// No program may be writing to them. The space's container may have them in `/.volumes`: its agent serves trees by their
/// ids on the engine, so it reads the old files under their new name, and a helper reads the new volumes.
pub(crate) async fn empty(
    context: &Context,
    space: &Doc<Space>,
    driver: &dyn Driver,
    mounts: &mut [Mount],
) -> Result<(), Failure> {
    let turn = Turn::take(context).await;
    turn.settle(context, space).await?;
    let mut names = BTreeSet::from_iter(mounts.iter().map(|mount| mount.volume.name.clone()));
    names.remove(Repository::VOLUME);
    for name in names {
        let Some(target) = context.replica.get(Volume::id_of(space.id(), &name)) else { continue };
        let aside = free_name(context, space.id(), &name);
        // That document leads to the old files, so its own id is free. The sweeper can derive it.
        let id = Volume::engine_id_of(Volume::id_of(space.id(), &aside), space.volumes_reset_at);
        let new = spec(&target, id);
        keep_as(context, space, &target, &aside).await?;
        driver.ensure_volume(&new).await?;
        lead_to(context, space, target.id(), id).await?;
        for mount in mounts.iter_mut().filter(|mount| mount.volume.name == name) {
            mount.volume.id = id;
        }
        let notice = notices::volume_set_aside(&space.name, &name, &aside);
        record::warn(context, space.id(), notice).await?;
    }
    Ok(())
}

/// Fulfils the requests to reattach dropped volumes, before a start mounts the volumes that are `used`.
pub(crate) async fn reattach(
    context: &Context,
    space: &Doc<Space>,
    used: &BTreeSet<String>,
) -> Result<(), EditError> {
    let turn = Turn::take(context).await;
    turn.settle(context, space).await?;
    let mut sources = volumes_of(&context.replica, space.id());
    sources.retain(|source| !source.replaces.is_empty());
    for source in sources {
        let engine = engine_id(source.id(), &source, Some(space));
        let is_free = !used.contains(&source.name)
            && source.path.is_empty()
            && has_files(context, space, &source);
        let target = context.replica.get(Volume::id_of(space.id(), &source.replaces));
        let target = target.filter(|one| {
            is_free && used.contains(&one.name) && !one.dropped && one.platform == source.platform
        });
        let is_due = target.is_some();
        let edit = context.replica.edit(source.id(), Author::Server(context.me), move |edit| {
            match is_due {
                // A move has cleared that.
                true => edit.set(Volume::dropped, true),
                false => edit.set(Volume::replaces, String::new()),
            }
            Ok(())
        });
        edit.await?;
        let Some(target) = target else { continue };
        if has_files(context, space, &target) {
            keep_as(context, space, &target, &free_name(context, space.id(), &target.name)).await?;
        }
        lead_to(context, space, target.id(), engine).await?;
        turn.settle(context, space).await?;
    }
    Ok(())
}

/// Returns whether a volume is on the engine, and its owner has not deleted it.
pub(super) fn has_files(context: &Context, space: &Space, volume: &Doc<Volume>) -> bool {
    let engine = engine_id(volume.id(), volume, Some(space));
    has_existed(context, space, volume)
        && !status(context, volume.id()).lost
        && !(volume.dropped && volume.discard.contains(&engine.to_string()))
}

/// Returns whether a volume is dropped, and a volume in use has its files.
pub(crate) fn is_superseded(context: &Context, volume: &Doc<Volume>) -> bool {
    let replica = &context.replica;
    if !volume.dropped {
        return false;
    }
    let space = replica.get(volume.space).or_else(|| replica.deleted(volume.space));
    let engine = |one: &Doc<Volume>| engine_id(one.id(), one, space.as_deref());
    let own = engine(volume);
    volumes_of(replica, volume.space).iter().any(|other| !other.dropped && engine(other) == own)
}

impl Turn {
    pub(super) async fn take(context: &Context) -> Self {
        let lock = Arc::clone(&context.replica.shared(Lock::default).0);
        Self { _guard: lock.lock_owned().await }
    }

    /// Settles the space of a volume that may have had a part in an exchange.
    pub(super) async fn settle_around(
        &self,
        context: &Context,
        id: Id<Volume>,
    ) -> Result<(), EditError> {
        let volume = context.replica.get(id).filter(|volume| volume.reattach.is_some());
        match volume.and_then(|volume| context.replica.get(volume.space)) {
            Some(space) if context.freshness.of(space.id()).may_act() => {
                self.settle(context, &space).await
            }
            _ => Ok(()),
        }
    }

    /// Gives each id on the engine to one document only, also in this server's records.
    async fn settle(&self, context: &Context, space: &Doc<Space>) -> Result<(), EditError> {
        let all = volumes_of(&context.replica, space.id());
        let ids = all.iter().map(|one| engine_id(one.id(), one, Some(space)).to_string());
        let ids = Vec::from_iter(ids);
        for (volume, own) in all.iter().zip(&ids) {
            let is_void = is_superseded(context, volume);
            let is_foreign = |name: &String| ids.contains(name) && (is_void || name != own);
            let release = |status: &mut VolumeStatus| {
                status.archived.retain(|name| !is_foreign(name));
                if status.engine_id.as_ref().is_some_and(is_foreign) {
                    clear_status(status);
                }
            };
            change(context, volume.id(), release).await?;
            if is_void && space.placement.server == context.me {
                let volumes_reset_at = space.volumes_reset_at;
                let nothing = Reattach { engine: Uuid::new_v4(), volumes_reset_at };
                let by = Author::Server(context.me);
                let edit = context.replica.edit(volume.id(), by, move |edit| {
                    edit.set(Volume::reattach, Some(nothing));
                    edit.set_sparse(Volume::replaces, String::new());
                    Ok(())
                });
                edit.await?;
            }
        }
        Ok(())
    }
}

/// Returns a name for the former files of a volume. No volume of the space has had it.
fn free_name(context: &Context, space: Id<Space>, name: &str) -> String {
    let is_taken = |name: &str| {
        let id = Volume::id_of(space, name);
        context.replica.get(id).is_some() || context.replica.tombstone(id).is_some()
    };
    let mut names = (1..=u32::MAX).map(|number| format!("{name:.MAX_STEM_LEN$}-old-{number}"));
    names.find(|name| !is_taken(name)).unwrap_or_default()
}

/// Creates a dropped volume with the files of `volume`. It is superseded until `volume` gets other files.
async fn keep_as(
    context: &Context,
    space: &Doc<Space>,
    volume: &Doc<Volume>,
    name: &str,
) -> Result<(), EditError> {
    let (id, engine) =
        (Volume::id_of(space.id(), name), engine_id(volume.id(), volume, Some(space)));
    let (old, name, me) = (volume.clone(), name.to_owned(), context.me);
    let volumes_reset_at = space.volumes_reset_at;
    let put = context.replica.put(id, Author::Server(me), move |edit| {
        edit.set(Volume::name, name);
        edit.set(Volume::space, old.space);
        edit.set(Volume::owner, old.owner);
        edit.set(Volume::platform, old.platform.clone());
        edit.set(Volume::server, Id::from_uuid(me.0));
        edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at }));
        edit.set(Volume::dropped, true);
        edit.set(Volume::successor, old.name.clone());
        edit.set_sparse(Volume::size, old.size);
        edit.set_sparse(Volume::keep, old.keep);
        edit.set_sparse(Volume::cache, old.cache);
        edit.set_sparse(Volume::service, old.service.clone());
        edit.set_sparse(Volume::service_path, old.service_path.clone());
        Ok(())
    });
    put.await?;
    let held = |status: &mut VolumeStatus| status.engine_id = Some(engine.to_string());
    change(context, id, held).await
}

/// Makes the files with this id on the engine those of a volume. Its former ones do not become an archive.
async fn lead_to(
    context: &Context,
    space: &Space,
    id: Id<Volume>,
    engine: Uuid,
) -> Result<(), EditError> {
    let volumes_reset_at = space.volumes_reset_at;
    let edit = context.replica.edit(id, Author::Server(context.me), move |edit| {
        edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at }));
        Ok(())
    });
    edit.await?;
    let held = |status: &mut VolumeStatus| {
        clear_status(status);
        status.engine_id = Some(engine.to_string());
    };
    change(context, id, held).await
}
