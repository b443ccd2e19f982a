//! Compares retention with the two separate rules that release 0.4.0 has for the store and for keepers.
//!
//! Their copies here also keep the last hour, loose volumes and later files, and count no damaged snapshot as complete.

use std::{cmp::Reverse, collections::BTreeSet};

use knot_core::{clock::Timestamp, id::ServerId, model::SnapshotRef};
use knot_records::{
    BackupReason::{Archived, Changed, Requested, Scheduled, Stopped},
    Snapshot,
};
use proptest::{collection::vec, prelude::*};

use super::{A, B, Situation, busy, in_store, lacking, on};
use crate::{
    keepers::{Place, keeper_of},
    volumes::{
        gaps::{self, has_all_trees},
        retention::{
            Reason, add,
            pins::references,
            policy::{DAY, MONTH, Period, WEEK},
        },
    },
};

type Set = BTreeSet<SnapshotRef>;

const HOUR: i64 = 3_600_000;

fn only<'a>(all: &[&'a Snapshot], counts: impl Fn(&Snapshot) -> bool) -> Vec<&'a Snapshot> {
    all.iter().copied().filter(|one| counts(one)).collect()
}

fn firsts(all: &[&Snapshot], periods: &[(i64, usize)]) -> Set {
    let mut kept = Set::new();
    for &(length, count) in periods {
        let periods = all.chunk_by(|a, b| a.time.0 / length == b.time.0 / length);
        kept.extend(references(periods.map(|period| period[period.len() - 1]).take(count)));
    }
    kept
}

fn last_hour(states: &[&Snapshot], situation: &Situation, now: Timestamp) -> Set {
    let (states, has_passed) = (only(states, has_all_trees), situation.clock(now));
    let pairs = states.iter().skip(1).zip(&states);
    let recent = Vec::from_iter(pairs.take_while(|(_, next)| !has_passed(next.time, DAY / 24)));
    let mut kept = Vec::<&Snapshot>::new();
    for (one, next) in recent.into_iter().rev() {
        if kept.last().is_none_or(|last| last.time.0.abs_diff(next.time.0) > 60_000) {
            kept.push(one);
        }
    }
    references(kept.into_iter().rev().take(125))
}

fn needed(all: &[Snapshot], stays: impl Fn(&SnapshotRef) -> bool) -> Set {
    let incomplete = all.iter().filter(|one| !one.is_complete() && stays(&one.reference));
    references(incomplete.flat_map(|one| gaps::sources(one, all)))
}

fn pinned(situation: &Situation, reasons: &[Reason]) -> Set {
    reasons.iter().filter_map(|reason| situation.pins.get(reason)).flatten().cloned().collect()
}

fn kept_in_store(own: &[Snapshot], situation: &Situation, now: Timestamp) -> Set {
    let (archived, states): (Vec<_>, Vec<_>) =
        own.iter().rev().partition(|one| one.reason == Archived);
    let protected = only(&states, |one| one.protected);
    let mut largest = protected.clone();
    largest.sort_by_key(|one| Reverse(one.bytes()));
    let special =
        [archived, protected, largest].into_iter().flat_map(|all| all.into_iter().take(10));
    let mut kept = &references(special) | &last_hour(&states, situation, now);
    let count = |name: &str, default| situation.keep.get(name).map_or(default, |n| *n as usize);
    for all in [states.clone(), only(&states, has_all_trees), only(&states, Snapshot::is_intact)] {
        for (mut list, period, count) in [
            (only(&all, |one| one.reason != Changed), Period::Moment, count("last", 3).max(1)),
            (all.clone(), Period::Day, count("days", 7)),
            (all.clone(), Period::Week, count("weeks", 4)),
            (all.clone(), Period::Month, count("months", 3)),
        ] {
            list.dedup_by_key(|one| period.of(one));
            kept.extend(references(list.into_iter().take(count)));
        }
        let changes = only(&all, |one| one.reason == Changed);
        kept.extend(firsts(&changes, &[(1, 6), (HOUR / 6, 6), (HOUR, 12)]));
    }
    kept.extend(situation.latest.clone());
    &kept | &pinned(situation, &[Reason::NewerWork])
}

