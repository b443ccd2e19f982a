//! Finds out whether the files that a recovery or an undelete has left on this server have newer work.
//!
//! The comparison needs a backup of these files. So a space with neither a keeper nor a backup store gets no notice.

use std::time::Duration;

use knot_backups::volumes::newer_work;
use knot_core::model::{Fill, Placement, Source};
use knot_facts::{aside::archives::Archives, backups::due::Facts, failure::Failure};
use knot_records::{AsideReason, BackupReason, Snapshot};
use tokio::time::timeout;

use crate::{context::Context, record};

/// How long a comparison may take.
const DEADLINE: Duration = Duration::from_secs(30 * 60);

/// Returns whether a new snapshot has work that a recovery or an undelete has missed; `None` if this server knows of
/// neither. In doubt it has, so that nothing is hidden.
pub(super) async fn is_newer(
    context: &Context,
    facts: &Facts,
    snapshot: &Snapshot,
) -> Option<bool> {
    let compared = timeout(DEADLINE, Box::pin(compare(context, facts, snapshot))).await;
    let compared = compared.unwrap_or_else(|_| Err(Failure("it took too long".to_owned())));
    compared.unwrap_or_else(|Failure(why)| {
        tracing::warn!(space = %facts.id, why, "comparing archived files with a backup failed");
        Some(true)
    })
}

async fn compare(
    context: &Context,
    facts: &Facts,
    snapshot: &Snapshot,
) -> Result<Option<bool>, Failure> {
    let used = Placement { term: snapshot.generation.term, server: context.me };
    let fill = match (snapshot.reason, &facts.archives) {
        (BackupReason::Archived, Some(archives)) => replacement(context, archives, used)?,
        (BackupReason::Deleted, _) => newer_work::replacement(&context.replica, facts.id, used),
        _ => None,
    };
    let Some(fill) = fill else { return Ok(None) };
    let backups = context.backups.patient();
    let restored = match &fill.source {
        Source::Snapshot(restored) => Some(backups.open(restored).await?),
        Source::Copy => None,
    };
    let archived = backups.open(&snapshot.reference).await?;
    Ok(Some(newer_work::differs(&archived, restored.as_ref()).await?))
}

/// Returns the files with which a recovery or an undelete has continued the space in place of these archives.
fn replacement(
    context: &Context,
    Archives { origin, set, .. }: &Archives,
    used: Placement,
) -> Result<Option<Fill>, Failure> {
    // These are not the last files of their term.
    if set.reason == AsideReason::Replaced {
        return Ok(None);
    }
    let (replica, id) = (&context.replica, *origin);
    let space = replica.get(id).or_else(|| replica.deleted(id));
    let space = space.ok_or_else(|| Failure("nothing is left of the deleted space".to_owned()))?;
    let Some(fill) = space.recovery_after(used) else {
        return Ok(newer_work::replacement(replica, id, used));
    };
    // The recovery has taken the copy of a move, and the space has not run since.
    let stopped_for = record::read(context, id).files.stopped_for;
    let is_copied =
        stopped_for.is_some_and(|(moved, _)| moved == fill.placement && moved > space.move_ended);
    Ok((!is_copied).then(|| fill.clone()))
}
