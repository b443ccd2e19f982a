//! Finds the archives that have no backup. A restore or a recovery has set their files aside.

use std::collections::BTreeSet;

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Id, ServerId},
    model::{ObservedState, Placement, Space, SpaceBackups, VolumeStatus},
    replica::Replica,
};

use super::{coverage::Coverage, due::Facts, members::document, retries::Retries};
use crate::indexes::volumes_of;

/// Returns the servers that have the only copy of an archive of a space. An undeleted space can have such archives
/// although none is queued.
pub fn only_holders(replica: &Replica, space: Id<Space>) -> BTreeSet<ServerId> {
    let (mut holders, mut saved) = (BTreeSet::<ServerId>::new(), BTreeSet::<String>::new());
    for id in lineage::ids(replica, space) {
        for (server, record) in replica.all_records::<SpaceBackups>(SpaceBackups::subject(id)) {
            let is_saved = |name: &String| record.queued.iter().all(|(_, set)| !set.contains(name));
            saved.extend(record.archives.iter().filter(|name| is_saved(name)).cloned());
            holders.extend((id == space && !record.queued.is_empty()).then_some(server));
        }
    }
    for volume in volumes_of(replica, space).into_iter().filter(|volume| !volume.cache) {
        for (server, status) in replica.all_records::<VolumeStatus>(volume.id()) {
            if status.archived.difference(&volume.discard).any(|name| !saved.contains(name)) {
                holders.insert(server);
            }
        }
    }
    holders
}

/// Describes archives of a space whose backup does not fit or keeps failing, on its home or on an earlier one.
pub(super) fn unsaved_archives(coverage: &Coverage<'_>, space: Id<Space>) -> Option<String> {
    let all = coverage.replica.all_records::<Retries>(Retries::subject(space));
    all.into_iter().find_map(|(server, Retries { failure, failures, shortage, .. })| {
        let cause = failure?.cause;
        let (member, facts) =
            (coverage.replica.get(document(server))?, Facts::read(coverage, space, server)?);
        let (last, _) = facts.record.queued.first()?;
        let is_lasting = facts.is_lasting(failures, shortage.as_ref());
        if !is_lasting || facts.status.state == ObservedState::Gone {
            return None;
        }
        let name = &member.name;
        Some(match facts.space.recovery_after(Placement { term: last.term, server }) {
            Some(_) => format!("{name} may have newer work, but its backup failed: {cause}"),
            None => format!("the backup of the replaced files on {name} failed: {cause}"),
        })
    })
}