/// Marks the snapshots in the store, and returns those to remove.
fn mark_in_store(written: &mut [Snapshot], situation: &Situation, now: Timestamp) -> Set {
    let (own, all) = (Place::Store.filter(written), situation.all(written));
    let named = pinned(situation, &[Reason::Source, Reason::Drilled, Reason::Awaited]);
    let day = |one: &Snapshot| Period::Day.of(one);
    let oldest = own.iter().find(|one| !named.contains(&one.reference)).map(day);
    let mut kept = match situation.has_ended {
        true => references(own.iter().filter(|one| Some(day(one)) != oldest)),
        false => kept_in_store(&own, situation, now),
    };
    kept.extend(pinned(situation, &[Reason::LooseVolume]));
    let judged = references(&own);
    let remains = |one: &SnapshotRef| kept.contains(one) || !judged.contains(one);
    let needed = needed(&all, |one| named.contains(one) || (remains(one) && !situation.has_ended));
    let kept = &(&kept | &needed) | &named;
    let mut own = Vec::from_iter(written.iter_mut().filter(|one| judged.contains(&one.reference)));
    for one in &mut own {
        one.marked = (!kept.contains(&one.reference)).then(|| one.marked.unwrap_or(now).min(now));
    }
    let (mut due, mut waiting) = (Set::new(), 0);
    for day in own.chunk_by(|a, b| day(a) == day(b)) {
        for (one, since) in day.iter().filter_map(|one| Some((one, one.marked?))) {
            let is_replaced = one.reason == Changed && day.last() != Some(one);
            if is_replaced || waiting >= 48 || since.plus(DAY) <= now {
                due.insert(one.reference.clone());
            } else {
                waiting += 1;
            }
        }
    }
    due
}

fn thinned(states: &[&Snapshot]) -> Set {
    let requested = only(states, |one| one.reason == Requested).into_iter().take(3);
    let rest = only(states, |one| ![Requested, Changed].contains(&one.reason)).into_iter().take(3);
    let kept = requested.chain(rest).chain(states.iter().copied().find(|one| one.is_intact()));
    &references(kept) | &firsts(states, &[(1, 6), (HOUR / 6, 3), (HOUR, 3), (24 * HOUR, 2)])
}

/// Returns what stays on a keeper without a limit, for a month, and for a week.
fn kept_on(
    keeper: ServerId,
    written: &[Snapshot],
    situation: &Situation,
    now: Timestamp,
) -> [Set; 3] {
    let (all, Situation { latest, source, .. }) = (situation.all(written), situation);
    let has_history = !situation.without_history.contains(&keeper);
    let (archived, states): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.reason == Archived);
    let archived = only(&archived, |one| {
        let mut later = all.iter().take_while(|other| other.reference != one.reference);
        latest.as_ref() == Some(&one.reference)
            || !later.any(|other| {
                (other.reason, other.time, other.generation, &other.roots)
                    == (one.reason, one.time, one.generation, &one.roots)
                    && has_all_trees(other)
            })
    });
    let month = references(archived.into_iter().take(if has_history { 3 } else { 1 }));
    let with_trees = only(&states, has_all_trees).first().copied();
    let mut lasting = references(states.first().copied().into_iter().chain(with_trees));
    lasting.extend(latest.clone());
    let mut week = pinned(situation, &[Reason::Baseline]);
    week.extend(references(written.last().filter(|last| {
        let mut newer = states.iter().take_while(|one| one.reference != last.reference);
        newer.find(|one| has_all_trees(one)).is_some_and(|one| one.files_of != last.files_of)
            && source.as_ref() != Some(&last.reference)
    })));
    if has_history {
        let is_repetition = |at: usize| {
            let older = states.get(at + 1).map(|older| &older.reference.repository);
            older.is_some_and(|place| {
                states[at].added == 0 || *place != states[at].reference.repository
            })
        };
        let work =
            Vec::from_iter((0..states.len()).filter(|at| !is_repetition(*at)).map(|at| states[at]));
        lasting.extend(
            [thinned(&states), thinned(&work), last_hour(&states, situation, now)]
                .into_iter()
                .flatten(),
        );
        week.extend(references(only(&states, |one| one.protected).into_iter().take(3)));
        for one in all.iter().filter(|one| [source, latest].contains(&&Some(one.reference.clone())))
        {
            let other = gaps::last_steady(one, &all).or(gaps::later_files(&one.reference, &all));
            week.extend(references(other.into_iter().flat_map(|other| [one, other])));
        }
    }
    let states = references(states);
    [&lasting & &states, month, &week & &states]
}

/// Marks the snapshots on keepers, and returns those to remove.
fn mark_on_keepers(written: &mut [Snapshot], situation: &Situation, now: Timestamp) -> Set {
    let (all, kept) =
        (situation.all(written), [A, B].map(|id| kept_on(id, written, situation, now)));
    let loose = pinned(situation, &[Reason::LooseVolume]);
    let (mut due, mut banned) = (Set::new(), Set::new());
    for one in written {
        let Some(keeper) = keeper_of(&one.reference) else { continue };
        let is_forbidden = situation.forbidden.contains(&keeper);
        let tier =
            kept[usize::from(keeper == B)].iter().position(|all| all.contains(&one.reference));
        if loose.contains(&one.reference) && !is_forbidden {
            one.marked = None;
        } else if situation.has_ended || is_forbidden {
            banned.insert(one.reference.clone());
        } else if tier == Some(0) {
            one.marked = None;
        } else if tier.is_none_or(|tier| {
            let since = *one.marked.insert(one.marked.unwrap_or(now).min(now));
            since.plus([MONTH, WEEK][tier - 1]) <= now
        }) {
            due.insert(one.reference.clone());
        }
    }
    let due = &(&due - &needed(&all, |one| !due.contains(one))) | &banned;
    let pinned = pinned(situation, &[Reason::Awaited, Reason::NewerWork]);
    &(&due - &pinned) - &needed(&all, |one| pinned.contains(one))
}

