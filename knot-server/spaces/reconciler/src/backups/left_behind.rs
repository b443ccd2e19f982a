//! Finds the archives that a recovery or an undelete has left on this server, and whether they have newer work.
//!
//! The comparison needs a backup of the archives. So a space with neither a keeper nor a backup store gets no notice.

use std::{collections::BTreeMap, time::Duration};

use knot_backups::volumes::newer_work;
use knot_core::{
    generation::Generation,
    model::{Fill, Placement, Source},
};
use knot_facts::{
    backups::{coverage::Coverage, due::Facts},
    failure::Failure,
};
use knot_records::{AsideRecord, BackupReason, Snapshot};
use tokio::time::timeout;

use super::earlier;
use crate::{
    context::Context,
    files::{self, Archived, origins},
    migrations::origins::guess,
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
    if facts.space.recovery_after(Placement { term: last.term, server: context.me }).is_none() {
        return Vec::new();
    }
    let (record, mut by_tree) = (origins::read(context, facts.id), BTreeMap::<_, Vec<_>>::new());
    for one in archives {
        by_tree.entry(&one.tree).or_default().push(one.name.as_str());
    }
    let used = by_tree.into_iter().filter_map(|(tree, all)| {
        used_in(&record, last.term, &all, guess(context, facts, last, tree, &all))
    });
    let mut names = Vec::from_iter(used.map(str::to_owned));
    names.sort();
    names
}

/// Returns the archive that was used last in a term, among `all` those of a tree. The `guess` counts only if it has no
/// recorded origin.
fn used_in<'a>(
    AsideRecord { terms, .. }: &'a AsideRecord,
    term: u64,
    all: &[&str],
    guess: Option<&'a str>,
) -> Option<&'a str> {
    let recorded = terms.iter().rfind(|(name, of)| *of == term && all.contains(&name.as_str()));
    let guess = guess.filter(|guess| terms.iter().all(|(name, _)| name != guess));
    recorded.map(|(name, _)| name.as_str()).or(guess)
}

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
    let fill = match snapshot.reason {
        BackupReason::Archived => recovery_of_archives(context, facts, used).await?,
        BackupReason::Deleted => newer_work::replacement(&context.replica, facts.id, used),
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

/// Returns the files with which the space has continued in place of the first queued archives.
async fn recovery_of_archives(
    context: &Context,
    facts: &Facts,
    used: Placement,
) -> Result<Option<Fill>, Failure> {
    let Some(entry) = facts.record.queued.first() else { return Ok(None) };
    let earlier = earlier::origin(context, facts.id, entry).map(|id| {
        let facts = Facts::read(&Coverage::read(&context.replica), id, context.me);
        facts.ok_or_else(|| Failure("nothing is left of the deleted space".to_owned()))
    });
    let earlier = earlier.transpose()?;
    let ((last, queued), origin) = (entry, earlier.as_ref().unwrap_or(facts));
    let Facts { id, space, status, .. } = origin;
    let recovery = space.recovery_after(used).cloned();
    if origins::read(context, *id).left.iter().any(|name| queued.contains(name)) {
        return Ok(recovery.or_else(|| newer_work::replacement(&context.replica, *id, used)));
    }
    let Some(fill) = recovery else { return Ok(None) };
    // The recovery has taken the copy of a move, and the space has not run since.
    let is_copied = status
        .files
        .stopped_for
        .is_some_and(|(moved, _)| moved == fill.placement && moved > space.move_ended);
    let archives = files::archives(context, facts.id).await?;
    let left = names(context, origin, *last, &archives);
    if is_copied || left.is_empty() || !left.iter().all(|name| queued.contains(name)) {
        return Ok(None);
    }
    Ok(Some(fill))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_origin_beats_a_guess() {
        let terms = [("a", 1), ("b", 3), ("c", 3), ("other tree", 3)];
        let terms = terms.map(|(name, term)| (name.to_owned(), term)).into();
        let record = AsideRecord { terms, ..AsideRecord::default() };
        let used = |term, guess| used_in(&record, term, &["a", "b", "c", "old"], Some(guess));
        assert_eq!([used(1, "old"), used(3, "b")], [Some("a"), Some("c")]);
        assert_eq!([used(2, "old"), used(2, "a")], [Some("old"), None]);
    }
}
