//! Lists snapshots from the records of all servers, including lost ones.

use knot_core::{
    id::Id,
    model::{SnapshotRef, Source, Space},
    replica::{Doc, Replica},
    schema::Entity as _,
};
use knot_records::{BackupReason, Snapshot};

use super::{
    gaps::{self, Extent},
    lineage, newer_work,
    records::{last_document, recorded, records},
};
use crate::keepers;

/// Returns the last request to back up a space that any of its homes has served.
pub fn served(replica: &Replica, space: Id<Space>) -> u64 {
    records(replica, space).map(|record| record.served).max().unwrap_or_default()
}

/// Returns the snapshots of a space, which may be deleted, newest first. They include those from
/// before it was undeleted. No clock decides the order.
pub fn of_space(replica: &Replica, space: Id<Space>) -> Vec<Snapshot> {
    lineage::ids(replica, space).flat_map(|id| of_id(replica, id)).collect()
}

/// Returns the snapshots that were written under one id of a space, newest first. It leaves out those that
/// are gone from keepers, and the history that keepers have from former owners. Their newer work is not history.
pub fn of_id(replica: &Replica, space: Id<Space>) -> Vec<Snapshot> {
    let mut snapshots = recorded(replica, space);
    if snapshots.iter().any(is_on_keeper)
        && let Some(current) = last_document(replica, space)
        && snapshots.iter().any(|one| is_kept_for_former_owner(one, &current))
    {
        let work = newer_work::pending(replica, &current);
        hide_former_owners(&mut snapshots, &current, current.id() == space, &work);
    }
    snapshots
}

fn is_kept_for_former_owner(snapshot: &Snapshot, space: &Space) -> bool {
    is_on_keeper(snapshot) && snapshot.owner.is_some_and(|owner| owner != space.owner())
}

fn is_on_keeper(snapshot: &Snapshot) -> bool {
    keepers::keeper_of(&snapshot.reference).is_some()
}

/// Removes keepers' snapshots of former owners, which can have files that they have deleted since. The last state of the
/// current files remains until it has a successor, because it may be the only copy. So does the newer `work`.
fn hide_former_owners(
    snapshots: &mut Vec<Snapshot>,
    space: &Space,
    is_current_id: bool,
    work: &[Snapshot],
) {
    let mut lacks_copy = is_current_id;
    snapshots.retain(|one| {
        let is_state = one.reason != BackupReason::Archived && one.files_of == space.volumes_reset_at;
        if !is_kept_for_former_owner(one, space) {
            lacks_copy &= !(is_state && gaps::has_all_trees(one));
            return true;
        }
        let is_awaited = matches!(space.pending_fill(), Some(Source::Snapshot(source)) if *source == one.reference);
        let is_work = work.iter().any(|other| other.reference == one.reference);
        is_awaited || (is_state && std::mem::take(&mut lacks_copy)) || is_work
    });
}

/// Returns the snapshot that is closest to a space's current files: as a rule the newest, or the one that
/// the space was restored from since. Earlier ones [fill its gaps](gaps::sources).
pub fn latest(replica: &Replica, space: Id<Space>) -> Option<Snapshot> {
    lineage::ids(replica, space).find_map(|id| latest_of_id(replica, id))
}

/// Like [`latest`], but passes over the snapshots that could not read a path.
pub fn latest_at(replica: &Replica, space: Id<Space>, path: &[u8]) -> Option<Snapshot> {
    let (latest, all) = (latest(replica, space)?, of_space(replica, space));
    let path = path.strip_prefix(b"/").unwrap_or(path);
    let mut states = [&latest].into_iter().chain(gaps::earlier(&latest, &all));
    Some(states.find(|one| !Extent::of(one).lacks(path)).unwrap_or(&latest).clone())
}

fn latest_of_id(replica: &Replica, id: Id<Space>) -> Option<Snapshot> {
    let snapshots = of_id(replica, id);
    let newest = gaps::best(&snapshots);
    let space = replica.get(id).or_else(|| replica.deleted(id));
    let restored = space.and_then(|space| match &space.fill.source {
        Source::Snapshot(source)
            if newest.is_none_or(|one| one.files_of < space.fill.placement) =>
        {
            of_space(replica, id).into_iter().find(|one| one.reference == *source)
        }
        _ => None,
    });
    restored.or_else(|| newest.cloned())
}

