//! Tests of the effect of each event.

use knot_core::{clock::Timestamp, generation::Generation, id::ServerId};
use knot_facts::backups::{Retries, due::NEVER_CHECKED};
use knot_records::{BackupReason, Shortage, Snapshot, SpaceBackups};
use uuid::Uuid;

use super::{
    Attempt, Event,
    apply::{MAX_RECORDED, apply},
};
use crate::backups::samples::{A, B, in_store, on};

const BEGAN: Timestamp = Timestamp(1_000);
const NOW: Timestamp = Timestamp(2_000);
const LAST: Generation = Generation { term: 1, n: 1 };

fn after(record: SpaceBackups, events: impl IntoIterator<Item = Event>) -> SpaceBackups {
    events
        .into_iter()
        .fold(record, |record, event| apply(record, &mut Retries::default(), event, NOW))
}

fn ended(attempt: Attempt) -> Event {
    Event::Attempted(Box::new(Attempt { began: BEGAN, ..attempt }))
}

fn failed(reason: BackupReason, keeper: Option<ServerId>) -> Event {
    let failure = Some("no room".to_owned());
    ended(Attempt { reason, request: 7, failure, failed_keeper: keeper, ..Attempt::default() })
}

/// Returns the record of a stopped space with two snapshots.
fn kept() -> SpaceBackups {
    let stopped = |n| Attempt { ended: Some(LAST), snapshot: Some(on(A, n)), ..Attempt::default() };
    after(SpaceBackups::default(), [1, 2].map(stopped).map(ended))
}

#[test]
fn a_success_ends_all_failures_and_a_failure_changes_nothing_else() {
    let failing = after(kept(), [None, Some(A)].map(|one| failed(BackupReason::Changed, one)));
    assert_eq!(failing.failure.as_ref().map(|one| one.time), Some(NOW));
    let failure = failing.failure.clone();
    assert_eq!(failing, SpaceBackups { failure, failures: 2, failed_keepers: vec![A], ..kept() });
    assert_eq!((failing.checked, failing.ended, failing.found_no_files), (BEGAN, LAST, false));
    let record = after(failing, [ended(Attempt::default())]);
    assert_eq!(record, SpaceBackups { found_no_files: true, ..kept() });
}

#[test]
fn only_a_backup_that_began_after_an_edit_has_its_changes() {
    let edit = || Event::Edited { last: LAST };
    let backup = |edits| {
        ended(Attempt { ended: Some(LAST), edits, snapshot: Some(on(A, 3)), ..Attempt::default() })
    };
    let state = |record: &SpaceBackups| (record.ended == LAST, record.outdated);
    let record = apply(kept(), &mut Retries::default(), edit(), BEGAN);
    assert_eq!(state(&record), (false, Some(BEGAN)));
    let record = after(record, [edit(), backup(1)]);
    assert_eq!(state(&record), (false, Some(BEGAN)));
    let lost = after(record.clone(), [Event::Lost([on(A, 3).reference].into())]);
    assert_eq!(state(&lost), (false, None));
    assert_eq!(state(&after(record, [backup(2)])), (true, None));
    // The changes of the last run are older than the edit.
    assert_eq!(state(&after(SpaceBackups::default(), [edit()])), (false, None));
}

#[test]
fn one_failure_of_a_keeper_counts_only_if_a_user_waits() {
    let blamed = |reason| after(kept(), [failed(reason, Some(A))]).failed_keepers;
    assert_eq!([BackupReason::Changed, BackupReason::Requested].map(blamed), [vec![], vec![A]]);
}

#[test]
fn a_request_stays_open_until_each_keeper_has_failed() {
    let fail = |keeper| failed(BackupReason::Requested, keeper);
    let record = after(kept(), [Some(A), Some(B)].map(fail));
    assert_eq!(record.served, 0);
    let record = after(record, [fail(Some(A))]);
    assert_eq!((record.served, record.failed_keepers), (7, vec![B, A]));
    assert_eq!(after(kept(), [fail(None)]).served, 7);
}

#[test]
fn only_a_keeper_that_has_not_failed_ends_the_wait_for_a_retry() {
    let c = ServerId(Uuid::max());
    let mut record =
        SpaceBackups { failures: 4, failed_keepers: vec![A, B], ..SpaceBackups::default() };
    let mut failures_with = |keeper, away: Option<ServerId>| {
        let chosen = Event::KeeperChosen { keeper: Some(keeper), away: away.into_iter().collect() };
        record = after(record.clone(), [chosen]);
        record.failures
    };
    assert_eq!(failures_with(A, None), 4);
    assert_eq!(failures_with(c, Some(c)), 4);
    assert_eq!(failures_with(c, None), 0);
}

