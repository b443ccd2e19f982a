//! [Retains](RetainedHome) the home directories of deleted spaces, and passes them to the undeleted ones. Removes the
//! archived ones that users have given up.

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Author, Id},
    model::Space,
    replica::EditError,
};
use knot_engine::{Disk, HomeDirectory, Platform};
use knot_facts::{
    aside::removal_of_home, backups::due::last_use, failure::Failure, retained_home::RetainedHome,
    retention::lacks_backup,
};

use super::{last_backup::BackupCheck, retained::may_remove};
use crate::{context::Context, files::origins, record};

fn disk(context: &Context) -> Option<&dyn Disk> {
    context.engines.driver(Platform::Local).and_then(|driver| driver.disk())
}

fn is_offered(context: &Context, space: Id<Space>) -> bool {
    RetainedHome::of(&context.replica, space, context.me).is_some_and(|home| home.is_offered)
}

async fn offer(context: &Context, space: Id<Space>, is_wanted: bool) -> Result<(), EditError> {
    if is_offered(context, space) == is_wanted {
        return Ok(());
    }
    RetainedHome { is_offered: is_wanted }.publish(&context.replica, space).await
}

/// Retains the home directory of a deleted space unless a complete backup has it. Returns whether the directory must stay.
pub(crate) async fn retain(context: &Context, space: Id<Space>) -> Result<bool, Failure> {
    let Context { replica, engines, .. } = context;
    let is_wanted = lacks_backup(replica, space) || is_offered(context, space);
    let Some(driver) = engines.driver(Platform::Local).filter(|_| is_wanted) else {
        return Ok(false);
    };
    let exists = driver.homes(space.uuid()).await?.contains(&HomeDirectory::Current(space.uuid()));
    offer(context, space, exists).await?;
    Ok(exists)
}

/// Gives an undeleted space the home directory that this server has retained for it, if there is one.
pub(crate) async fn inherit(context: &Context, space: Id<Space>) -> Result<(), Failure> {
    inherit_from(context, space, space).await
}

/// Like [`inherit`], with the directory that the space had under the id `from`, even if it has other files by now.
pub(crate) async fn inherit_from(
    context: &Context,
    from: Id<Space>,
    space: Id<Space>,
) -> Result<(), Failure> {
    let replica = &context.replica;
    let found = RetainedHome::find(replica, from, context.me);
    let found = found.filter(|(old, _)| *old != space && replica.get(space).is_some());
    let (Some((old, retained)), Some(disk)) = (found, disk(context)) else { return Ok(()) };
    // The retention may have ended just before the undelete arrived.
    disk.pass_home(old.uuid(), space.uuid()).await?;
    if retained.is_offered {
        // The space may be deleted again before its first start.
        offer(context, space, true).await?;
        offer(context, old, false).await?;
    }
    Ok(())
}

/// Archives the directories that this server has retained under the earlier ids of a space, unless the space gets them.
pub(crate) async fn archive_left_behind(
    context: &Context,
    space: Id<Space>,
) -> Result<(), Failure> {
    let Some(driver) = context.engines.driver(Platform::Local) else { return Ok(()) };
    let given = RetainedHome::find(&context.replica, space, context.me).map(|(id, _)| id);
    for id in Vec::from_iter(lineage::ids(&context.replica, space).skip(1)) {
        if given == Some(id) || !is_offered(context, id) {
            continue;
        }
        let term = last_use(&record::read(context, id)).term;
        driver.archive(id.uuid(), term).await?;
        // The driver adds a number to a name that is taken. An earlier call may have created the archive.
        let first = HomeDirectory::archive_name(id.uuid(), term);
        let names = driver.homes(id.uuid()).await?.into_iter().filter_map(|home| match home {
            HomeDirectory::Archived(name) if name.starts_with(&first) => Some((name.len(), name)),
            _ => None,
        });
        if let Some((_, name)) = names.max() {
            let guard = context.volumes.lock().await;
            origins::note_left(context, id, &name).await?;
            drop(guard);
            origins::note_home(context, id, &name).await?;
        }
        offer(context, id, false).await?;
    }
    Ok(())
}

/// Like [`inherit`], for a start. From then on, the directory is an ordinary one.
pub(crate) async fn take_into_use(context: &Context, space: Id<Space>) -> Result<(), Failure> {
    inherit(context, space).await?;
    Ok(offer(context, space, false).await?)
}

/// Passes on the retained directories of undeleted spaces, and stops offering those whose retention has ended. The
/// [sweep](super::sweep) removes them.
pub(super) async fn review(context: &Context, check: &mut BackupCheck) -> Result<(), EditError> {
    let replica = &context.replica;
    let Some(disk) = disk(context) else { return Ok(()) };
    let homes = disk.all_homes().await.unwrap_or_default();
    for (id, home) in homes {
        let old = Id::<Space>::from_uuid(id);
        // Earlier releases have not recorded them.
        if let HomeDirectory::Archived(name) = &home
            && replica.get(lineage::last_id(replica, old)).is_some()
        {
            origins::note_home(context, old, name).await?;
        }
        if !is_offered(context, old) {
            continue;
        }
        let last = lineage::last_id(replica, old);
        if replica.get(last).is_some() {
            if let Err(Failure(why)) = inherit(context, last).await {
                tracing::warn!(space = %last, why, "taking over a home directory failed");
            }
        } else if may_remove(context, check, last).await {
            offer(context, old, false).await?;
        }
    }
    remove_given_up(context, disk).await
}

/// Removes the archived directories that users have given up. The request ends first, because a later archive can get the
/// same name. So a directory returns to the list if its removal fails.
async fn remove_given_up(context: &Context, disk: &dyn Disk) -> Result<(), EditError> {
    let (replica, prefix) = (&context.replica, removal_of_home(context.me, ""));
    for space in replica.list::<Space>() {
        for request in &space.settled_copies {
            let Some(name) = request.strip_prefix(prefix.as_str()) else { continue };
            let holder = lineage::ids(replica, space.id())
                .find(|id| origins::read(context, *id).homes.contains(name));
            if let Some(id) = holder {
                origins::forget_home(context, id, name).await?;
            }
            let ended = request.clone();
            let end = replica.edit(space.id(), Author::Server(context.me), move |edit| {
                edit.remove(Space::settled_copies, &ended);
                Ok(())
            });
            end.await?;
            if holder.is_some()
                && let Err(error) = disk.remove_archived_home(name.to_owned()).await
            {
                tracing::warn!(space = %space.id(), %error, "removing a home directory failed");
            }
        }
    }
    Ok(())
}
