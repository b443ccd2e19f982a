//! Tests of the pure rules, and the snapshots and situations that they share.

mod keeper;
mod store;
mod upgrade;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_core::{
    clock::Timestamp,
    id::ServerId,
    model::{RestoreNumber, SnapshotRef},
};
use knot_records::{BackupReason, Snapshot, SnapshotGaps};
use uuid::Uuid;

use super::{
    Reason, Verdict,
    pins::{self, Pins},
    policy::{DAY, Policy},
    verdict::{self, Lists},
};
use crate::keepers::{Place, repository_name};

const A: ServerId = ServerId(Uuid::from_u128(1));
const B: ServerId = ServerId(Uuid::from_u128(2));
const HOME: ServerId = ServerId(Uuid::from_u128(3));

/// Returns a complete backup of changes, whose id is its minute.
fn on(keeper: ServerId, minute: i64) -> Snapshot {
    let repository = repository_name(HOME, RestoreNumber::default(), keeper, "key");
    Snapshot {
        reference: SnapshotRef { repository, id: minute.to_string() },
        time: Timestamp(minute * 60_000),
        reason: BackupReason::Changed,
        roots: [("home".to_owned(), 9)].into(),
        added: 1,
        ..Snapshot::default()
    }
}

fn in_store(minute: i64) -> Snapshot {
    let mut snapshot = on(A, minute);
    snapshot.reference.repository = format!("{HOME}-0-key");
    snapshot
}

fn lacking(path: &'static str, snapshot: Snapshot) -> Snapshot {
    let mut gaps = SnapshotGaps::default();
    gaps.missing.insert(path.into());
    Snapshot { problems: vec![String::new()], gaps: Some(gaps.into()), ..snapshot }
}

fn busy(snapshot: Snapshot) -> Snapshot {
    let mut gaps = SnapshotGaps::default();
    gaps.changing_files = true;
    Snapshot { problems: vec![String::new()], gaps: Some(gaps.into()), ..snapshot }
}

fn ids(snapshots: &[Snapshot]) -> Vec<i64> {
    snapshots.iter().map(|one| one.reference.id.parse().unwrap()).collect()
}

/// The facts that a writer knows in addition to its own snapshots.
#[derive(Clone, Debug, Default)]
struct Situation {
    /// The newer snapshots of other servers, newest first.
    newer: Vec<Snapshot>,
    /// The own snapshots that the catalogue leaves out.
    hidden: BTreeSet<SnapshotRef>,
    latest: Option<SnapshotRef>,
    source: Option<SnapshotRef>,
    pins: Pins,
    keep: BTreeMap<String, u64>,
    /// Without this, the last hour is always over.
    has_last_hour: bool,
    has_ended: bool,
    without_history: BTreeSet<ServerId>,
    forbidden: BTreeSet<ServerId>,
}

impl Situation {
    fn pinning(mut self, reason: Reason, snapshot: Snapshot) -> Self {
        self.pins.entry(reason).or_default().insert(snapshot.reference);
        self
    }

    fn all(&self, written: &[Snapshot]) -> Vec<Snapshot> {
        let listed = written.iter().rev().filter(|one| !self.hidden.contains(&one.reference));
        self.newer.iter().chain(listed).cloned().collect()
    }

    fn clock(&self, now: Timestamp) -> impl Fn(Timestamp, Duration) -> bool + Copy {
        move |since, age| (age == DAY / 24 && !self.has_last_hour) || since.plus(age) <= now
    }

    fn judge(&self, written: &[Snapshot], place: Place, now: Timestamp) -> Verdict {
        let (own, all, mut pins) = (place.filter(written), self.all(written), self.pins.clone());
        pins.insert(Reason::Latest, self.latest.iter().cloned().collect());
        let mut counted = all.clone();
        if place == Place::Store {
            counted = own.iter().rev().cloned().collect();
            pins.remove(&Reason::Baseline);
            if self.has_ended {
                pins.insert(Reason::DeletedSpace, pins::after_deletion(&own, &pins));
            }
        } else {
            pins.retain(|reason, _| ![Reason::Source, Reason::Drilled].contains(reason));
            let (source, latest) = (self.source.as_ref(), self.latest.as_ref());
            pins.extend(pins::around_recovery(&all, written, source, latest));
        }
        let policy = match place {
            Place::Store if self.has_ended => Policy { grace: Some(DAY), ..Policy::ended() },
            Place::Store => Policy::store(&self.keep),
            Place::Keeper(id) if self.forbidden.contains(&id) => Policy::forbidden(),
            Place::Keeper(_) if self.has_ended => Policy::ended(),
            Place::Keeper(id) if self.without_history.contains(&id) => Policy::without_history(),
            Place::Keeper(_) => Policy::keeper(),
        };
        let lists = Lists { own: &own, counted: &counted, all: &all };
        let reasons = verdict::reasons(lists, &policy, &pins, self.clock(now));
        verdict::mark(own, reasons, &policy, now, self.clock(now))
    }

    /// Marks and removes the snapshots in these places, and returns the ids of all that remain.
    fn apply(&self, written: &mut Vec<Snapshot>, places: &[Place], now: Timestamp) -> Vec<i64> {
        for place in places {
            let Verdict { marked, due, .. } = self.judge(written, *place, now);
            let own = written.iter_mut().filter(|one| Place::of(&one.reference) == *place);
            own.zip(marked).for_each(|(one, new)| *one = new);
            written.retain(|one| !due.contains(&one.reference));
        }
        ids(written)
    }
}
