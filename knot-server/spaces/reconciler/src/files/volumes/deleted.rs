//! Removes the files that users have given up, deleted volumes, and those of deleted spaces once their retention has ended.

use knot_core::{
    id::{Author, Id, ServerId},
    model::{Space, Volume},
    replica::{Doc, EditError},
};
use knot_engine::Driver;
use knot_facts::{retention, servers::is_removed, volumes::engine_id};
use uuid::Uuid;

use super::{
    EngineVolumes, archive_unless, change, clear_status, disks,
    last_backup::BackupCheck,
    names,
    next::{Disk, Fate, Role, Step, next},
    retained::{has_retention_ended, is_gone_for, is_reattached, may_remove, turn},
    status,
    trees::is_recorded,
    twins, undeleted,
};
use crate::context::{Context, own_images};

/// Removes the archives of a volume that a user has given up, and its own files if it is dropped and deleted. The
/// document stays, because the template may declare the name again.
pub(super) async fn remove_discarded(
    context: &Context,
    id: Id<Volume>,
    driver: &dyn Driver,
    engines: &EngineVolumes,
) -> Result<(), EditError> {
    let replica = &context.replica;
    let Some(volume) = replica.get(id).filter(|one| !one.discard.is_empty()) else { return Ok(()) };
    let space = replica.get(volume.space).or_else(|| replica.deleted(volume.space));
    let (known, current) = (status(context, id), engine_id(id, &volume, space.as_deref()));
    let is_home = |space: Doc<Space>| space.placement.server == context.me;
    for name in &volume.discard {
        let Ok(engine) = name.parse::<Uuid>() else { continue };
        let fate = match engine == current {
            false => Fate::Discarded,
            true if volume.dropped && context.freshness.of(volume.space).may_act() => Fate::Deleted,
            true => continue,
        };
        let role = if known.engine_id.as_ref() == Some(name) {
            Some(Role::Current)
        } else if known.archived.contains(name) {
            Some(Role::Archived)
        } else {
            // The document leads to this id, so the sweep leaves it alone.
            let has_returned = fate == Fate::Deleted
                && engines.find(engine).is_some()
                && replica.get(volume.space).is_some_and(is_home)
                && disks::read(context, engine).is_some_and(|one| one.is_removed);
            has_returned.then_some(Role::Removed)
        };
        let is_claimed = role.is_some() && disks::is_used(context, engine);
        if next(Disk { role, fate, is_claimed, is_old: false }) == Step::Remove {
            disks::remove(context, driver, Some(id), engine).await?;
        }
    }
    Ok(())
}

/// Removes the volumes whose documents a user has deleted.
pub(super) async fn remove_volumes(
    context: &Context,
    check: &mut BackupCheck,
) -> Result<(), EditError> {
    let mut deleted = context.replica.all_deleted::<Volume>();
    deleted.retain(|volume| status(context, volume.id()).engine_id.is_some());
    if !deleted.is_empty() {
        // A worker may just have deleted a document, and have yet to pass its files on.
        undeleted::pass_to_undeleted(context).await?;
    }
    deleted.sort_by_key(|volume| turn(&volume.name));
    for volume in deleted {
        let known = status(context, volume.id());
        let Some(engine) = known.engine_id.as_ref().and_then(|id| Uuid::parse_str(id).ok()) else {
            continue;
        };
        let driver =
            volume.platform.parse().ok().and_then(|platform| context.engines.driver(platform));
        let is_due = match twins::outlived_document(context, &volume, engine) {
            true => may_remove(context, check, volume.space).await,
            false => volume.server.uuid() == context.me.0,
        };
        let Some(driver) = driver.filter(|_| is_due) else { continue };
        let (role, is_claimed) = (Some(Role::Current), disks::is_used(context, engine));
        if next(Disk { role, fate: Fate::Deleted, is_claimed, is_old: false }) == Step::Remove {
            remove(context, &**driver, &volume, engine).await?;
        }
    }
    Ok(())
}

