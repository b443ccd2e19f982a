//! Tests of the jobs of a space that has a keeper.

use knot_records::BackupCommands;

use super::*;
use crate::backups::samples::{A, B, in_store, on};

const NOW: Timestamp = Timestamp(1 << 40);

/// Returns a space whose keeper has two snapshots, the second of its current files.
fn kept(state: ObservedState) -> Facts {
    let mut facts = Facts { is_home: true, uses_keepers: true, ..Facts::default() };
    let (generation, owner) = (Generation { term: 1, n: 1 }, Some(facts.space.owner()));
    facts.status = SpaceStatus { state, since: NOW, generation, ..SpaceStatus::default() };
    facts.record.snapshots = [1, 2].map(|n| Snapshot { generation, owner, ..on(A, n) }).into();
    (facts.record.keeper, facts.record.checked) = (Some(A), NOW);
    match state {
        ObservedState::Running => facts.space.desired = DesiredState::Running,
        ObservedState::Deleting => facts.is_deleted = true,
        _ => facts.record.ended = generation,
    }
    facts
}

fn due(facts: &Facts) -> Option<Timestamp> {
    facts.automatic(NOW).map(|(time, _)| time)
}

#[test]
fn unchanged_files_are_copied_again_if_their_copy_no_longer_counts() {
    let changes: [fn(&mut Facts); 7] = [
        |facts| facts.record.keeper = Some(B),
        |facts| facts.uses_keepers = false,
        |facts| facts.record.snapshots.push(in_store(3)),
        |facts| facts.space.ownership.user = Id::from_uuid(B.0),
        |facts| facts.status.generation.term = 2,
        |facts| facts.record.checked = NEVER_CHECKED,
        |facts| {
            let snapshots = facts.record.snapshots[..1].to_vec();
            facts.record = SpaceBackups {
                snapshots,
                keeper: Some(A),
                keeper_since: NOW,
                ..SpaceBackups::default()
            };
        },
    ];
    for change in changes {
        let [mut running, mut stopped] = [ObservedState::Running, ObservedState::Stopped].map(kept);
        assert_eq!([due(&running), due(&stopped)], [Some(NOW.plus(DEFAULT_INTERVAL)), None]);
        assert_eq!([running.need(), stopped.need()], [Some(Need::Updates), Some(Need::Storage)]);
        change(&mut running);
        change(&mut stopped);
        assert_eq!([due(&running), due(&stopped)], [Some(NOW.plus(FIRST_COPY)), Some(NOW)]);
    }
}

#[test]
fn an_edit_of_a_space_that_stopped_long_ago_is_due_since_the_edit() {
    let (mut facts, edited) = (kept(ObservedState::Stopped), NOW.minus(FIRST_COPY));
    facts.status.since = NOW.minus(DEFAULT_INTERVAL);
    assert!(facts.rests_at_home());
    (facts.record.ended, facts.record.outdated) = (Generation::default(), Some(edited));
    assert_eq!(facts.automatic(NOW), Some((edited, BackupReason::Stopped)));
}

#[test]
fn lost_history_and_a_space_without_volumes_cause_no_copy() {
    let mut facts = kept(ObservedState::Stopped);
    facts.record.snapshots.remove(0);
    assert_eq!(due(&facts), None);
    (facts.record.snapshots, facts.record.found_no_files) = (Vec::new(), true);
    assert_eq!(due(&facts), None);
}

#[test]
fn commands_have_their_interval_and_do_not_delay_the_first_copy() {
    let mut facts = kept(ObservedState::Running);
    facts.template.backup_before = "dump".to_owned();
    assert_eq!(due(&facts), Some(NOW.plus(WARM_UP)));
    facts.record.commands = Some(BackupCommands { time: NOW, has_failed: false });
    facts.record.checked = NOW.plus(WARM_UP);
    assert_eq!(due(&facts), Some(NOW.plus(COMMANDS_INTERVAL)));
    facts.template.backup_interval = Some(9_000);
    let end = NOW.plus(Duration::from_secs(9_000));
    assert_eq!(due(&facts), Some(end));
    let reasons = [BackupReason::Changed, BackupReason::Scheduled, BackupReason::Requested];
    assert_eq!(reasons.map(|reason| facts.runs_commands(reason, NOW)), [false, false, true]);
    assert_eq!(reasons.map(|reason| facts.runs_commands(reason, end)), [false, true, true]);
    facts.record.keeper = Some(B);
    assert_eq!(due(&facts), Some(NOW.plus(FIRST_COPY)));
}

