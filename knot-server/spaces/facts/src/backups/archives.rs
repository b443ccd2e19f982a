//! The failures of the backups of archives, which a restore or a recovery has set aside.
//!
//! They have a record of their own. So a backup of the current files neither ends them nor waits for their retry.

use std::mem::swap;

use knot_core::{
    id::{DocId, Id, Kind},
    model::{BackupFailure, ObservedState, Placement, Shortage, Space, SpaceBackups},
};
use serde::{Deserialize, Serialize};

use super::{coverage::Coverage, due::Facts, members::document};

/// One server's record about its failures to back up the queued archives of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveFailures {
    /// The last attempt, if it must be repeated.
    pub failure: Option<BackupFailure>,
    /// The number of attempts in a row that have failed.
    pub failures: u32,
    /// The room that the backup has lacked on a keeper, until it fits.
    pub shortage: Option<Shortage>,
}

impl ArchiveFailures {
    /// The kind of the subjects of these records. No document has this kind.
    pub const KIND: Kind = Kind::new("archive-failure");

    /// Returns the subject of the records about a space.
    pub fn subject(space: Id<Space>) -> DocId {
        DocId { kind: Self::KIND, uuid: space.uuid() }
    }

    /// Exchanges the fields with those that a record has for the current files.
    pub fn swap(&mut self, record: &mut SpaceBackups) {
        swap(&mut self.failure, &mut record.failure);
        swap(&mut self.failures, &mut record.failures);
        swap(&mut self.shortage, &mut record.shortage);
    }
}

/// Describes archives of a space whose backup keeps failing, on its home or on an earlier one.
pub(super) fn unsaved_archives(coverage: &Coverage<'_>, space: Id<Space>) -> Option<String> {
    let all = coverage.replica.all_records::<ArchiveFailures>(ArchiveFailures::subject(space));
    all.into_iter().find_map(|(server, ArchiveFailures { failure, failures, .. })| {
        let cause = failure?.cause;
        let (member, facts) =
            (coverage.replica.get(document(server))?, Facts::read(coverage, space, server)?);
        let (last, _) = facts.record.queued.first()?;
        if !facts.is_lasting(failures) || facts.status.state == ObservedState::Gone {
            return None;
        }
        let name = &member.name;
        Some(match facts.space.recovery_after(Placement { term: last.term, server }) {
            Some(_) => format!("{name} may have newer work, but its backup failed: {cause}"),
            None => format!("the backup of the replaced files on {name} failed: {cause}"),
        })
    })
}