#[test]
fn a_backup_that_does_not_fit_blames_no_keeper_and_is_repeated_once_it_fits() {
    let too_large = || {
        let (reason, failure) = (BackupReason::Requested, Some("too large".to_owned()));
        let attempt = Attempt { reason, request: 7, failure, ..Attempt::default() };
        Event::DidNotFit(Box::new(attempt), Shortage { keeper: A, ..Shortage::default() })
    };
    let record = after(kept(), [too_large()]);
    assert_eq!((record.served, record.shortage.is_some()), (0, true));
    let chosen = Event::KeeperChosen { keeper: Some(B), away: [].into() };
    let record = after(record, [chosen, too_large()]);
    assert_eq!((record.served, record.failures, record.failed_keepers.len()), (7, 2, 0));
    assert_eq!(after(record.clone(), [ended(Attempt::default())]).shortage, None);
    assert!(Retries::of_files(&record).open_shortage().is_some());
    let record = after(record, [Event::RoomFound(BackupReason::Changed)]);
    assert_eq!((&record.failure, record.checked), (&None, NEVER_CHECKED));
    assert_eq!(Retries::of_files(&record).open_shortage(), None);
    assert_eq!(record.shortage.map(|one| one.keeper), Some(A));
}

#[test]
fn only_a_backup_of_archives_or_a_new_keeper_ends_their_failures() {
    let (reason, mut of_archives) = (BackupReason::Archived, Retries::default());
    let chosen = Event::KeeperChosen { keeper: Some(B), away: [].into() };
    for end in [ended(Attempt { reason, ..Attempt::default() }), chosen] {
        let record = apply(kept(), &mut of_archives, failed(reason, None), NOW);
        assert_eq!(record, kept());
        let record = apply(record, &mut of_archives, ended(Attempt::default()), NOW);
        assert_eq!(of_archives.failures, 1);
        apply(record, &mut of_archives, end, NOW);
        assert_eq!(of_archives, Retries::default());
    }
}

#[test]
fn the_second_command_is_due_until_it_has_run() {
    let began = |has_second| after(kept(), [Event::CommandsBegan { has_second }]);
    assert!(began(true).after_due);
    assert_eq!([began(false), after(began(true), [Event::CommandsEnded])], [kept(), kept()]);
}

#[test]
fn other_files_need_a_backup_and_begin_without_failures() {
    let record = after(kept(), [failed(BackupReason::Changed, None), Event::FilesReplaced]);
    assert_eq!(record, SpaceBackups { checked: NEVER_CHECKED, ..kept() });
}

#[test]
fn the_files_need_another_backup_only_if_their_newest_snapshot_goes() {
    for gone in [Event::Lost, Event::Trimmed] {
        let without = |n| after(kept(), [gone([on(A, n).reference].into())]);
        assert_eq!(without(1), SpaceBackups { snapshots: vec![on(A, 2)], ..kept() });
        let snapshots = vec![on(A, 1)];
        assert_eq!(
            without(2),
            SpaceBackups { snapshots, keeper_since: NOW, ..SpaceBackups::default() }
        );
    }
}

#[test]
fn a_judgement_changes_only_the_marks_of_its_snapshots() {
    let judged = |n, marked| Event::judged(vec![Snapshot { marked, files: 9, ..on(A, n) }]);
    let record = after(kept(), [judged(1, Some(NOW)), judged(2, None), judged(3, Some(NOW))]);
    assert_eq!(record.snapshots, [Snapshot { marked: Some(NOW), ..on(A, 1) }, on(A, 2)]);
    assert_eq!(after(record, [judged(1, None)]), kept());
}

#[test]
fn only_a_long_record_drops_snapshots_that_the_store_has_not_deleted() {
    for (count, left) in [(MAX_RECORDED, MAX_RECORDED - 1), (MAX_RECORDED + 1, MAX_RECORDED - 1)] {
        let snapshots = (0..).map(in_store).take(count).collect();
        let [first, second] = [0, 1].map(|n| in_store(n).reference);
        let expired = Event::Expired { due: vec![first.clone(), second], removed: [first].into() };
        assert_eq!(after(SpaceBackups { snapshots, ..kept() }, [expired]).snapshots.len(), left);
    }
}