/// The random numbers of one step.
type Dice = [u8; 24];

fn snapshot(id: usize, place: u8, time: Timestamp, dice: &[u8]) -> Snapshot {
    let mut new = [in_store(0), on(A, 0), on(B, 0)][usize::from(place % 3)].clone();
    (new.reference.id, new.time) = (id.to_string(), time);
    let reasons = [Changed, Changed, Changed, Requested, Stopped, Scheduled, Archived];
    new.reason = reasons[usize::from(dice[0]) % reasons.len()];
    (new.added, new.damaged) = (u64::from(dice[1] % 4), dice[2] < 16);
    new.roots.insert("home".to_owned(), if dice[3] < 32 { 1 } else { 9 });
    match dice[4] % 10 {
        0 => lacking("home", new),
        1 => lacking("home/file", new),
        2 => busy(new),
        _ => new,
    }
}

fn situation(written: &[Snapshot], newer: Vec<Snapshot>, dice: &[u8]) -> Situation {
    let any =
        |die: u8| written.iter().rev().nth(usize::from(die % 32)).map(|one| one.reference.clone());
    let mut situation = Situation {
        newer,
        hidden: any(dice[0])
            .filter(|one| dice[0] < 32 && keeper_of(one).is_some())
            .into_iter()
            .collect(),
        source: any(dice[1]),
        keep: [("last", dice[2] % 8), ("days", dice[2] / 8 % 8)]
            .map(|(name, n)| (name.to_owned(), n.into()))
            .into(),
        has_last_hour: true,
        has_ended: dice[3] < 4,
        without_history: (dice[4] < 16).then_some(A).into_iter().collect(),
        forbidden: (dice[5] < 8).then_some(B).into_iter().collect(),
        ..Situation::default()
    };
    let all = situation.all(written);
    let listed = |die| any(die).filter(|one| !situation.hidden.contains(one));
    situation.latest = listed(dice[6])
        .filter(|_| dice[6] < 64)
        .or(gaps::best(&all).map(|one| one.reference.clone()));
    situation.pins = [
        (Reason::Awaited, any(dice[7]).filter(|_| dice[7] < 128)),
        (Reason::Source, any(dice[7])),
        (Reason::Drilled, any(dice[8])),
        (Reason::NewerWork, listed(dice[9]).filter(|_| !situation.has_ended)),
        (Reason::LooseVolume, listed(dice[10])),
        (Reason::Baseline, listed(dice[11])),
    ]
    .map(|(reason, one)| (reason, Set::from_iter(one)))
    .into();
    situation
}

/// Lets the old rules thin a history. After each step, it compares their decision with that of an upgraded server.
fn compare(steps: &[Dice]) {
    let (mut written, mut now, mut place, mut term) = (Vec::new(), Timestamp(1 << 40), 0, 0);
    for (id, dice) in steps.iter().enumerate() {
        let seconds = [0, 20, 50, 200, 900, 5_000, 40_000, 300_000, 2_000_000, -90_000];
        now.0 += 1_000 * seconds[usize::from(dice[0]) % seconds.len()];
        if id == 0 || dice[1] < 24 {
            place = dice[1];
        }
        term += u64::from(dice[2] < 16);
        let mut new = snapshot(id, place, now, &dice[3..8]);
        new.files_of.term = term;
        add(&mut written, new);
        let mut foreign = snapshot(id + steps.len(), dice[8], now, &dice[4..9]);
        foreign.files_of.term = term + 1;
        let newer = Vec::from_iter((dice[9] < 48).then_some(foreign));
        let situation = situation(&written, newer, &dice[12..]);

        let verdicts = [Place::Store, Place::Keeper(A), Place::Keeper(B)]
            .map(|place| situation.judge(&written, place, now));
        let due = &mark_in_store(&mut written, &situation, now)
            | &mark_on_keepers(&mut written, &situation, now);
        for verdict in &verdicts {
            assert!(verdict.due.iter().all(|one| due.contains(one)), "step {id}: {verdict:?}");
        }
        // A keeper holds more only of pinned archives, and of what fills gaps.
        for (one, reasons) in verdicts[1..].iter().flat_map(|verdict| &verdict.reasons) {
            let is_archive = written.iter().any(|it| it.reference == *one && it.reason == Archived);
            let is_same = !due.contains(one) || reasons.iter().all(|it| *it == Reason::FillsGap);
            assert!(is_same || is_archive, "step {id}: {one:?} stays for {reasons:?}");
        }
        written.retain(|one| !due.contains(&one.reference));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn an_upgrade_removes_nothing_that_the_old_rules_keep(steps in vec(any::<Dice>(), 1..80)) {
        compare(&steps);
    }
}
