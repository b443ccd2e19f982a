//! Restores the single volumes that users have chosen, before their space starts. Their present files are set aside.
//!
//! A request names a backup, or a disk that this server has set aside. The latter is not copied.

use std::collections::BTreeMap;

use knot_backups::volumes::{audience, catalogue};
use knot_core::{
    id::{Author, Id, ServerId},
    model::{Placement, SnapshotRef, Space, Tree},
    replica::{Batch, Doc},
};
use knot_facts::{aside::is_disk, failure::Failure};
use uuid::Uuid;

use super::{
    discard,
    progress::Transfer,
    restore::{fill_from, open_filled},
};
use crate::{
    backups,
    context::Context,
    files::{Storage, volumes},
    record::{self, notices},
};

/// Requests, by the names of their volumes.
type Chosen = BTreeMap<String, SnapshotRef>;

/// Carries out the requests of a space. One that fails ends, so that the next start has the present files.
pub(crate) async fn restore_chosen(context: &Context, id: Id<Space>) -> Result<(), Failure> {
    while let Some(space) = context.replica.get(id)
        && let Some(first) = space.volume_restores.values().next()
    {
        let mut chosen = space.volume_restores.clone();
        chosen.retain(|_, of| *of == *first || (is_disk(of) && is_disk(first)));
        let result = match is_disk(first) {
            true => Box::pin(take_back(context, &space, &chosen)).await,
            false => Box::pin(restore(context, &space, first, &chosen)).await,
        };
        if let Err(Failure(why)) = result {
            context.replica.commit(ending(context, id, &chosen)).await?;
            let names = Vec::from_iter(chosen.into_keys());
            let notice = notices::volumes_not_restored(&names, &why);
            let failure = Failure(format!("{}; start the space again", notice.message));
            record::warn(context, id, notice).await?;
            return Err(failure);
        }
    }
    Ok(())
}

async fn take_back(context: &Context, space: &Doc<Space>, chosen: &Chosen) -> Result<(), Failure> {
    let Storage { driver, .. } = Storage::of(context, space.id()).await?;
    context.helpers.interrupt(space.id()).await;
    let batch = ending(context, space.id(), chosen);
    volumes::aside::take_back(context, space, &*driver, chosen, batch).await?;
    // The exchange has happened, so the request must not count as failed. The next archive closes the set too.
    if let Err(Failure(why)) = backups::close_sets(context, space.id()).await {
        tracing::warn!(space = %space.id(), why, "beginning the backup of replaced files failed");
    }
    Ok(())
}

/// Fills all volumes before any takes its place, because they are from one moment.
async fn restore(
    context: &Context,
    space: &Doc<Space>,
    reference: &SnapshotRef,
    chosen: &Chosen,
) -> Result<(), Failure> {
    let (id, all) = (space.id(), catalogue::of_space(&context.replica, space.id()));
    let snapshot = all.iter().find(|one| one.reference == *reference);
    let snapshot = snapshot.ok_or_else(|| Failure("the backup no longer exists".to_owned()))?;
    // The server that has taken the request may not have known of a gift.
    if audience::is_of_other_owner(space, snapshot) {
        return Err(Failure("the backup is older than a gift of the space".to_owned()));
    }
    let _permit = context.restores.acquire().await?;
    // No move has this placement. The plan discards its volumes if the restore is interrupted.
    let placement = Placement { term: 0, server: ServerId(Uuid::new_v4()) };
    let trees = Vec::from_iter(chosen.keys().cloned().map(Tree::Volume));
    let opened = open_filled(context, id, snapshot).await?;
    fill_from(&Transfer::new(context, id, placement), &opened, &trees).await?;
    context.helpers.interrupt(id).await;
    let Storage { template, .. } = Storage::of(context, id).await?;
    let filled =
        trees.iter().map(|tree| volumes::incoming(context, id, &template, tree, placement));
    let (filled, batch) = (Vec::from_iter(filled), ending(context, id, chosen));
    volumes::aside::replace(context, space, &filled, batch).await?;
    Ok(discard(context, id, placement).await?)
}

/// Returns a batch that ends these requests, unless users have chosen other files since.
fn ending(context: &Context, space: Id<Space>, chosen: &Chosen) -> Batch {
    let (mut batch, chosen) = (Batch::new(Author::Server(context.me)), chosen.clone());
    batch.edit(space, move |edit| {
        for (name, reference) in &chosen {
            if edit.volume_restores.get(name) == Some(reference) {
                edit.remove_entry(Space::volume_restores, name);
            }
        }
        Ok(())
    });
    batch
}
