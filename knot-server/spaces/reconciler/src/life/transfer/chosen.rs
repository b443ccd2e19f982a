//! Restores the single volumes that users have chosen, before their space starts. Their present files are set aside.

use knot_backups::volumes::{audience, catalogue};
use knot_core::{
    id::{Author, Id, ServerId},
    model::{Placement, SnapshotRef, Space, Tree},
    replica::{Batch, Doc},
};
use knot_facts::failure::Failure;
use uuid::Uuid;

use super::{
    discard,
    progress::Transfer,
    restore::{fill_from, open_filled},
};
use crate::{
    context::Context,
    files::{Storage, volumes},
    record::{self, notices},
};

/// Carries out the requests of a space. One that fails ends, so that the next start has the present files.
pub(crate) async fn restore_chosen(context: &Context, id: Id<Space>) -> Result<(), Failure> {
    while let Some(space) = context.replica.get(id)
        && let Some(snapshot) = space.volume_restores.values().next()
    {
        let chosen = space.volume_restores.iter().filter(|(_, of)| *of == snapshot);
        let names = Vec::from_iter(chosen.map(|(name, _)| name.clone()));
        if let Err(Failure(why)) = Box::pin(restore(context, &space, snapshot, &names)).await {
            context.replica.commit(ending(context, id, snapshot, &names)).await?;
            let notice = notices::volumes_not_restored(&names, &why);
            let failure = Failure(format!("{}; start the space again", notice.message));
            record::warn(context, id, notice).await?;
            return Err(failure);
        }
    }
    Ok(())
}

/// Fills all volumes before any takes its place, because they are from one moment.
async fn restore(
    context: &Context,
    space: &Doc<Space>,
    reference: &SnapshotRef,
    names: &[String],
) -> Result<(), Failure> {
    let (id, all) = (space.id(), catalogue::of_space(&context.replica, space.id()));
    let snapshot = all.iter().find(|one| one.reference == *reference);
    let snapshot = snapshot.ok_or_else(|| Failure("the backup no longer exists".to_owned()))?;
    // The server that has taken the request may not have known of a share or a gift.
    let may_have =
        |guest| snapshot.owner == Some(guest) || audience::follows_share(space, guest, snapshot);
    if audience::is_of_other_owner(space, snapshot) || !space.shared_with().all(may_have) {
        return Err(Failure("the backup is older than a share or a gift of the space".to_owned()));
    }
    let _permit = context.restores.acquire().await?;
    // No move has this placement. The plan discards its volumes if the restore is interrupted.
    let placement = Placement { term: 0, server: ServerId(Uuid::new_v4()) };
    let trees = Vec::from_iter(names.iter().cloned().map(Tree::Volume));
    let reader = open_filled(context, id, snapshot).await?;
    fill_from(&Transfer::new(context, id, placement), &reader, &trees).await?;
    context.helpers.interrupt(id).await;
    let Storage { template, .. } = Storage::of(context, id).await?;
    let filled =
        trees.iter().map(|tree| volumes::incoming(context, id, &template, tree, placement));
    let (filled, batch) = (Vec::from_iter(filled), ending(context, id, reference, names));
    volumes::aside::replace(context, space, &filled, batch).await?;
    Ok(discard(context, id, placement).await?)
}

/// Returns a batch that ends the request for these volumes, unless users have chosen another backup since.
fn ending(context: &Context, space: Id<Space>, snapshot: &SnapshotRef, names: &[String]) -> Batch {
    let (mut batch, snapshot, names) =
        (Batch::new(Author::Server(context.me)), snapshot.clone(), names.to_vec());
    batch.edit(space, move |edit| {
        for name in &names {
            if edit.volume_restores.get(name) == Some(&snapshot) {
                edit.remove_entry(Space::volume_restores, name);
            }
        }
        Ok(())
    });
    batch
}
