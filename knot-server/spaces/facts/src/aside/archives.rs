//! Finds the sets that get a backup of their own. Unused volumes are in the backups of their space, and caches in none.

use knot_core::{
    id::{Id, ServerId},
    model::Space,
    replica::{Doc, Replica},
};
use knot_records::{AsideRecord, AsideSet, SpaceBackups};

use super::{Entry, entries};

/// The archives of one set that still exist.
#[derive(Clone, Debug, Default)]
pub struct Archives {
    /// The server that has them.
    pub server: ServerId,
    /// The id that the space had when it last used them. The set is in the record of that id.
    pub origin: Id<Space>,
    /// The set, with only these archives as its disks.
    pub set: AsideSet,
}

/// Returns the archives of a space on all members, oldest first. The space may be deleted.
pub fn all(replica: &Replica, space: &Doc<Space>) -> Vec<Archives> {
    let mut all = Vec::<Archives>::new();
    for Entry { server, origin, mut set, disk } in entries(replica, space) {
        if disk.is_unused || disk.volume.as_ref().is_some_and(|volume| volume.cache) {
            continue;
        }
        if let Some(known) = all.iter_mut().find(|one| one.set.id == set.id) {
            known.set.disks.insert(disk.name);
        } else {
            set.disks = [disk.name].into();
            all.push(Archives { server, origin, set });
        }
    }
    all.sort_by_key(|one| one.set.time);
    all
}

/// Returns the archives that a server must back up next. `record` is its record of the space's backups.
pub(crate) fn due(
    replica: &Replica,
    space: &Doc<Space>,
    server: ServerId,
    record: &SpaceBackups,
) -> Option<Archives> {
    // For most spaces, this spares reading the records of all volumes.
    let own = replica.record::<AsideRecord>(AsideRecord::subject(space.id()), server);
    let may_be_due = own.is_some_and(|own| own.sets.iter().any(AsideSet::is_due))
        || !record.queued.is_empty()
        || space.predecessor().is_some();
    let candidates = may_be_due.then(|| all(replica, space))?;
    candidates.into_iter().find(|one| one.server == server && one.set.is_due())
}
