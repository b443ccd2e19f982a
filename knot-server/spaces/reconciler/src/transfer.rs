//! Fills new volumes with the files of a backup, of the space's previous home, of another copy, or of its original.
//!
//! The volumes are named after a placement, so a transfer overwrites nothing and can be repeated.
//! They become the space's volumes only when all files are on disk. Only the space's worker may
//! call the functions that change its record.

mod copy;
mod missing;
mod original;
mod other_copy;
mod progress;
mod restore;

use knot_core::{
    id::{Author, Id},
    model::{Incoming, Notice, NoticeKind, Placement, Space, SpaceStatus, Stage, Tree},
    replica::EditError,
};

pub use self::copy::CopyRequest;
pub(crate) use self::{
    copy::{receive, serve},
    missing::restore_missing,
    original::copy_original,
    restore::restore,
};
use crate::{context::Context, failure::Failure, files::Storage, volumes};

/// The length of a notice from which a further message replaces it, in bytes.
const MAX_NOTICE_LEN: usize = 2_000;

/// Changes this server's record of a space.
pub(crate) async fn update(
    context: &Context,
    space: Id<Space>,
    change: impl FnOnce(&mut SpaceStatus),
) -> Result<(), EditError> {
    let mut status = status(context, space);
    change(&mut status);
    context.replica.publish_record(space, &status).await
}

/// Adds a message to the notice that users see until they stop the space.
pub(crate) async fn tell(
    context: &Context,
    space: Id<Space>,
    message: String,
) -> Result<(), EditError> {
    tracing::warn!(%space, message);
    let add = |status: &mut SpaceStatus| {
        let earlier = status.notice.take().filter(|notice| notice.kind == NoticeKind::Outcome);
        let message = match earlier.map(|notice| notice.message) {
            Some(earlier) if earlier.contains(&message) => earlier,
            Some(earlier) if earlier.len() < MAX_NOTICE_LEN => format!("{earlier}; {message}"),
            _ => message,
        };
        status.notice = Some(Notice::new(NoticeKind::Outcome, message));
    };
    update(context, space, add).await
}

/// Removes the messages with these words from the notice.
pub(crate) async fn take_back(
    context: &Context,
    space: Id<Space>,
    words: &str,
) -> Result<(), EditError> {
    let Some(notice) = status(context, space).notice.filter(|one| one.message.contains(words))
    else {
        return Ok(());
    };
    update(context, space, |status| status.notice = without(notice, words)).await
}

/// Returns the rest of a notice after the messages with these words, if there is any.
pub(crate) fn without(mut notice: Notice, words: &str) -> Option<Notice> {
    notice.message =
        Vec::from_iter(notice.message.split("; ").filter(|one| !one.contains(words))).join("; ");
    Some(notice).filter(|one| !one.message.is_empty())
}

fn status(context: &Context, space: Id<Space>) -> SpaceStatus {
    context.replica.record(space, context.me).unwrap_or_default()
}

/// Replaces this server's record of one set of volumes.
async fn record(context: &Context, space: Id<Space>, incoming: Incoming) -> Result<(), EditError> {
    let replace = |status: &mut SpaceStatus| {
        status.files.incoming.retain(|other| other.placement != incoming.placement);
        status.files.incoming.push(incoming);
    };
    update(context, space, replace).await
}

/// Makes a complete set the volumes and the home directory of the space.
pub(crate) async fn install(
    context: &Context,
    id: Id<Space>,
    placement: Placement,
) -> Result<(), Failure> {
    let Storage { space, template, driver, .. } = Storage::of(context, id).await?;
    let before = status(context, id).files;
    let incoming = before.incoming(placement).cloned();
    let incoming = incoming.ok_or_else(|| Failure("the files were not received".to_owned()))?;
    context.helpers.interrupt(id).await;
    if before.installed != placement.term {
        if let Some(listed) = driver.list_volumes().await?
            && !incoming.volumes(id).iter().all(|id| listed.iter().any(|found| found.id == *id))
        {
            let cause = "the new volumes are no longer on the engine".to_owned();
            record(context, id, Incoming { stage: Stage::Failed(cause.clone()), ..incoming })
                .await?;
            return Err(Failure(cause));
        }
        // From now on, the worker does not archive the home directory as an older one.
        update(context, id, |status| mark_installed(status, &incoming)).await?;
    }
    for tree in &incoming.trees {
        let spec = volumes::incoming(context, id, &template, tree, placement);
        match tree {
            Tree::Home => {
                driver.install_home(id.uuid(), spec.id, placement.term.saturating_sub(1)).await?
            }
            Tree::Volume(_) => volumes::declare(context, &space, &template, &spec).await?,
            Tree::Attached(_) if belongs_to(context, id, tree) => {
                volumes::attach_copy(context, tree.volume(id), &spec).await?;
            }
            Tree::Attached(_) => driver.remove_volume(spec.id).await?,
        }
    }
    if incoming.trees.contains(&Tree::Home) {
        update(context, id, |status| status.files.home_of = Some(placement)).await?;
    }
    let filled = context.replica.edit(id, Author::Server(context.me), move |edit| {
        edit.set(Space::filled, placement.max(edit.filled));
        Ok(())
    });
    filled.await?;
    tracing::info!(space = %id, bytes = incoming.bytes, "files installed");
    Ok(())
}

fn mark_installed(status: &mut SpaceStatus, incoming: &Incoming) {
    status.files.installed = incoming.placement.term;
    status.driver.clone_from(&incoming.platform);
    if let Some(first) = &incoming.inexact {
        let message = format!("some files have lost their owner or attributes, such as {first}");
        status.notice = Some(Notice::new(NoticeKind::Outcome, message));
    }
}

/// Returns `false` for a volume that is no longer attached to the space, or never was.
fn belongs_to(context: &Context, space: Id<Space>, tree: &Tree) -> bool {
    !matches!(tree, Tree::Attached(_))
        || context.replica.get(tree.volume(space)).is_some_and(|volume| volume.space == space)
}

/// Removes a set from this server's record. Its volumes are removed too, unless the space has used
/// them. A volume that cannot be removed is reported as orphaned from then on.
pub(crate) async fn discard(
    context: &Context,
    id: Id<Space>,
    placement: Placement,
) -> Result<(), EditError> {
    let incoming = status(context, id).files.incoming(placement).cloned().unwrap_or_default();
    let is_current =
        context.replica.get(id).is_some_and(|space| space.volumes_reset_at == placement);
    let driver =
        incoming.platform.parse().ok().and_then(|platform| context.engines.driver(platform));
    if let Some(driver) = driver.filter(|_| !is_current) {
        context.helpers.interrupt(id).await;
        context.helpers.remove_unused(&**driver).await;
        for (tree, volume) in incoming.trees.iter().zip(incoming.volumes(id)) {
            if !volumes::is_recorded(context, tree.volume(id), volume)
                && let Err(error) = driver.remove_volume(volume).await
            {
                tracing::warn!(space = %id, %volume, %error, "removing an unused volume failed");
            }
        }
    }
    update(context, id, |status| status.files.incoming.retain(|one| one.placement != placement))
        .await
}
