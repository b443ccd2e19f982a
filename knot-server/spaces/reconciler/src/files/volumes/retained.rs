//! Decides when this server may remove the files of a deleted space, and in which order.

use std::{iter::successors, time::Duration};

use knot_core::{
    id::Id,
    model::{ObservedState, Space, SystemVolume, Volume},
    replica::{Doc, Replica},
};
use knot_facts::{indexes::volumes_of, retention, servers::is_removed};
use knot_records::SpaceStatus;
use uuid::Uuid;

use super::last_backup::BackupCheck;
use crate::context::Context;

/// Returns whether an undeleted space has taken over the files of a volume.
pub(super) fn is_reattached(context: &Context, volume: &Volume, engine: Uuid) -> bool {
    let later = later_ids(&context.replica, volume.space);
    let mut heirs =
        later.filter_map(|space| context.replica.get(Volume::id_of(space, &volume.name)));
    heirs.any(|heir| heir.reattach.is_some_and(|one| one.engine == engine))
}

/// Returns the ids that a deleted space has got by being undeleted, the latest last.
fn later_ids(replica: &Replica, space: Id<Space>) -> impl Iterator<Item = Id<Space>> {
    let after = move |id: &Id<Space>| {
        let next = Doc::<Space>::successor_id(*id);
        (replica.get(next).is_some() || replica.tombstone(next).is_some()).then_some(next)
    };
    successors(after(&space), after)
}

/// Returns whether a deleted space lives under a later id, or can still return from one.
pub(super) fn has_heir(context: &Context, space: Id<Space>) -> bool {
    let replica = &context.replica;
    later_ids(replica, space)
        .any(|id| replica.get(id).is_some() || !has_retention_ended(context, id))
}

/// Returns whether a space is deleted, and this server has stopped it and backed it up.
pub(crate) fn is_gone(context: &Context, space: Id<Space>) -> bool {
    context.replica.tombstone(space).is_some()
        && context.freshness.of(space).may_act()
        && context
            .replica
            .record::<SpaceStatus>(space, context.me)
            .is_none_or(|status| status.state == ObservedState::Gone || status.is_stand_in_only())
}

/// Returns whether this server has kept the volumes of a deleted space for long enough.
pub(super) fn has_retention_ended(context: &Context, space: Id<Space>) -> bool {
    let Context { replica, options, .. } = context;
    is_gone_for(context, space, retention::minimum(replica, options, space))
        && is_gone_for(context, space, retention::of(replica, options, space))
}

/// Returns whether the retention of a space has ended, here and on its last home, under each id that it has had since.
pub(super) fn has_ended(context: &Context, space: Id<Space>) -> bool {
    let is_over = |id| {
        is_gone(context, id)
            && has_retention_ended(context, id)
            && !is_retained_elsewhere(context, id)
    };
    is_over(space) && later_ids(&context.replica, space).all(is_over)
}

fn is_retained_elsewhere(context: &Context, space: Id<Space>) -> bool {
    let Ok(last) = context.replica.last_state(space) else { return true };
    last.is_some_and(|last| !is_removed(&context.replica, last.placement.server))
        && !volumes_of(&context.replica, space).is_empty()
}

/// Returns whether the space of a deleted volume has no further use for any of its files.
pub(super) fn is_given_up(context: &Context, volume: &Doc<Volume>) -> bool {
    if !volume.is_declared(volume.id()) {
        return true;
    }
    let Ok(space) = context.replica.last_state(volume.space) else { return false };
    // The home of each copy has a retention of its own.
    let has_copies = space.is_some_and(|space| space.copies.len() > 1);
    is_gone(context, volume.space)
        && (!has_copies || has_retention_ended(context, volume.space))
        && (volume.cache || !has_heir(context, volume.space))
}

/// Like [`has_retention_ended`], for the moment of a removal: a backup that has shortened the retention must still exist.
pub(super) async fn may_remove(
    context: &Context,
    check: &mut BackupCheck,
    space: Id<Space>,
) -> bool {
    let is_due = || has_retention_ended(context, space);
    is_due()
        && (is_gone_for(context, space, context.options.unsaved_retention)
            || (check.is_there(context, space).await && is_due()))
}

/// Returns whether this server has finished the deletion of a space at least this long ago.
pub(super) fn is_gone_for(context: &Context, space: Id<Space>, age: Duration) -> bool {
    let since = match context.replica.record::<SpaceStatus>(space, context.me) {
        // The volumes may still wait for their last backup.
        Some(SpaceStatus { state: ObservedState::Deleting, .. }) => return false,
        Some(SpaceStatus { state: ObservedState::Gone, since, .. }) => since,
        _ => context.replica.deletion_learned(space).unwrap_or_default(),
    };
    context.replica.has_passed(since, age)
}

/// Returns the turn of a volume with this name in a removal. Systems go first, and that of the space last of them:
/// a stopped container holds on to what it uses.
pub(super) fn turn(name: &str) -> u8 {
    match SystemVolume::parse(name) {
        Some(SystemVolume::Current(service)) => u8::from(service.is_empty()),
        _ => 2,
    }
}