/// Returns a snapshot in the store that retention keeps for hours, and is at most an hour older than the newest one there.
/// It is damaged only if that one is.
pub fn lasting(replica: &Replica, space: Id<Space>) -> Option<Snapshot> {
    let mut stored = of_space(replica, space);
    stored.retain(|one| !is_on_keeper(one));
    let latest = latest(replica, space).filter(|one| !is_on_keeper(one));
    let latest = latest.or_else(|| gaps::best(&stored).cloned())?;
    let is_peer = |one: &&Snapshot| share_hour(one, &latest) && one.space == latest.space;
    let first = stored.iter().rfind(is_peer).filter(|one| {
        !one.damaged && one.files > 0 && one.reference.repository == latest.reference.repository
    });
    Some(first.filter(|_| !latest.damaged).cloned().unwrap_or(latest))
}

/// Returns whether two backups of changes compete for the place of one hour, which the earlier keeps.
fn share_hour(a: &Snapshot, b: &Snapshot) -> bool {
    let place = |one: &Snapshot| (one.reason, one.time.0 / 3_600_000, one.is_complete());
    a.reason == BackupReason::Changed && place(a) == place(b)
}

/// Returns the snapshots that can stand in for a backup of changes, newest first: the earlier
/// ones of its space. Retention may have removed it since this server got the list.
pub fn substitutes(replica: &Replica, snapshot: &SnapshotRef) -> Vec<Snapshot> {
    let mut rest = all(replica).into_iter();
    let found = rest.find(|one| one.reference == *snapshot && one.reason == BackupReason::Changed);
    let Some(found) = found else { return Vec::new() };
    rest.filter(|one| {
        one.space == found.space
            && gaps::share_owner(one, &found)
            && gaps::is_useful(one)
            && one.reason != BackupReason::Archived
    })
    .collect()
}

/// Returns the other space whose files or backup a space began with.
///
/// If a release up to 0.3 has restored the space, the answer ends with the backup, or with the next move or restore.
pub fn origin(replica: &Replica, space: &Doc<Space>) -> Option<Id<Space>> {
    space.original.or(space.restored_from).or_else(|| {
        let Source::Snapshot(restored) = &space.fill.source else { return None };
        let backup = all(replica).into_iter().find(|one| one.reference == *restored)?;
        (backup.space != space.id()).then_some(backup.space)
    })
}

/// Returns all spaces that can have snapshots, including deleted ones.
pub fn spaces(replica: &Replica) -> Vec<Id<Space>> {
    let deleted =
        replica.tombstones(Space::KIND).into_iter().map(|one| Id::from_uuid(one.doc.uuid));
    replica.list::<Space>().iter().map(|space| space.id()).chain(deleted).collect()
}

/// Returns the snapshots of all spaces. Those of one space are adjacent, newest first.
pub fn all(replica: &Replica) -> Vec<Snapshot> {
    spaces(replica).into_iter().flat_map(|space| of_id(replica, space)).collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_new_owner_gets_no_history_from_keepers() {
        let space = Space::default();
        let (new, former) = (Some(space.owner()), Some(Id::from_uuid(Uuid::max())));
        let server = space.placement.server;
        let kept =
            SnapshotRef { repository: format!("{server}-0-{server}-key"), id: String::new() };
        let listed = |owners: [_; 3], is_current_id| {
            let snapshot = |(files, owner)| Snapshot {
                files,
                owner,
                reference: kept.clone(),
                ..Snapshot::default()
            };
            let mut snapshots: Vec<_> = (0..).zip(owners).map(snapshot).collect();
            hide_former_owners(&mut snapshots, &space, is_current_id, &[]);
            Vec::from_iter(snapshots.iter().map(|one| one.files))
        };
        assert_eq!(listed([former, former, None], true), [0, 2]);
        assert_eq!(listed([former, former, None], false), [2]);
        assert_eq!(listed([new, new, former], true), [0, 1]);
    }
}
