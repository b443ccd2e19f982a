//! Computes the record about the backups of a space after an event. This is a pure function.

use std::collections::BTreeSet;

use knot_backups::volumes::retention::add;
use knot_core::{clock::Timestamp, generation::Generation, id::ServerId, model::SnapshotRef};
use knot_facts::backups::{
    Retries,
    due::{LASTING_FAILURES, NEVER_CHECKED},
    inheritance,
};
use knot_records::{BackupFailure, BackupReason, SpaceBackups};

use super::{Attempt, Event};

/// The number of snapshots above which a record drops those that the store does not delete.
pub(super) const MAX_RECORDED: usize = 200;

/// Returns the record after an event, and updates the retries of the archives.
pub(super) fn apply(
    mut record: SpaceBackups,
    of_archives: &mut Retries,
    event: Event,
    now: Timestamp,
) -> SpaceBackups {
    let mut of_files = Retries::of_files(&record);
    let retries = if event.is_about_archives() { &mut *of_archives } else { &mut of_files };
    match event {
        Event::CommandsBegan { has_second } => record.after_due = has_second,
        Event::CommandsEnded => record.after_due = false,
        Event::Attempted(attempt) => conclude(&mut record, retries, *attempt, now),
        Event::DidNotFit(attempt, shortage) => {
            let served = record.served;
            conclude(&mut record, retries, *attempt, now);
            // A request stays open for one more attempt, because another keeper may have room.
            if retries.failures < LASTING_FAILURES {
                record.served = served;
            }
            retries.shortage = Some(shortage);
        }
        // The number of failures stays, in case the measurement is wrong again and again.
        Event::RoomFound(reason) => {
            retries.failure = None;
            if reason != BackupReason::Archived {
                record.checked = NEVER_CHECKED;
            }
        }
        Event::Edited { last } => {
            // Otherwise, older changes already wait for a backup.
            if record.ended >= last {
                record.outdated = Some(now);
            }
            (record.ended, record.edits) = (Generation::default(), record.edits.wrapping_add(1));
        }
        Event::VolumesListed(all) => record.volumes = record.volumes.or(Some(all)),
        Event::KeeperChosen { keeper, away } => {
            choose(&mut record, [&mut of_files, of_archives], keeper, away, now);
        }
        // The failures so far concern files that are archives now.
        Event::FilesReplaced => (record.checked, of_files) = (NEVER_CHECKED, Retries::default()),
        Event::Inherited(earlier) => return inheritance::inherit(record, &earlier),
        Event::Judged(marks) => {
            for one in &mut record.snapshots {
                one.marked = marks.get(&one.reference).copied().unwrap_or(one.marked);
            }
        }
        Event::Expired { due, mut removed } => {
            if record.snapshots.len() > MAX_RECORDED {
                removed.extend(due);
            }
            record.snapshots.retain(|one| !removed.contains(&one.reference));
        }
        Event::Trimmed(gone) | Event::Lost(gone) => remove_from_keepers(&mut record, &gone, now),
        // It concerns only the sets of archives.
        Event::Leaving(_) => {}
        Event::Damaged(damaged) => {
            let newest = record.snapshots.iter().rfind(|one| one.reason != BackupReason::Archived);
            if newest.is_some_and(|one| damaged.contains(&one.reference)) {
                record.keeper_since = now;
            }
            for one in &mut record.snapshots {
                one.damaged |= damaged.contains(&one.reference);
            }
        }
        Event::ReadBack(snapshot) => record.read_back = Some(snapshot),
        Event::Healed(healed) => {
            for one in &mut record.snapshots {
                one.damaged &= !healed.contains(&one.reference);
            }
        }
    }
    of_files.store_in(record)
}

fn conclude(record: &mut SpaceBackups, retries: &mut Retries, attempt: Attempt, now: Timestamp) {
    let Attempt {
        reason,
        began,
        request,
        archives: _,
        ended,
        edits,
        volumes,
        commands,
        snapshot,
        failure,
        failed_keeper,
    } = attempt;
    let (is_requested, found_no_files) = (reason == BackupReason::Requested, snapshot.is_none());
    if let Some(snapshot) = snapshot {
        add(&mut record.snapshots, snapshot);
    }
    retries.failures = retries.failures.saturating_add(failure.is_some().into());
    let blamed = failed_keeper.filter(|_| is_requested || retries.failures >= LASTING_FAILURES);
    // A request stays open until each keeper has had its chance.
    if is_requested && blamed.is_none_or(|keeper| record.failed_keepers.contains(&keeper)) {
        record.served = request;
    }
    record.failed_keepers.retain(|other| Some(*other) != blamed);
    record.failed_keepers.extend(blamed);
    if let Some(cause) = failure {
        retries.failure = Some(BackupFailure { time: now, cause });
        return;
    }
    record.failed_keepers.clear();
    *retries = Retries::default();
    if reason != BackupReason::Archived {
        (record.checked, record.found_no_files) = (began, found_no_files);
        record.commands = commands.or(record.commands);
        if edits == record.edits {
            record.ended = ended.unwrap_or(record.ended);
            (record.outdated, record.volumes) = (None, volumes);
        }
    }
}

/// A keeper that is new or has returned does not wait for earlier failures, unless the space itself may be too large.
fn choose(
    record: &mut SpaceBackups,
    all: [&mut Retries; 2],
    keeper: Option<ServerId>,
    away: BTreeSet<ServerId>,
    now: Timestamp,
) {
    let before = record.present_keeper();
    (record.keeper, record.away_keepers) = (keeper, away);
    if let Some(new) = record.present_keeper().filter(|new| Some(*new) != before) {
        record.keeper_since = now;
        for retries in all {
            if !record.failed_keepers.contains(&new) && retries.shortage.is_none() {
                *retries = Retries::default();
            }
        }
    }
}

/// Without their newest snapshot, the files need another backup, even if they have not been used since.
fn remove_from_keepers(record: &mut SpaceBackups, gone: &BTreeSet<SnapshotRef>, now: Timestamp) {
    let newest = record.snapshots.iter().rfind(|one| one.reason != BackupReason::Archived);
    if newest.is_some_and(|one| gone.contains(&one.reference)) {
        (record.checked, record.ended) = (NEVER_CHECKED, Generation::default());
        (record.keeper_since, record.outdated) = (now, None);
    }
    record.snapshots.retain(|one| !gone.contains(&one.reference));
}
