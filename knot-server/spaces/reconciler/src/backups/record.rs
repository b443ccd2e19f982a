//! Reads and changes this server's record about the backups of a space.

use std::collections::BTreeSet;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{SnapshotRef, Space, SpaceBackups},
    replica::UnreadableRecord,
};
use knot_facts::{backups::due::remove_snapshots, failure::Failure};

use crate::context::Context;

pub(super) fn read(context: &Context, space: Id<Space>) -> SpaceBackups {
    context.replica.record(SpaceBackups::subject(space), context.me).unwrap_or_default()
}

/// Like [`remove_snapshots`], for snapshots that should have stayed. Archives with newer work are queued again.
pub(super) fn lose(record: &mut SpaceBackups, lost: &BTreeSet<SnapshotRef>, now: Timestamp) {
    let newer = record.snapshots.iter().rfind(|one| one.newer_work);
    if newer.is_some_and(|one| lost.contains(&one.reference)) {
        record.queued.extend(record.newer_archives.take());
    }
    remove_snapshots(record, lost, now);
}

pub(super) async fn change<T>(
    context: &Context,
    space: Id<Space>,
    update: impl FnOnce(&mut SpaceBackups) -> T,
) -> Result<T, Failure> {
    let subject = SpaceBackups::subject(space);
    let _guard = context.volumes.lock().await;
    let before: SpaceBackups = match context.replica.try_record(subject, context.me) {
        Err(newer @ UnreadableRecord::Unknown) => return Err(newer.into()),
        record => record.ok().flatten().unwrap_or_default(),
    };
    let mut record = before.clone();
    let result = update(&mut record);
    if record != before {
        context.replica.publish_record(subject, &record).await?;
    }
    Ok(result)
}
