//! Gives snapshots their reasons, marks them, and selects those to remove. These are pure functions.
//!
//! `has_passed` judges ages, like [`has_passed`](knot_core::replica::Replica::has_passed).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_core::{clock::Timestamp, model::SnapshotRef};
use knot_records::Snapshot;

use super::{
    pins::Pins,
    policy::{Period, Policy, is_change},
    reason::Reason,
};
use crate::volumes::gaps;

/// Maximum number of snapshots in their grace. If backups are so frequent, further ones go at once.
pub(super) const MAX_WAITING: usize = 48;

/// The reasons of snapshots, sorted.
pub(super) type Reasons = BTreeMap<SnapshotRef, Vec<Reason>>;

/// The lists on which a verdict rests.
#[derive(Clone, Copy)]
pub(super) struct Lists<'a> {
    /// The snapshots to judge: one writer's in one place, in the order of writing.
    pub(super) own: &'a [Snapshot],
    /// The snapshots that rules count, newest first.
    pub(super) counted: &'a [Snapshot],
    /// The catalogue of the space, newest first. It lacks the history that keepers have of former owners.
    pub(super) all: &'a [Snapshot],
}

/// The decision about one writer's snapshots in one place.
#[derive(Debug)]
pub struct Verdict {
    /// The reasons of each snapshot, the most telling first.
    pub reasons: BTreeMap<SnapshotRef, Vec<Reason>>,
    /// The snapshots with their new marks, which the writer must record.
    pub marked: Vec<Snapshot>,
    /// The snapshots to remove now.
    pub due: Vec<SnapshotRef>,
    /// Whether the place is giving the space up.
    pub is_final: bool,
}

/// Returns the reasons of each `own` snapshot.
pub(super) fn reasons(
    Lists { own, counted, all }: Lists<'_>,
    policy: &Policy,
    pins: &Pins,
    has_passed: impl Fn(Timestamp, Duration) -> bool,
) -> Reasons {
    let mut found = BTreeMap::<&SnapshotRef, BTreeSet<Reason>>::new();
    for (one, reason) in policy.select(counted, &has_passed) {
        found.entry(&one.reference).or_default().insert(reason);
    }
    for (reason, pinned) in pins.iter().filter(|(reason, _)| !policy.ignored.contains(reason)) {
        for one in pinned {
            found.entry(one).or_default().insert(*reason);
        }
    }
    for one in own {
        found.entry(&one.reference).or_default().retain(|reason| {
            let limit = one.marked.zip(policy.limit(*reason));
            limit.is_none_or(|(since, limit)| !has_passed(since, limit))
        });
    }
    // Snapshots that others judge may stay. But a place that gives the space up fills only the gaps of what is in use.
    let stays = |one: &Snapshot| {
        let mut reasons = found.get(&one.reference).into_iter().flatten();
        match policy.rules.is_empty() {
            true => reasons.any(|reason| *reason != Reason::DeletedSpace),
            false => reasons.next().is_some() || own.iter().all(|it| it.reference != one.reference),
        }
    };
    let incomplete = Vec::from_iter(all.iter().filter(|one| !one.is_complete() && stays(one)));
    for source in incomplete.into_iter().flat_map(|one| gaps::sources(one, all)) {
        found.entry(&source.reference).or_default().insert(Reason::FillsGap);
    }
    let mut of = |one: &SnapshotRef| Vec::from_iter(found.remove(one).unwrap_or_default());
    own.iter().map(|one| (one.reference.clone(), of(&one.reference))).collect()
}

/// Marks the snapshots whose time is limited, and selects those without a reason, once their grace is over. A backup of
/// changes gets no grace if a later snapshot has the same day.
pub(super) fn mark(
    mut marked: Vec<Snapshot>,
    reasons: Reasons,
    policy: &Policy,
    now: Timestamp,
    has_passed: impl Fn(Timestamp, Duration) -> bool,
) -> Verdict {
    let of = |one: &Snapshot| reasons.get(&one.reference).map_or(&[][..], Vec::as_slice);
    for one in &mut marked {
        let is_limited = match of(one) {
            [] => policy.grace.is_some() || one.marked.is_some(),
            all => all.iter().all(|reason| policy.limit(*reason).is_some()),
        };
        one.marked = is_limited.then(|| one.marked.unwrap_or(now).min(now));
    }
    let (mut due, mut waiting) = (Vec::new(), 0);
    for day in marked.chunk_by(|a, b| Period::Day.of(a) == Period::Day.of(b)) {
        for one in day.iter().filter(|one| of(one).is_empty()) {
            let is_replaced = is_change(one) && day.last() != Some(one);
            let grace = one.marked.zip(policy.grace).filter(|_| !is_replaced);
            match grace.is_some_and(|(since, grace)| !has_passed(since, grace)) {
                true if waiting < MAX_WAITING => waiting += 1,
                _ => due.push(one.reference.clone()),
            }
        }
    }
    Verdict { reasons, marked, due, is_final: policy.rules.is_empty() }
}
