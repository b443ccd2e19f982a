//! Tests of the history on keepers.

use knot_core::clock::Timestamp;
use knot_records::{BackupReason, Snapshot};
use proptest::{collection::vec, prelude::*};

use super::{A, B, Situation, busy, in_store, lacking, on};
use crate::{
    keepers::Place,
    volumes::retention::{
        Reason, add, pins,
        policy::{MONTH, WEEK},
    },
};

fn trim(own: &mut Vec<Snapshot>, situation: &Situation, now: Timestamp) -> Vec<i64> {
    situation.apply(own, &[Place::Keeper(A), Place::Keeper(B)], now)
}

fn remaining(mut own: Vec<Snapshot>, situation: &Situation) -> Vec<i64> {
    trim(&mut own, situation, Timestamp(0))
}

#[test]
fn a_keeper_has_about_a_day_of_history() {
    let (mut own, situation) = (Vec::new(), Situation::default());
    for minute in 0..=3_100 {
        own.push(on(A, minute));
        trim(&mut own, &situation, Timestamp(0));
    }
    let older = [1_440, 2_880, 2_940, 3_000, 3_060, 3_080, 3_090];
    assert_eq!(remaining(own, &situation), Vec::from_iter(older.into_iter().chain(3_095..=3_100)));
}

#[test]
fn the_last_hour_stays_unless_the_keeper_needs_its_room() {
    let own = || Vec::from_iter((1..=9).map(|minute| on(A, minute)));
    let situation = Situation { has_last_hour: true, ..Situation::default() };
    assert_eq!(remaining(own(), &situation), Vec::from_iter(1..=9));
    assert_eq!(remaining(own(), &Situation { without_history: [A].into(), ..situation }), [9]);
}

#[test]
fn the_last_snapshot_of_a_loose_volume_outlasts_the_history_and_the_space() {
    let own = || Vec::from_iter((1..=9).map(|minute| on(A, minute)));
    let situation = Situation::default().pinning(Reason::LooseVolume, on(A, 2));
    assert_eq!(
        remaining(own(), &Situation { without_history: [A].into(), ..situation.clone() }),
        [2, 9]
    );
    assert_eq!(remaining(own(), &Situation { has_ended: true, ..situation }), [2]);
}

#[test]
fn another_place_displaces_nothing() {
    let full = || Vec::from_iter((1..=7).map(|minute| on(A, minute)));
    let unchanged = Snapshot { added: 0, ..on(A, 8) };
    for new in [on(B, 8), in_store(8), unchanged] {
        let own = [full(), vec![new]].concat();
        assert_eq!(remaining(own, &Situation::default()), Vec::from_iter(1..=8));
    }
    let mut continued = on(B, 8);
    continued.files_of.term = 2;
    let situation = Situation { newer: vec![continued], ..Situation::default() };
    assert_eq!(remaining(full(), &situation), Vec::from_iter(1..=7));
}

#[test]
fn history_expires_on_a_former_keeper_as_on_the_present_one() {
    let place = |minute| on(if minute < 60 { A } else { B }, minute);
    let (mut own, situation) = (Vec::new(), Situation::default());
    for minute in (0..=3_100).step_by(10) {
        own.push(place(minute));
        let left = trim(&mut own, &situation, Timestamp(0));
        assert_eq!(left.contains(&0), minute < 2_880, "{minute}");
    }
    assert!(own.iter().all(|one| Place::of(&one.reference) == Place::Keeper(B)));
}

