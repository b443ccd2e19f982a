//! Removes the snapshots of a space that its keepers no longer have to hold.
//!
//! The server that wrote a snapshot removes it, as soon as it reaches the keeper. It frees the room about two hours
//! later, or within minutes if a backup needs that room or the keeper loses all snapshots of the space.

use std::collections::BTreeSet;

use knot_backups::{
    keepers::{Place, keeper_of},
    volumes::retention::{Retention, Verdict},
};
use knot_core::{
    id::{Id, ServerId},
    model::Space,
};
use knot_facts::{backups::members::document, failure::Failure};
use knot_records::SpaceBackups;

use super::{
    pruning::Garbage,
    record::{self, Event},
};
use crate::context::Context;

/// Applies retention to this server's snapshots of a space. The keepers that are `asking` for room lose its history.
/// It skips the keepers that have `failed`, and adds those that do. Their snapshots stay in the record, for a later call.
pub(super) async fn trim(
    context: &Context,
    space: Id<Space>,
    asking: &BTreeSet<ServerId>,
    garbage: &Garbage,
    failed: &mut BTreeSet<ServerId>,
) -> Result<(), Failure> {
    let replica = &context.replica;
    for keeper in holders(&record::read(context, space)) {
        // Under the lock, so that the catalogue has each snapshot of the record.
        let locked = record::lock(context, space).await?;
        let (place, lacks_room) = (Place::Keeper(keeper), asking.contains(&keeper));
        let Verdict { marked, due, is_final, .. } =
            Retention::read(replica, space).judge(context.me, locked.record(), place, lacks_room);
        locked.write(Event::judged(marked)).await?;
        // The snapshots on a removed keeper are lost, which is for the audit to record.
        if failed.contains(&keeper) || replica.tombstone(document(keeper)).is_some() {
            continue;
        }
        let mut removed = BTreeSet::new();
        for snapshot in due {
            if let Err(error) = context.backups.forget(&snapshot).await {
                tracing::debug!(%space, %keeper, %error, "removing a copy from a keeper failed");
                failed.insert(keeper);
                break;
            }
            garbage.add(keeper, is_final || lacks_room);
            removed.insert(snapshot);
        }
        if !removed.is_empty() {
            record::write(context, space, Event::Trimmed(removed)).await?;
        }
    }
    Ok(())
}

fn holders(record: &SpaceBackups) -> BTreeSet<ServerId> {
    record.snapshots.iter().filter_map(|one| keeper_of(&one.reference)).collect()
}
