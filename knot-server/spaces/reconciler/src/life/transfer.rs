//! Fills new volumes with the files of a backup, of the space's previous home, of another copy, or of its original.
//!
//! The volumes are named after a placement, so a transfer overwrites nothing and can be repeated.
//! They become the space's volumes only when all files are on disk. Only the space's worker may
//! call the functions that change its record.
//!
//! An interrupted transfer begins again in the same volumes. [`fill`] decides for how long.

mod attached;
mod chosen;
mod copy;
mod fill;
mod missing;
mod moving;
mod other_copy;
mod progress;
mod reply;
mod restore;
mod stopped;

use knot_core::{
    id::{Author, Id},
    model::{Placement, Space, Tree},
    replica::EditError,
};
use knot_facts::{failure::Failure, first_trees};
use knot_records::{Incoming, Stage};

pub use self::moving::CopyRequest;
pub(crate) use self::{
    chosen::restore_chosen,
    copy::copy_original,
    missing::restore_missing,
    moving::{receive, serve},
    restore::restore,
    stopped::restore_stopped,
};
use crate::{
    context::Context,
    files::{Storage, volumes},
    images,
    record::{self, FilesEvent},
};

/// Makes a complete set the volumes and the home directory of the space.
pub(crate) async fn install(
    context: &Context,
    id: Id<Space>,
    placement: Placement,
) -> Result<(), Failure> {
    let Storage { space, template, driver, .. } = Storage::of(context, id).await?;
    let before = record::read(context, id).files;
    let incoming = before.incoming(placement).cloned();
    let incoming = incoming.ok_or_else(|| Failure("the files were not received".to_owned()))?;
    context.helpers.interrupt(id).await;
    if before.installed != placement.term {
        if let Some(listed) = driver.list_volumes().await?
            && !incoming.volumes(id).iter().all(|id| listed.iter().any(|found| found.id == *id))
        {
            let cause = "the new volumes are no longer on the engine".to_owned();
            let failed = Incoming { stage: Stage::Failed(cause.clone()), ..incoming };
            record::write(context, id, FilesEvent::Progressed(failed).into()).await?;
            return Err(Failure(cause));
        }
        // From now on, the worker does not archive the home directory as an older one.
        record::write(context, id, FilesEvent::Installed(incoming.clone()).into()).await?;
    }
    // A copy may start long after its original has gone.
    let supply = space.awaited_original().and(images::Supply::new(context, &space, &*driver));
    if let Some(supply) = &supply {
        Box::pin(supply.take_along()).await;
    }
    for tree in &incoming.trees {
        let spec = volumes::incoming(context, id, &template, tree, placement);
        if let Some(supply) = &supply {
            supply.inherit(&spec).await?;
        }
        match tree {
            Tree::Home => {
                driver.install_home(id.uuid(), spec.id, placement.term.saturating_sub(1)).await?
            }
            Tree::Volume(_) => volumes::declare_filled(context, &space, &template, &spec).await?,
            Tree::Attached(_) if belongs_to(context, id, tree) => {
                volumes::attach_copy(context, tree.volume(id), &spec).await?;
            }
            Tree::Attached(_) => driver.remove_volume(spec.id).await?,
        }
    }
    if incoming.trees.contains(&Tree::Home) {
        record::write(context, id, FilesEvent::HomeInstalled(placement).into()).await?;
    }
    let filled = context.replica.edit(id, Author::Server(context.me), move |edit| {
        edit.set(Space::filled, placement.max(edit.filled));
        first_trees::end(edit);
        Ok(())
    });
    filled.await?;
    tracing::info!(space = %id, bytes = incoming.bytes, "files installed");
    Ok(())
}

/// Returns `false` for a volume that is no longer attached to the space, or never was.
fn belongs_to(context: &Context, space: Id<Space>, tree: &Tree) -> bool {
    !matches!(tree, Tree::Attached(_))
        || context.replica.get(tree.volume(space)).is_some_and(|volume| volume.space == space)
}

/// Removes a set from this server's record. Its volumes are removed too, unless the space has used
/// them. A volume that cannot be removed is reported as orphaned, until its space ends.
pub(crate) async fn discard(
    context: &Context,
    id: Id<Space>,
    placement: Placement,
) -> Result<(), EditError> {
    let incoming = record::read(context, id).files.incoming(placement).cloned().unwrap_or_default();
    let is_current =
        context.replica.get(id).is_some_and(|space| space.volumes_reset_at == placement);
    let driver =
        incoming.platform.parse().ok().and_then(|platform| context.engines.driver(platform));
    if let Some(driver) = driver.filter(|_| !is_current) {
        context.helpers.interrupt(id).await;
        context.helpers.remove_unused(&**driver).await;
        for (tree, volume) in incoming.trees.iter().zip(incoming.volumes(id)) {
            // After a restore of single volumes, documents lead to them before records do.
            let chosen = context.replica.get(tree.volume(id)).and_then(|one| one.reattach);
            if chosen.is_none_or(|chosen| chosen.engine != volume)
                && !volumes::is_recorded(context, tree.volume(id), volume)
            {
                volumes::disks::remove(context, &**driver, None, volume).await?;
            }
        }
    }
    record::write(context, id, FilesEvent::Discarded(placement).into()).await
}
