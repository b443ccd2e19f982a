//! Finds what a server has recorded about the files of an undeleted space under its earlier ids.
//!
//! The server that has the files copies that into its records of the new id. From then on, the space is like any other.
//! Until then, readers use `home_facts`, because that server may be down.

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Id, ServerId},
    model::{Placement, Space, SpaceBackups, SpaceStatus},
    replica::{Doc, Replica},
};

use super::{
    coverage::Coverage,
    due::{Facts, NEVER_CHECKED, last_use},
    retries::Retries,
};
use crate::{indexes::volumes_of, retained_home::RetainedHome};

/// The files of a deleted space that a server has yet to record as those of the undeleted one.
#[derive(Debug)]
#[non_exhaustive]
pub struct Inheritance {
    /// The last id under which the server has recorded the files.
    pub from: Id<Space>,
    /// The term in which the files were last used.
    pub term: u64,
    /// The server's record of the space under that id.
    pub status: SpaceStatus,
    /// The server's record of the backups under that id.
    pub record: SpaceBackups,
}

impl Inheritance {
    /// Returns the inheritance that is due on a server. A recovery or a restore may have replaced the files since.
    pub fn of(replica: &Replica, space: &Doc<Space>, server: ServerId) -> Option<Self> {
        let before = document(replica, space.predecessor()?)?;
        let own = replica.record::<SpaceStatus>(space.id(), server);
        if own.is_some_and(|status| status.files_term().is_some()) {
            return None;
        }
        let found = Self::last(replica, before.id(), server)?;
        let is_offered =
            |id| RetainedHome::find(replica, id, server).is_some_and(|(_, home)| home.is_offered);
        let is_given = is_offered(space.id())
            || volumes_of(replica, space.id()).iter().any(|volume| volume.reattach.is_some());
        let is_due = if space.volumes_reset_at.term > before.placement.term {
            is_given || is_offered(before.id()) || found.record.ended < last_use(&found.status)
        } else {
            // An undelete from a backup resets the volumes within the term.
            is_given && space.volumes_reset_at == Placement::default()
        };
        is_due.then_some(found)
    }

    /// Finds the records about the files that a space had at its deletion, if they were on this server.
    fn last(replica: &Replica, deleted: Id<Space>, server: ServerId) -> Option<Self> {
        for from in lineage::ids(replica, deleted) {
            let space = document(replica, from).filter(|space| {
                space.placement.server == server && space.pending_fill().is_none()
            })?;
            let status: SpaceStatus = replica.record(from, server).unwrap_or_default();
            if let Some(term) = status.files_term() {
                let record =
                    replica.record(SpaceBackups::subject(from), server).unwrap_or_default();
                let is_current = term >= space.volumes_reset_at.term.max(1);
                return is_current.then_some(Self { from, term, status, record });
            }
            if space.volumes_reset_at != Placement::default() {
                break;
            }
        }
        None
    }
}

fn document(replica: &Replica, id: Id<Space>) -> Option<Doc<Space>> {
    replica.get(id).or_else(|| replica.deleted(id))
}

/// Returns a record with the keeper and the failures of an `earlier` one, unless it has its own.
pub fn inherit(mut record: SpaceBackups, earlier: &SpaceBackups) -> SpaceBackups {
    if record.keeper.is_none() {
        (record.keeper, record.keeper_since) = (earlier.keeper, earlier.keeper_since);
        record.away_keepers.clone_from(&earlier.away_keepers);
    }
    if record.checked != NEVER_CHECKED || Retries::of_files(&record) != Retries::default() {
        return record;
    }
    record.failed_keepers.clone_from(&earlier.failed_keepers);
    Retries::of_files(earlier).store_in(record)
}

/// Returns the facts of a space on its home, as they will be after an inheritance that is due.
pub(super) fn home_facts(coverage: &Coverage<'_>, space: &Doc<Space>) -> Option<Facts> {
    let home = space.placement.server;
    let mut facts = Facts::read(coverage, space.id(), home)?;
    if let Some(earlier) =
        Inheritance::of(coverage.replica, space, home).filter(|_| !facts.is_deleted)
    {
        facts.status.files.installed = earlier.term;
        facts.status.since = facts.status.since.max(earlier.status.since);
        facts.record = inherit(std::mem::take(&mut facts.record), &earlier.record);
    }
    Some(facts)
}
