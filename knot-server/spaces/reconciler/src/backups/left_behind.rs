//! Finds the archives that a recovery has left on this server, and whether they have newer work.
//!
//! The comparison needs a backup of the archives. So a space with neither a keeper nor a backup store gets no notice.

use std::time::Duration;

use knot_backups::volumes::{lineage, newer_work};
use knot_core::{
    generation::Generation,
    model::{BackupReason, Fill, Placement, Snapshot, Source, Tree},
};
use knot_engine::HomeDirectory;
use knot_facts::{backups::due::Facts, failure::Failure};
use tokio::time::timeout;

use crate::{
    context::Context,
    files::{self, Archived},
};

/// How long a comparison may take.
const DEADLINE: Duration = Duration::from_secs(30 * 60);

/// Returns the sorted names of the archives that generation `last` has used, if a recovery has replaced them.
pub(super) fn names(
    context: &Context,
    facts: &Facts,
    last: Generation,
    archives: &[Archived],
) -> Vec<String> {
    let (space, used) = (&facts.space, Placement { term: last.term, server: context.me });
    if space.recovery_after(used).is_none() {
        return Vec::new();
    }
    let keys = space.recoveries.keys().filter_map(|key| key.parse::<Placement>().ok());
    // The volumes are named after this placement, or else after the one that the recovery has noted.
    let placements = [Some(used), keys.filter(|key| *key < used).max()];
    // Files that never ran here are archived under the term of the previous run.
    let term = if last.n > 0 { last.term } else { facts.status.generation.term };
    let name = |tree: &Tree, placement: Placement| {
        if *tree == Tree::Home {
            return Some(HomeDirectory::archive_name(facts.id.uuid(), term));
        }
        let id = tree.volume(facts.id);
        Some(context.replica.get(id)?.engine_id_since(id, placement).to_string())
    };
    let mut archives = Vec::from_iter(archives);
    archives.sort_by(|a, b| a.tree.cmp(&b.tree));
    let choose = |all: &[&Archived]| {
        let first = all.first()?;
        let mut expected = placements.iter().filter_map(|one| name(&first.tree, (*one)?));
        // Attached volumes have ids of their own.
        expected
            .find(|name| all.iter().any(|one| one.name == *name))
            .or_else(|| (all.len() == 1 && first.tree != Tree::Home).then(|| first.name.clone()))
    };
    let mut names = Vec::from_iter(archives.chunk_by(|a, b| a.tree == b.tree).filter_map(choose));
    names.sort();
    names
}

/// Returns whether a new snapshot has work that a recovery has missed. In doubt it has, so that nothing is hidden.
pub(super) async fn is_newer(context: &Context, facts: &Facts, snapshot: &Snapshot) -> bool {
    let compared = timeout(DEADLINE, Box::pin(compare(context, facts, snapshot))).await;
    let compared = compared.unwrap_or_else(|_| Err(Failure("it took too long".to_owned())));
    compared.unwrap_or_else(|Failure(why)| {
        tracing::warn!(space = %facts.id, why, "comparing archived files with a backup failed");
        true
    })
}

async fn compare(context: &Context, facts: &Facts, snapshot: &Snapshot) -> Result<bool, Failure> {
    let fill = match snapshot.reason {
        BackupReason::Archived => recovery_of_archives(context, facts, snapshot).await?,
        BackupReason::Deleted => recovery_of_undeleted(context, facts),
        _ => None,
    };
    let Some(fill) = fill else { return Ok(false) };
    let backups = context.backups.patient();
    let restored = match &fill.source {
        Source::Snapshot(restored) => Some(backups.open(restored).await?),
        Source::Copy => None,
    };
    let archived = backups.open(&snapshot.reference).await?;
    Ok(newer_work::differs(&archived, restored.as_ref()).await?)
}

/// Returns the recovery that has continued without the archives in a snapshot.
async fn recovery_of_archives(
    context: &Context,
    facts: &Facts,
    snapshot: &Snapshot,
) -> Result<Option<Fill>, Failure> {
    let Facts { space, status, record, .. } = facts;
    let (Some(fill), Some((last, queued))) =
        (space.recovery_after(snapshot.files_of), record.queued.first())
    else {
        return Ok(None);
    };
    // The recovery has taken the copy of a move, and the space has not run since.
    let is_copied = status
        .files
        .stopped_for
        .is_some_and(|(moved, _)| moved == fill.placement && moved > space.move_ended);
    let archives = files::archives(context, facts.id).await?;
    let left = names(context, facts, *last, &archives);
    if is_copied || left.is_empty() || !left.iter().all(|name| queued.contains(name)) {
        return Ok(None);
    }
    Ok(Some(fill.clone()))
}

/// Returns the recovery of a space that was deleted, undeleted and recovered while this server was away.
fn recovery_of_undeleted(context: &Context, facts: &Facts) -> Option<Fill> {
    let undeleted = context.replica.get(lineage::last_id(&context.replica, facts.id))?;
    let is_new = |fill: &&Fill| facts.space.recoveries.values().all(|old| old != *fill);
    undeleted.recoveries.values().filter(is_new).min_by_key(|fill| fill.placement).cloned()
}
