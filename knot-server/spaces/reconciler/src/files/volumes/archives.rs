//! Keeps this server's records of archived volumes true.

use std::mem::take;

use knot_core::{
    id::Author,
    model::{Volume, VolumeStatus},
    replica::{Doc, EditError},
};
use knot_engine::Platform;
use knot_facts::{
    backups::{Coverage, due::Facts},
    volumes::engine_id,
};
use uuid::Uuid;

use super::{
    EngineVolumes, archive_unless, change, copies, earlier_ids, has_retention_ended, is_reattached,
    later_ids, remains::is_gone, status,
};
use crate::context::Context;

/// Compares the archives of a volume with the engines. `current` is the id that its document leads to.
pub(super) async fn compare(
    context: &Context,
    volume: &Doc<Volume>,
    current: Uuid,
    platform: Platform,
    engines: &EngineVolumes,
) -> Result<(), EditError> {
    let known = status(context, volume.id());
    // If this server learns of a move together with the deletion, no worker archives anything.
    if let Some(held) = known.engine_id.as_ref().and_then(|name| name.parse::<Uuid>().ok())
        && held != current
        && context.freshness.is_certain(&context.replica)
        && matches!(context.replica.last_state(volume.space), Ok(Some(space)) if space.copies.len() < 2)
        && !is_reattached(context, volume, held)
    {
        archive_unless(context, volume.id(), current).await?;
    }
    if (known.archived.is_empty() && known.pruned.is_empty())
        || !engines.listed.contains_key(&platform)
    {
        return Ok(());
    }
    let exists = |name: &String| {
        name.parse().is_ok_and(|id: Uuid| id == current || engines.find(id).is_some())
    };
    let sort = |status: &mut VolumeStatus| {
        let all = take(&mut status.archived).into_iter().chain(take(&mut status.pruned));
        (status.archived, status.pruned) = all.partition(exists);
    };
    change(context, volume.id(), sort).await
}

/// Returns whether a space was undeleted without one of its volumes, and this server has that volume with files that no
/// backup has. The volume must stay until it is [an archive](inherit) of the undeleted space.
pub(super) fn is_left_behind(context: &Context, volume: &Doc<Volume>) -> bool {
    let Context { replica, me, .. } = context;
    let engine = engine_id(volume.id(), volume, replica.deleted(volume.space).as_deref());
    let can_use_it = |id| replica.get(id).is_some() || !has_retention_ended(context, id);
    !volume.cache
        && copies::is_here(context, volume.id(), engine)
        && later_ids(replica, volume.space).any(can_use_it)
        && !is_reattached(context, volume, engine)
        && Facts::read(&Coverage::read(replica), volume.space, *me)
            .is_none_or(|facts| facts.has_unsaved_files())
}

/// Passes the archives of deleted spaces, and the volumes that are [left behind](is_left_behind), to the volumes of the
/// undeleted ones.
pub(super) async fn inherit(context: &Context) -> Result<(), EditError> {
    for new in context.replica.list::<Volume>() {
        for old in earlier_ids(&context.replica, &new) {
            let (mut held, mut document) = (status(context, old), context.replica.get(old));
            if !new.is_declared(new.id()) || document.as_ref().is_some_and(|old| old.keep) {
                continue;
            }
            // Until the space is gone, its last backup can still succeed.
            if document
                .as_ref()
                .is_some_and(|old| is_gone(context, old.space) && is_left_behind(context, old))
            {
                context.replica.delete(old, Author::Server(context.me)).await?;
                document = None;
            }
            // A server that was away has not archived its volume yet.
            let reattached = new.reattach.map(|one| one.engine.to_string());
            let stale = held
                .engine_id
                .take_if(|name| document.is_none() && Some(&*name) != reattached.as_ref());
            held.archived.extend(stale);
            let (archived, pruned) = (take(&mut held.archived), take(&mut held.pruned));
            if archived.is_empty() && pruned.is_empty() {
                continue;
            }
            let add = |status: &mut VolumeStatus| {
                status.archived.extend(archived);
                status.pruned.extend(pruned);
            };
            change(context, new.id(), add).await?;
            change(context, old, |status| *status = held).await?;
        }
    }
    Ok(())
}
