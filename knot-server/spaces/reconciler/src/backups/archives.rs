//! Queues archived volumes and home directories, so that those of one time share a snapshot.

use knot_core::{clock::Timestamp, id::Id, model::Space};
use knot_facts::{
    backups::{
        coverage::Coverage,
        due::{Facts, last_use},
    },
    failure::Failure,
};

use super::{left_behind, record};
use crate::{
    context::Context,
    files::{self, Archived, Files},
};

/// Queues the archives of a space that are new since the last call.
pub(crate) async fn queue_archives(context: &Context, space: Id<Space>) {
    let Some(facts) = Facts::read(&Coverage::read(&context.replica), space, context.me) else {
        return;
    };
    if let Err(Failure(why)) = queue(context, &facts).await {
        tracing::warn!(%space, why, "queueing the backup of archived files failed");
    }
}

async fn queue(context: &Context, facts: &Facts) -> Result<(), Failure> {
    let mut archives = files::archives(context, facts.id).await?;
    archives.sort_by(|a, b| a.tree.cmp(&b.tree));
    let names = archives.iter().map(|one| one.name.clone()).collect();
    let last = last_use(&facts.status);
    let left = left_behind::names(context, facts, last, &archives);
    record::change(context, facts.id, |record| {
        let known = std::mem::replace(&mut record.archives, names);
        archives.retain(|one| !known.contains(&one.name) && !left.contains(&one.name));
        // A snapshot has only one archive of each tree.
        let by_tree: Vec<_> = archives.chunk_by(|a, b| a.tree == b.tree).collect();
        for n in 0..by_tree.iter().map(|all| all.len()).max().unwrap_or_default() {
            let set = by_tree.iter().filter_map(|all| Some(all.get(n)?.name.clone()));
            record.queued.push((last, set.collect()));
            // The files that take their place have no backup yet.
            record.checked = Timestamp::default();
        }
        // The archives of a recovery need one snapshot, even if they are created in several steps.
        if left.iter().any(|name| !known.contains(name)) {
            record.queued.retain(|(_, set)| !set.iter().all(|name| left.contains(name)));
            record.queued.push((last, left));
            record.checked = Timestamp::default();
        }
    })
    .await
}

/// Opens those of the named archives that still exist.
pub(super) async fn open(
    context: &Context,
    space: Id<Space>,
    names: &[String],
) -> Result<Files, Failure> {
    let mut archives: Vec<Archived> = files::archives(context, space).await?;
    archives.retain(|one| names.contains(&one.name));
    Ok(files::open_archived(context, space, &archives).await?)
}
