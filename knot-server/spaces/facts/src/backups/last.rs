//! Finds the backup from which a space would be recovered.

use knot_backups::volumes::catalogue;
use knot_core::{
    model::{Source, Space},
    replica::{Doc, Replica},
};
use knot_records::{BackupReason, Snapshot};

/// Returns the snapshot that is closest to the current files of a space. It is that of another space
/// if this one was restored from it, and has no backup since.
pub fn last_backup(replica: &Replica, space: &Doc<Space>) -> Option<Snapshot> {
    let latest = catalogue::latest(replica, space.id());
    let is_later = |one: &Snapshot| latest.as_ref().is_none_or(|latest| one.time > latest.time);
    of_broken_move(replica, space).filter(is_later).or(latest).or_else(|| {
        let Source::Snapshot(source) = &space.fill.source else { return None };
        catalogue::all(replica).into_iter().find(|snapshot| snapshot.reference == *source)
    })
}

/// Returns whether a space was deleted between the handover of its move and the installation of the copy. No home then has
/// current files: those of the former one are archives, and the new one has installed the copy only if it was quick.
pub(crate) fn has_broken_move(replica: &Replica, space: &Doc<Space>) -> bool {
    space.pending_fill() == Some(&Source::Copy)
        && space.awaited_original().is_none()
        && space.files_from_copy().is_none()
        && replica.tombstone(space.id()).is_some()
}

/// Returns the backup of the former home's archives after a [broken move](has_broken_move).
pub(crate) fn of_broken_move(replica: &Replica, space: &Doc<Space>) -> Option<Snapshot> {
    let all = has_broken_move(replica, space).then(|| catalogue::of_space(replica, space.id()))?;
    all.into_iter().find(|one| {
        (one.space, one.reason) == (space.id(), BackupReason::Archived)
            && one.is_intact()
            && !one.superseded
            && one.files_of.term.saturating_add(1) == space.placement.term
    })
}
