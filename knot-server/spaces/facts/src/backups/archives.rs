//! Finds the archives that have no backup, or have it on a certain keeper.

use std::collections::BTreeSet;

use knot_backups::{
    keepers::keeper_of,
    volumes::{catalogue, lineage, newer_work},
};
use knot_core::{
    id::{Id, ServerId},
    model::{ObservedState, Placement, SnapshotRef, Space, Volume},
    replica::{Doc, Replica},
};
use knot_records::{SpaceStatus, VolumeStatus};

use super::{coverage::Coverage, due::Facts, members::document, retries::Retries};
use crate::{
    aside::archives::{self, Archives},
    indexes::volumes_of,
    servers::is_removed,
    volumes::engine_id,
};

/// Returns the servers that have the only copy of an archive of a space.
pub fn only_holders(replica: &Replica, space: Id<Space>) -> BTreeSet<ServerId> {
    let is_unsaved = |Archives { set, .. }: &Archives| {
        set.is_due() || set.saving.as_ref().is_none_or(|saving| saving.found_no_files)
    };
    all(replica, space).into_iter().filter(is_unsaved).map(|one| one.server).collect()
}

/// Returns the archives of a space whose backup is listed, and lies on a keeper.
pub fn sets_kept_on(replica: &Replica, space: Id<Space>, keeper: ServerId) -> Vec<Archives> {
    let is_there = |saved: &SnapshotRef| {
        keeper_of(saved) == Some(keeper)
            && catalogue::of_space(replica, space).iter().any(|one| one.reference == *saved)
    };
    let mut sets = all(replica, space);
    sets.retain(|one| one.set.saved.as_ref().is_some_and(is_there));
    sets
}

/// Returns the members that can repeat the backups of [those archives](sets_kept_on), each with its facts.
pub fn archives_kept_on(
    coverage: &Coverage<'_>,
    space: Id<Space>,
    keeper: ServerId,
) -> Vec<(ServerId, Facts)> {
    let sets = sets_kept_on(coverage.replica, space, keeper).into_iter();
    BTreeSet::from_iter(sets.map(|one| one.server))
        .into_iter()
        .filter_map(|writer| Some((writer, Facts::read(coverage, space, writer)?)))
        .filter(|(_, facts)| facts.status.state != ObservedState::Gone)
        .collect()
}

fn all(replica: &Replica, space: Id<Space>) -> Vec<Archives> {
    let space = replica.get(space).or_else(|| replica.deleted(space));
    space.map(|space| archives::all(replica, &space)).unwrap_or_default()
}

/// Returns the members whose files a recovery or an undelete has replaced, and that have yet to back them up. Only that
/// backup shows whether they have newer work.
pub fn awaited_homes(replica: &Replica, space: Id<Space>) -> BTreeSet<ServerId> {
    let (coverage, mut homes) = (Coverage::read(replica), BTreeSet::new());
    for id in lineage::ids(replica, space) {
        for (server, status) in replica.all_records::<SpaceStatus>(id) {
            let is_open = status.state != ObservedState::Gone && !is_removed(replica, server);
            let Some(term) = status.files_term().filter(|_| is_open) else { continue };
            let Some(facts) = Facts::read(&coverage, id, server) else { continue };
            let used = Placement { term, server };
            let is_awaited = match facts.space.recovery_after(used) {
                Some(_) => facts.archives.is_some() || must_archive(replica, &facts, server),
                None => newer_work::replacement(replica, id, used).is_some(),
            };
            homes.extend(is_awaited.then_some(server));
        }
    }
    homes
}

/// Returns whether an old home has yet to archive the replaced files. It does that before it reports the stop.
fn must_archive(replica: &Replica, facts: &Facts, server: ServerId) -> bool {
    let is_replaced = |volume: &Doc<Volume>| {
        let held =
            replica.record::<VolumeStatus>(volume.id(), server).and_then(|one| one.engine_id);
        let current = engine_id(volume.id(), volume, Some(&facts.space)).to_string();
        volume.is_declared(volume.id()) && !volume.cache && held.is_some_and(|held| held != current)
    };
    !matches!(
        facts.status.state,
        ObservedState::Created | ObservedState::Stopped | ObservedState::Failed
    ) || volumes_of(replica, facts.id).iter().any(is_replaced)
}

/// Describes archives of a space whose backup does not fit or keeps failing, on its home or on an earlier one.
pub(super) fn unsaved_archives(coverage: &Coverage<'_>, space: Id<Space>) -> Option<String> {
    let all = coverage.replica.all_records::<Retries>(Retries::subject(space));
    all.into_iter().find_map(|(server, Retries { failure, failures, shortage, .. })| {
        let cause = failure?.cause;
        let (member, facts) =
            (coverage.replica.get(document(server))?, Facts::read(coverage, space, server)?);
        let last = facts.archives.as_ref()?.set.last_used;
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
