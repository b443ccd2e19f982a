//! Tests of the history in the store, and of the last hour, which keepers have too.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    clock::Timestamp,
    model::{Placement, SnapshotRef},
};
use knot_records::{BackupReason, Snapshot, SnapshotGaps};

use super::{Situation, ids, lacking};
use crate::{
    keepers::Place,
    volumes::{
        gaps,
        retention::{Reason, add, pins::references, policy::Policy, verdict::MAX_WAITING},
    },
};

fn on(day: i64, bytes: u64) -> Snapshot {
    Snapshot {
        reference: SnapshotRef { id: day.to_string(), ..SnapshotRef::default() },
        time: Timestamp(day * 86_400_000),
        roots: [("home".to_owned(), bytes)].into(),
        ..Snapshot::default()
    }
}

/// Applies the default rules after each snapshot, and returns the ids that remain.
fn remaining(written: impl Iterator<Item = Snapshot>) -> Vec<i64> {
    let (mut snapshots, situation) = (Vec::new(), Situation::default());
    for new in written {
        let now = new.time;
        add(&mut snapshots, new);
        situation.apply(&mut snapshots, &[Place::Store], now);
    }
    ids(&snapshots)
}

#[test]
fn days_weeks_and_months_remain_and_a_marked_snapshot_waits_a_day() {
    let (months, sundays, marked) = ([58, 89], [80, 87], [93]);
    let mut expected = [&months[..], &sundays, &marked, &Vec::from_iter(94..=100)].concat();
    expected.sort_unstable();
    assert_eq!(remaining((0..=100).map(|day| on(day, 9))), expected);
}

#[test]
fn backups_of_changes_are_thinned_and_displace_no_others() {
    let each_minute = (0..=2_400).map(|minute| {
        let reason = if minute == 7 { BackupReason::Requested } else { BackupReason::Changed };
        Snapshot { reason, time: Timestamp(minute * 60_000), ..on(minute, 9) }
    });
    let (hours, tens) = ((1_740..=2_340).step_by(60), (2_350..=2_390).step_by(10));
    let expected = [7, 1_439].into_iter().chain(hours).chain(tens).chain(2_395..=2_400);
    assert_eq!(remaining(each_minute), Vec::from_iter(expected));
}

#[test]
fn empty_backups() {
    let halved = |day| on(day, if day == 6 { 50 } else { 100 });
    let emptied = |day| on(day, if day > 5 { 0 } else { 100 });
    let recovered = |day| {
        let files_of = Placement { term: u64::from(day > 5), ..Placement::default() };
        Snapshot { files_of, ..on(day, 100) }
    };
    for history in [halved, emptied, recovered] {
        let remaining = remaining((0..500).map(history));
        assert!(remaining[0] == 5 && remaining[1] > 400, "{remaining:?}");
    }
}

#[test]
fn incomplete_snapshots_do_not_displace_complete_ones() {
    let failing = (3..500).map(|day| Snapshot { problems: vec![String::new()], ..on(day, 9) });
    assert_eq!(remaining((0..3).map(|day| on(day, 9)).chain(failing))[..3], [0, 1, 2]);
}

#[test]
fn without_complete_snapshots_the_last_one_with_a_file_remains() {
    let failing = |day| {
        let mut gaps = SnapshotGaps::default();
        if day > 5 {
            gaps::note(&mut gaps, "home", b"unreadable");
        }
        let bytes = if day > 8 { 10 } else { 100 };
        Snapshot { problems: vec![String::new()], gaps: Some(gaps.into()), ..on(day, bytes) }
    };
    let remaining = remaining((0..200).map(failing));
    assert!(remaining[..2] == [5, 8] && remaining[2] > 100, "{remaining:?}");
}

#[test]
fn a_leap_of_the_clock_costs_one_day() {
    let days = (4..=10).chain([3_650, 11]).map(|day| on(day, 9));
    assert_eq!(remaining(days.chain([on(12, 9)])), [6, 7, 8, 9, 10, 3_650, 11, 12]);
}

