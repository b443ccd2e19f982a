//! Passes the volumes and archives of deleted spaces to the undeleted ones.

use std::{iter::successors, mem::take};

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Author, Id},
    model::{Space, Volume},
    replica::{Doc, EditError, Replica},
};
use knot_facts::{
    backups::{Coverage, due::Facts},
    indexes::volumes_of,
    volumes::engine_id,
};
use knot_records::VolumeStatus;

use super::{
    change, names,
    retained::{has_heir, is_gone, is_reattached},
    status, twins,
};
use crate::{context::Context, files::origins};

/// Maximum number of earlier ids of an undeleted space under which to look for its volumes.
const MAX_UNDELETES: usize = 64;

/// The turn to pass volumes on. Workers do that too.
#[derive(Default)]
struct Passing(tokio::sync::Mutex<()>);

/// Passes the volumes of deleted spaces to the undeleted spaces that reattach them. The old documents
/// are deleted, without removing anything from the engine.
pub(super) async fn pass_to_undeleted(context: &Context) -> Result<(), EditError> {
    let replica = &context.replica;
    let passing = replica.shared(Passing::default);
    let _turn = passing.0.lock().await;
    for new in replica.list::<Volume>() {
        let Some(reattach) = new.reattach else { continue };
        // While this server was away, the space may have been deleted and undeleted several times.
        let earlier = earlier_ids(replica, &new);
        let engine = Some(reattach.engine.to_string());
        let Some(old) = earlier.iter().find(|old| status(context, **old).engine_id == engine)
        else {
            continue;
        };
        let held = status(context, *old);
        let take_over = |status: &mut VolumeStatus| {
            let own = std::mem::replace(status, held);
            status.archived.extend(own.archived);
            status.pruned.extend(own.pruned);
        };
        change(context, new.id(), take_over).await?;
        let between = earlier.iter().take_while(|id| *id != old);
        for id in between.filter(|id| replica.get(**id).is_some()).chain([old]) {
            replica.delete(*id, Author::Server(context.me)).await?;
        }
        change(context, *old, |status| *status = VolumeStatus::default()).await?;
    }
    pass_archives(context).await
}

/// Returns whether a space was undeleted without one of its volumes, and this server has that volume with files that no
/// backup has. The volume must stay until it is [an archive](pass_archives) of the undeleted space.
pub(super) fn is_left_behind(context: &Context, volume: &Doc<Volume>) -> bool {
    let Context { replica, me, .. } = context;
    let engine = engine_id(volume.id(), volume, replica.deleted(volume.space).as_deref());
    !volume.cache
        && twins::is_here(context, volume.id(), engine)
        && has_heir(context, volume.space)
        && !is_reattached(context, volume, engine)
        && Facts::read(&Coverage::read(replica), volume.space, *me)
            .is_none_or(|facts| facts.has_unsaved_files())
}

/// Returns whether this server has a volume that a recovery had replaced in a deleted space, and has not archived it.
fn is_replaced(context: &Context, volume: &Doc<Volume>) -> bool {
    let (held, space) = (status(context, volume.id()), context.replica.deleted(volume.space));
    let is_other = |(name, space): (String, Doc<Space>)| {
        name != engine_id(volume.id(), volume, Some(&space)).to_string()
    };
    !volume.cache
        && held.engine_id.zip(space).is_some_and(is_other)
        && is_gone(context, volume.space)
}

/// Like [`pass_to_undeleted`], but one space gets its new archives at once, even if it has no volumes yet.
pub(crate) async fn pass_to(context: &Context, space: Id<Space>) -> Result<(), EditError> {
    pass_to_undeleted(context).await?;
    for from in Vec::from_iter(lineage::ids(&context.replica, space).skip(1)) {
        declare_left_behind(context, from, space).await?;
    }
    pass_to_undeleted(context).await
}

/// Gives an undeleted space a document for each volume that has archives under the id `from`, or that is
/// [left behind](is_left_behind) or [replaced](is_replaced) there. Only a document lets the space list those files.
async fn declare_left_behind(
    context: &Context,
    from: Id<Space>,
    space: Id<Space>,
) -> Result<(), EditError> {
    let replica = &context.replica;
    let mut all = volumes_of(replica, from);
    all.retain(|old| {
        !status(context, old.id()).archived.is_empty()
            || is_left_behind(context, old)
            || is_replaced(context, old)
    });
    // The last home may have deleted the documents while this server was away.
    let is_held =
        |old: &Doc<Volume>| old.space == from && names(status(context, old.id())).next().is_some();
    all.extend(replica.all_deleted::<Volume>().into_iter().filter(is_held));
    for old in all {
        let id = Volume::id_of(space, &old.name);
        // The home must wait for the document that the undelete has written.
        let is_new = replica.get(space).is_some_and(|new| !new.given_volumes.contains(&id))
            && replica.get(id).is_none()
            && replica.tombstone(id).is_none();
        if !is_new || old.keep || old.cache || !old.is_declared(old.id()) {
            continue;
        }
        let put = replica.put(id, Author::Server(context.me), move |edit| {
            edit.set(Volume::name, old.name.clone());
            edit.set(Volume::space, space);
            edit.set(Volume::owner, old.owner);
            edit.set(Volume::platform, old.platform.clone());
            edit.set(Volume::server, old.server);
            Ok(())
        });
        put.await?;
    }
    Ok(())
}

/// Passes the archives of deleted spaces, and the volumes that are [left behind](is_left_behind), to the volumes of the
/// undeleted ones.
async fn pass_archives(context: &Context) -> Result<(), EditError> {
    for new in context.replica.list::<Volume>() {
        for old in earlier_ids(&context.replica, &new) {
            let (mut held, mut document) = (status(context, old), context.replica.get(old));
            // Until the space is gone, it can still back up the volume and its archives.
            let stays = |old: &Doc<Volume>| old.keep || !is_gone(context, old.space);
            if !new.is_declared(new.id()) || document.as_ref().is_some_and(stays) {
                continue;
            }
            let old_space =
                document.clone().or_else(|| context.replica.deleted(old)).map(|old| old.space);
            if document.as_ref().is_some_and(|old| is_left_behind(context, old)) {
                context.replica.delete(old, Author::Server(context.me)).await?;
                document = None;
            }
            // A server that was away has not archived its volume yet.
            let reattached = new.reattach.map(|one| one.engine.to_string());
            let is_unused = document.as_ref().is_none_or(|old| is_replaced(context, old));
            let stale =
                held.engine_id.take_if(|name| is_unused && Some(&*name) != reattached.as_ref());
            if let (Some(name), Some(old_space)) = (&stale, old_space) {
                let _guard = context.volumes.lock().await;
                origins::note_left(context, old_space, name).await?;
            }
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

/// Returns the ids that a volume had before its space was deleted and undeleted, the latest first.
fn earlier_ids(replica: &Replica, volume: &Volume) -> Vec<Id<Volume>> {
    let before = |id: &Id<Space>| replica.get(*id).or_else(|| replica.deleted(*id))?.predecessor();
    let earlier = successors(before(&volume.space), before).take(MAX_UNDELETES);
    earlier.map(|space| Volume::id_of(space, &volume.name)).collect()
}
