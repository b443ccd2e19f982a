//! Finds the spaces whose backups need attention. Any server can do this, from records alone.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{BackupProgress, BackupReason, Snapshot, Space, SpaceBackups},
    replica::{Doc, Replica},
};

use super::{coverage::Coverage, due::Facts};

/// How long a backup may wait for its turn.
const MAX_WAIT: Duration = Duration::from_secs(60 * 60);

/// A space whose backup has failed, is incomplete, or is overdue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The space.
    pub space: Id<Space>,
    /// The name of the space.
    pub name: String,
    /// What is wrong. It names no file of the space.
    pub why: String,
}

/// Returns the troubles of all spaces that are backed up.
pub fn troubles(replica: &Replica, now: Timestamp) -> Vec<Trouble> {
    let coverage = Coverage::read(replica);
    if !coverage.is_on {
        return Vec::new();
    }
    let trouble = |space: Doc<Space>| {
        let facts = Facts::read(&coverage, space.id(), space.placement.server)?;
        Some(Trouble { space: facts.id, why: why(replica, &facts, now)?, name: facts.space.name })
    };
    replica.list().into_iter().chain(replica.all_deleted()).filter_map(trouble).collect()
}

fn why(replica: &Replica, facts: &Facts, now: Timestamp) -> Option<String> {
    if let Some((due, _)) = facts.automatic(now) {
        if let Some(failure) = &facts.record.failure {
            return Some(format!("the last backup failed: {}", failure.cause));
        }
        let running = replica.presence::<BackupProgress>(SpaceBackups::subject(facts.id));
        if due.plus(MAX_WAIT) < now && running.is_empty() {
            return Some(format!("a backup has been due since {due}"));
        }
    }
    (stays_incomplete(&facts.record.snapshots, now) && !facts.is_deleted)
        .then(|| "the last backup is incomplete".to_owned())
}

/// Backups of changes often meet a file that is being written, so they count only after a while.
fn stays_incomplete(snapshots: &[Snapshot], now: Timestamp) -> bool {
    let own = snapshots.iter().rev().filter(|one| one.reason != BackupReason::Archived);
    own.take_while(|one| !one.is_complete())
        .any(|one| one.reason != BackupReason::Changed || one.time.plus(MAX_WAIT) < now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_backups_of_changes_count_after_an_hour() {
        let torn = |reason, time| Snapshot {
            reason,
            time,
            problems: vec![String::new()],
            ..Snapshot::default()
        };
        let (early, now) = (Timestamp(0), Timestamp(1).plus(MAX_WAIT));
        let [old, new] = [early, now].map(|time| torn(BackupReason::Changed, time));
        assert!(stays_incomplete(&[torn(BackupReason::Scheduled, now)], now));
        assert!(stays_incomplete(&[old.clone(), new.clone()], now));
        assert!(!stays_incomplete(&[old, Snapshot::default(), new], now));
    }
}