#[test]
fn retries_begin_soon_and_become_rarer() {
    let mut facts = kept(ObservedState::Running);
    facts.record.failure = Some(BackupFailure { time: NOW, cause: String::new() });
    for (failures, delay) in [(1, FIRST_RETRY), (3, 4 * FIRST_RETRY), (u32::MAX, RETRY_DELAY)] {
        facts.record.failures = failures;
        assert_eq!(due(&facts), Some(NOW.plus(delay)));
        assert_eq!(facts.lasting_failure().is_some(), failures > 1);
    }
}

#[test]
fn a_lack_of_room_counts_at_once_unless_another_keeper_is_chosen() {
    let mut facts = kept(ObservedState::Running);
    facts.record.failure = Some(BackupFailure { time: NOW, cause: String::new() });
    facts.record.failures = 1;
    facts.record.shortage = Some(Shortage { keeper: A, ..Shortage::default() });
    for (keeper, counts) in [(Some(A), true), (None, true), (Some(B), false)] {
        facts.record.keeper = keeper;
        assert_eq!(facts.lasting_failure().is_some(), counts, "{keeper:?}");
    }
}

#[test]
fn a_deletion_does_not_wait_for_a_keeper_in_trouble() {
    let troubles: [fn(&mut Facts); 4] = [
        |facts| facts.record.keeper = None,
        |facts| facts.record.away_keepers = [A].into(),
        |facts| facts.record.failure = Some(BackupFailure { time: NOW, cause: String::new() }),
        |facts| facts.status.since = NOW.minus(MAX_DELETION_WAIT),
    ];
    for trouble in troubles {
        let mut facts = kept(ObservedState::Deleting);
        assert_eq!(facts.automatic(NOW), Some((NOW, BackupReason::Deleted)));
        trouble(&mut facts);
        assert_eq!(due(&facts), None);
    }
}

#[test]
fn the_files_of_a_deleted_space_are_unsaved_until_their_last_backup_is_complete() {
    let mut facts = kept(ObservedState::Deleting);
    assert!(facts.has_unsaved_files());
    facts.record.ended = facts.status.generation;
    assert!(!facts.has_unsaved_files());
    facts.record.snapshots[1].problems.push(String::new());
    assert!(facts.has_unsaved_files());
    facts.space.volumes_reset_at.term = 2;
    assert!(!facts.has_unsaved_files());
}

#[test]
fn a_store_gets_a_backup_for_a_new_owner() {
    let mut facts = Facts { uses_keepers: false, ..kept(ObservedState::Stopped) };
    facts.record.snapshots.push(Snapshot { owner: Some(facts.space.owner()), ..in_store(3) });
    assert_eq!(due(&facts), None);
    facts.space.ownership.user = Id::from_uuid(B.0);
    assert_eq!(due(&facts), Some(NOW));

    // Release 0.2 records neither the owner of a snapshot nor a change of owner.
    facts.record.snapshots.last_mut().unwrap().owner = None;
    assert_eq!(due(&facts), None);
    facts.space.ownership.term = 2;
    assert_eq!(due(&facts), Some(NOW));
}

#[test]
fn archives_and_current_files_wait_only_for_their_own_retries() {
    let mut facts = kept(ObservedState::Running);
    facts.archives = Some(Default::default());
    let failure = Some(BackupFailure { time: NOW, cause: String::new() });
    facts.of_archives = Retries { failure, failures: 1, shortage: None };
    assert_eq!(facts.automatic(NOW), Some((NOW.plus(FIRST_RETRY), BackupReason::Archived)));
    facts.record = std::mem::take(&mut facts.of_archives).store_in(facts.record);
    assert_eq!(facts.automatic(NOW), Some((NOW, BackupReason::Archived)));
}