#[test]
fn stops_displace_no_requested_backup() {
    let with = |reason, minute| Snapshot { reason, ..on(A, minute) };
    let mut own = vec![on(A, 0), with(BackupReason::Requested, 1)];
    own.extend((2..=8).map(|minute| with(BackupReason::Stopped, minute)));
    assert_eq!(remaining(own, &Situation::default()), [0, 1, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn the_last_files_stay_until_the_next_place_has_all_of_them() {
    let short = Situation { without_history: [A].into(), ..Situation::default() };
    let after = |new| remaining(vec![on(A, 1), on(A, 2), new], &short);
    assert_eq!(after(lacking("home", on(B, 3))), [2, 3]);
    assert_eq!(after(lacking("home/unreadable", on(B, 3))), [2, 3]);
    assert_eq!(after(on(B, 3)), [3]);
    assert_eq!(after(in_store(3)), [3]);
}

#[test]
fn history_goes_before_the_newest_snapshot() {
    let own = || vec![in_store(0), on(A, 1), on(A, 2)];
    let short = Situation { without_history: [A].into(), ..Situation::default() };
    assert_eq!(remaining(own(), &short), [0, 2]);
    assert_eq!(remaining(own(), &Situation { forbidden: [A].into(), ..short.clone() }), [0]);
    assert_eq!(remaining(own(), &Situation { has_ended: true, ..short }), [0]);
}

#[test]
fn what_the_space_has_continued_without_outlasts_the_history() {
    let mut new = on(B, 9);
    new.files_of.term = 2;
    let source = Some(on(A, 2).reference);
    let situation =
        Situation { newer: vec![new], source, without_history: [A].into(), ..Situation::default() };
    assert!(remaining(vec![on(A, 1), on(A, 2)], &situation).is_empty());
    let comparing = situation.clone().pinning(Reason::Baseline, on(A, 2));
    assert_eq!(remaining(vec![on(A, 1), on(A, 2)], &comparing), [2]);
    let mut own = vec![on(A, 1), on(A, 2), on(A, 3)];
    assert_eq!(trim(&mut own, &situation, Timestamp(0)), [3]);
    assert!(trim(&mut own, &situation, Timestamp(0).plus(WEEK)).is_empty());
}

#[test]
fn a_snapshot_that_the_catalogue_hides_goes() {
    let situation = Situation { hidden: [on(A, 1).reference].into(), ..Situation::default() };
    assert_eq!(remaining(vec![on(A, 1), on(A, 2)], &situation), [2]);
}

#[test]
fn the_last_steady_files_outlast_a_recovery_and_a_change_of_keeper() {
    let mut own = vec![on(A, 1), on(A, 2), busy(on(A, 3))];
    let week = || (1..=7).rev().map(|day| on(B, day * 1_440));
    let latest = week().next().map(|one| one.reference);
    let replaced = Situation { newer: week().map(busy).collect(), latest, ..Situation::default() };
    assert_eq!(remaining(own.clone(), &replaced), [2]);
    let recovered =
        Situation { newer: week().collect(), source: Some(on(A, 3).reference), ..replaced };
    assert_eq!(trim(&mut own, &recovered, Timestamp(0)), [2, 3]);
    assert!(trim(&mut own, &recovered, Timestamp(0).plus(WEEK)).is_empty());
}

#[test]
fn a_forbidden_keeper_holds_only_what_a_space_waits_for_and_what_fills_its_gaps() {
    let own = || vec![on(A, 1), on(A, 2), lacking("home/file", on(A, 3)), on(A, 4)];
    let forbidden = Situation { forbidden: [A].into(), ..Situation::default() };
    let left = |reason| remaining(own(), &forbidden.clone().pinning(reason, on(A, 3)));
    assert_eq!([Reason::Awaited, Reason::NewerWork].map(left), [[2, 3]; 2]);
    assert!(left(Reason::LooseVolume).is_empty());
}

#[test]
fn the_month_of_archives_begins_after_their_newer_work_is_settled() {
    let mut own = vec![Snapshot { reason: BackupReason::Archived, ..on(A, 1) }, on(A, 2)];
    let pending = Situation::default().pinning(Reason::NewerWork, on(A, 1));
    let (settled, later) = (Situation::default(), Timestamp(0).plus(MONTH));
    assert_eq!(trim(&mut own, &pending, Timestamp(0)), [1, 2]);
    assert_eq!(trim(&mut own, &settled, later), [1, 2]);
    assert_eq!(trim(&mut own, &settled, later.plus(WEEK)), [1, 2]);
    assert_eq!(trim(&mut own, &settled, later.plus(MONTH)), [2]);
}

#[test]
fn the_last_files_of_a_removed_server_stay_until_a_comparable_backup_exists() {
    let sized =
        |minute, bytes| Snapshot { roots: [("home".to_owned(), bytes)].into(), ..on(A, minute) };
    let archived = Snapshot { reason: BackupReason::Archived, ..sized(1, 1) };
    let own = [sized(3, 100), sized(2, 100), archived];
    let pinned = |latest: &Snapshot| {
        let pins = pins::irreplaceable(&own, &own, Some(latest));
        Vec::from_iter(pins.into_values().flatten().map(|one| one.id))
    };
    assert_eq!(pinned(&own[0]), ["1"]);
    assert_eq!(pinned(&sized(4, 90)), ["1"]);
    assert_eq!(pinned(&sized(4, 1)), ["1", "3"]);
}

proptest! {
    #[test]
    fn the_last_complete_files_always_stay_and_history_is_bounded(
        steps in vec((any::<[bool; 3]>(), 1..2_000_i64), 1..60),
    ) {
        let (mut own, mut minute, mut complete) = (Vec::new(), 0, None);
        for ([is_on_a, is_complete, is_short], pause) in steps {
            minute += pause;
            let new = on(if is_on_a { A } else { B }, minute);
            let now = new.time;
            complete = is_complete.then_some(minute).or(complete);
            add(&mut own, if is_complete { new } else { lacking("home", new) });
            let without_history = is_short.then_some(A).into_iter().collect();
            let left = trim(&mut own, &Situation { without_history, ..Situation::default() }, now);
            prop_assert!(left.contains(&minute) && complete.is_none_or(|one| left.contains(&one)));
            prop_assert!(left.len() <= 40);
        }
    }
}
