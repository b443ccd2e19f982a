//! Restores single volumes that have disappeared from the engine, before their space starts.

use knot_backups::volumes::{audience, catalogue, gaps, lineage, loose};
use knot_core::{
    id::ServerId,
    model::{Placement, Space, Tree},
    replica::Doc,
};
use knot_engine::Driver;
use knot_facts::failure::Failure;
use knot_records::{BackupReason, Snapshot};
use uuid::Uuid;

use super::{
    discard,
    progress::Transfer,
    restore::{fill_from, open_filled},
};
use crate::{
    context::Context,
    files::{
        Storage, origins,
        volumes::{self, missing::Missing},
    },
    record::{self, notices},
};

/// Restores each missing volume that a backup has, and tells the users. The start fails later if it needs
/// another one.
pub(crate) async fn restore_missing(
    context: &Context,
    space: &Doc<Space>,
    driver: &dyn Driver,
) -> Result<(), Failure> {
    let status = record::read(context, space.id());
    for missing in volumes::missing::find(context, space, driver).await? {
        let Missing { tree, name, id, other_platform } = missing;
        // At once, because a restart relies on the mark to refuse before it stops the space.
        if let Some(engine) = id.filter(|_| other_platform.is_none()) {
            volumes::missing::mark_lost(context, tree.volume(space.id()), engine).await?;
        }
        if status.files.empty_for == Some(status.generation) {
            record::warn(context, space.id(), notices::volume_emptied(&tree, &name)).await?;
            continue;
        }
        // The other platform has newer files than any backup may have.
        let backup = newest_with(context, space, &tree).filter(|_| other_platform.is_none());
        let Some((snapshot, source)) = backup else { continue };
        Box::pin(restore(context, space, &tree, (&snapshot, &source))).await.map_err(|Failure(why)| {
            Failure(format!(
                "{name} has disappeared from the engine, and restoring it failed: {why}; start the space \
                 again, or without these files: `knot space start {} --with-empty-volumes`",
                space.name
            ))
        })?;
        let notice = notices::volume_restored(&tree, &name, snapshot.time);
        record::warn(context, space.id(), notice).await?;
    }
    Ok(())
}

/// Returns the present owner's newest backup that has a tree, with the name of the tree in it. One that could not read
/// it to its end comes last. The last backup of an attached volume may be one of its former space.
fn newest_with(context: &Context, space: &Doc<Space>, tree: &Tree) -> Option<(Snapshot, Tree)> {
    let (replica, root) = (&context.replica, tree.to_string());
    let mut all = catalogue::of_space(replica, space.id());
    all.retain(|one| one.reason != BackupReason::Archived);
    all.sort_by_key(|one| gaps::of(one).missing.contains(root.as_bytes()));
    let mut all = catalogue::latest_at(replica, space.id(), root.as_bytes()).into_iter().chain(all);
    let is_of_owner = |one: &Snapshot| !audience::is_of_other_owner(space, one);
    let own = all.find(|one| one.roots.contains_key(&root) && is_of_owner(one));
    let last = matches!(tree, Tree::Attached(_))
        .then(|| loose::last_backup(replica, tree.volume(space.id())));
    let is_of_former_space =
        |(one, _): &(Snapshot, Tree)| lineage::last_id(replica, one.space) != space.id();
    let former = last.flatten().filter(is_of_former_space).filter(|(one, _)| is_of_owner(one));
    former.or(own.map(|one| (one, tree.clone())))
}

/// Fills a volume under a new id, so that no start ever finds half of its files.
async fn restore(
    context: &Context,
    space: &Doc<Space>,
    tree: &Tree,
    (snapshot, source): (&Snapshot, &Tree),
) -> Result<(), Failure> {
    let _permit = context.restores.acquire().await?;
    let id = space.id();
    // No move has this placement. The plan discards its volume if the restore is interrupted.
    let placement = Placement { term: 0, server: ServerId(Uuid::new_v4()) };
    let opened = open_filled(context, id, snapshot).await?;
    let transfer = Transfer::new(context, id, placement).only_into(tree.clone());
    fill_from(&transfer, &opened, std::slice::from_ref(source)).await?;
    origins::note_refill(context, id, tree).await?;
    context.helpers.interrupt(id).await;
    let Storage { template, driver, .. } = Storage::of(context, id).await?;
    let volume = volumes::incoming(context, id, &template, tree, placement);
    match tree {
        Tree::Home => driver.install_home(id.uuid(), volume.id, space.placement.term).await?,
        _ => volumes::replace(context, space, tree.volume(id), &volume).await?,
    }
    Ok(discard(context, id, placement).await?)
}