#[test]
fn an_ended_space_loses_one_day_at_a_time_but_not_the_source_of_another_one() {
    let ended = Situation { has_ended: true, ..Situation::default() };
    let ended = ended.pinning(Reason::Source, on(1, 9));
    let mut own = vec![on(1, 9), on(2, 9), lacking("home/file", on(3, 9))];
    let left =
        [100, 101, 102, 103].map(|day| ended.apply(&mut own, &[Place::Store], on(day, 9).time));
    assert_eq!(left, [&[1, 2, 3][..], &[1, 3], &[1, 3], &[1]]);
}

#[test]
fn a_user_cannot_grow_the_record_without_limit() {
    let flood = (0..500).map(|n| Snapshot { time: Timestamp(n), ..on(n, n.unsigned_abs() % 2) });
    assert!(remaining(flood).len() <= MAX_WAITING + 2 * 10 + 3);
}

#[test]
fn the_most_telling_reason_comes_first_and_a_snapshot_in_its_grace_has_none() {
    let own = Vec::from_iter((80..=100).map(|day| on(day, 9)));
    let situation = Situation { latest: Some(on(100, 9).reference), ..Situation::default() };
    let verdict = situation.judge(&own, Place::Store, on(100, 9).time);
    let words =
        |day| Vec::from_iter(verdict.reasons[&on(day, 9).reference].iter().map(Reason::to_string));
    assert_eq!(words(100), ["latest", "monthly", "weekly", "daily", "recent"]);
    assert_eq!(words(94), ["weekly", "daily"]);
    assert!(words(93).is_empty() && verdict.due.is_empty());
}

fn of_last_hour(all: &[Snapshot], now: Timestamp) -> BTreeSet<SnapshotRef> {
    let mut policy = Policy::store(&BTreeMap::new());
    policy.rules.retain(|rule| rule.0 == Reason::LastHour);
    let selected = policy.select(all, &|since, age| since.plus(age) <= now);
    references(selected.into_iter().map(|(one, _)| one))
}

/// Writes a snapshot at each of these seconds, and applies only the rule of the last hour. Returns the seconds that remain.
fn last_hour(seconds: impl Iterator<Item = i64>, end: i64) -> Vec<i64> {
    let mut all = Vec::<Snapshot>::new();
    let apply = |all: &mut Vec<Snapshot>, now: i64| {
        let mut kept = of_last_hour(all, Timestamp(now * 1_000));
        kept.extend(all.first().map(|newest| newest.reference.clone()));
        all.retain(|one| kept.contains(&one.reference));
    };
    for second in seconds {
        let reference = SnapshotRef { id: second.to_string(), ..SnapshotRef::default() };
        all.insert(
            0,
            Snapshot { reference, time: Timestamp(second * 1_000), ..Snapshot::default() },
        );
        apply(&mut all, second);
    }
    apply(&mut all, end);
    all.iter().rev().map(|one| one.time.0 / 1_000).collect()
}

#[test]
fn every_minute_of_the_last_hour_has_a_snapshot() {
    for step in [1, 10, 23, 31, 60] {
        let left = last_hour((0..=9_000).step_by(step), 9_000);
        for deletion in 5_401..=9_000 {
            let life = deletion - 60..=deletion;
            assert!(left.iter().any(|time| life.contains(time)), "{step}: {deletion}");
        }
        assert!(left.len() <= if step <= 10 { 62 } else { 125 }, "{step}: {left:?}");
    }
}

#[test]
fn the_hour_begins_with_the_next_snapshot() {
    assert_eq!(last_hour([0, 50_000].into_iter(), 53_599), [0, 50_000]);
    assert_eq!(last_hour([0, 50_000].into_iter(), 53_600), [50_000]);
}

#[test]
fn a_clock_that_leaps_back_and_forth_does_not_lift_the_limit() {
    let all = Vec::from_iter((0..500).map(|n| Snapshot {
        reference: SnapshotRef { id: n.to_string(), ..SnapshotRef::default() },
        time: Timestamp(n % 3 * 100_000),
        ..Snapshot::default()
    }));
    assert_eq!(of_last_hour(&all, Timestamp(0)).len(), 125);
}
