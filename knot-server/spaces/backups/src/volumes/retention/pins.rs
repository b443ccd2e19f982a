//! Finds the pins that follow from lists of snapshots. `all` are those of a space, newest first.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::model::SnapshotRef;
use knot_records::{BackupReason, Snapshot};

use super::{policy::Period, reason::Reason};
use crate::volumes::gaps;

/// The snapshots that something relies on.
pub(super) type Pins = BTreeMap<Reason, BTreeSet<SnapshotRef>>;

pub(super) fn references<'a>(all: impl IntoIterator<Item = &'a Snapshot>) -> BTreeSet<SnapshotRef> {
    all.into_iter().map(|one| one.reference.clone()).collect()
}

/// Returns the pins that let users go back on a recovery. The space has got its files from `source`, would get them
/// from `latest`, and the writer has `written` these snapshots in this order.
pub(super) fn around_recovery(
    all: &[Snapshot],
    written: &[Snapshot],
    source: Option<&SnapshotRef>,
    latest: Option<&SnapshotRef>,
) -> Pins {
    let states = || all.iter().filter(|one| one.reason != BackupReason::Archived);
    let left = written.last().filter(|last| {
        let position = states().position(|one| one.reference == last.reference);
        let newer = states().take(position.unwrap_or(0)).find(|one| gaps::has_all_trees(one));
        newer.is_some_and(|one| one.files_of != last.files_of) && source != Some(&last.reference)
    });
    // The restored snapshot counts too, because it leads to the other one.
    let restored = all.iter().filter(|one| [source, latest].contains(&Some(&one.reference)));
    let ways = restored.filter_map(|one| {
        Some([one, gaps::last_steady(one, all).or_else(|| gaps::later_files(&one.reference, all))?])
    });
    [(Reason::LeftBehind, references(left)), (Reason::WayBack, references(ways.flatten()))].into()
}

/// Returns the pins on those `own` snapshots of a removed server whose files the `latest` one may lack.
pub(super) fn irreplaceable(all: &[Snapshot], own: &[Snapshot], latest: Option<&Snapshot>) -> Pins {
    let own = references(own);
    let own = Vec::from_iter(all.iter().filter(|one| own.contains(&one.reference)).cloned());
    let archived = own.iter().filter(|one| one.reason == BackupReason::Archived);
    let last =
        gaps::best(&own).filter(|last| latest.is_none_or(|now| now.bytes() <= last.bytes() / 2));
    [(Reason::Archived, references(archived)), (Reason::BeforeLoss, references(last))].into()
}

/// Returns the snapshots that the store holds of a space that can no longer be undeleted. A clock decided that, so only
/// the oldest day goes at a time, unless a restore or a drill has used it. `own` is in the order of writing.
pub(super) fn after_deletion(own: &[Snapshot], pins: &Pins) -> BTreeSet<SnapshotRef> {
    let used = [Reason::Source, Reason::Drilled].map(|reason| pins.get(&reason));
    let oldest =
        own.iter().find(|one| used.iter().flatten().all(|all| !all.contains(&one.reference)));
    let day = |one: &Snapshot| Period::Day.of(one);
    references(own.iter().filter(|one| Some(day(one)) != oldest.map(day)))
}