/// Removes the files of a volume, and returns whether that has worked. The system of a deleted space takes its saved
/// images along.
async fn remove(
    context: &Context,
    driver: &dyn Driver,
    volume: &Doc<Volume>,
    engine: Uuid,
) -> Result<bool, EditError> {
    let is_removed = disks::remove(context, driver, Some(volume.id()), engine).await?;
    let is_system = turn(&volume.name) < turn("");
    if is_removed && is_system && context.replica.tombstone(volume.space).is_some() {
        own_images::remove_images(driver, volume.space).await;
    }
    Ok(is_removed)
}

/// Handles the volumes of spaces that were deleted longer ago than the retention. Volumes that a
/// user created or wants to keep are detached from the space; the others are removed.
pub(super) async fn clean_up_spaces(
    context: &Context,
    check: &mut BackupCheck,
) -> Result<(), EditError> {
    let mut volumes = context.replica.list::<Volume>();
    volumes.retain(|volume| context.replica.tombstone(volume.space).is_some());
    volumes.sort_by_key(|volume| turn(&volume.name));
    for volume in volumes {
        // An earlier state may name an earlier home, or earlier volumes.
        let Ok(space) = context.replica.last_state(volume.space) else { continue };
        let last = space.as_ref().map(|space| space.placement.server);
        // If nothing is left of the space, the server that the volume names is responsible.
        let last = last.unwrap_or(ServerId(volume.server.uuid()));
        let stands_in = is_removed(&context.replica, last)
            && names(status(context, volume.id())).next().is_some();
        if last != context.me && !stands_in {
            continue;
        }
        // A volume that outlives its space needs no backup to be safe.
        let outlives = volume.keep || !volume.is_declared(volume.id());
        let is_due = match outlives {
            true => {
                let age = retention::minimum(&context.replica, &context.options, volume.space);
                is_gone_for(context, volume.space, age)
            }
            false => has_retention_ended(context, volume.space),
        };
        if !is_due {
            continue;
        }
        let (id, engine) = (volume.id(), engine_id(volume.id(), &volume, space.as_deref()));
        let is_here = volume.is_declared(id) && twins::is_here(context, id, engine);
        let (me, mine) = (context.me, is_here || volume.server.uuid() == context.me.0);
        if outlives {
            context
                .replica
                .edit(id, Author::Server(me), move |edit| {
                    if is_here {
                        edit.set(Volume::server, Id::from_uuid(me.0));
                    }
                    edit.set(Volume::engine, Some(engine));
                    edit.set(Volume::space, Id::default());
                    Ok(())
                })
                .await?;
            continue;
        }
        // On a shared engine, the record may be that of a former home.
        let role = match is_recorded(context, id, engine) {
            true => Some(Role::Current),
            false => disks::read(context, engine).map(|_| Role::Unfinished),
        };
        let is_claimed =
            is_reattached(context, &volume, engine) || undeleted::is_left_behind(context, &volume);
        let step = next(Disk { role, fate: Fate::Expired, is_claimed, is_old: false });
        if step == Step::Keep || !may_remove(context, check, volume.space).await {
            continue;
        }
        let platform = volume.platform.parse().ok();
        let is_done = match platform.and_then(|platform| context.engines.driver(platform)) {
            Some(driver)
                if step == Step::Remove && (mine || context.engines.responds(platform)) =>
            {
                remove(context, &**driver, &volume, engine).await?
            }
            None if mine => false,
            // The space has never used it here. Its server removes it once the document is gone.
            _ => true,
        };
        if is_done {
            archive_unless(context, id, engine).await?;
            change(context, id, clear_status).await?;
            context.replica.delete(id, Author::Server(context.me)).await?;
            tracing::info!(volume = %id, "volume of a deleted space removed");
        }
    }
    Ok(())
}
