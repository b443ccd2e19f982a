//! Decides what an incomplete snapshot lacks, and which earlier ones have it.
//!
//! A file that changed while it was read is not missing. An earlier version of it next to the newer
//! files, such as an old database with a new log, would be a state that never existed.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use bytes::Bytes;
use knot_core::model::SnapshotRef;
use knot_records::{BackupReason, Snapshot, SnapshotGaps};

use super::audience::is_same_user;
pub use crate::migrations::gaps::of;

/// Maximum length of all missing paths of a snapshot, in bytes. They are part of a record.
const MAX_MISSING_LEN: usize = 2_048;
/// Maximum length of the path of a partial directory, in bytes.
const MAX_PARTIAL_LEN: usize = 256;

/// Returns whether every tree was read to its end. Single files may be missing.
pub fn has_all_trees(snapshot: &Snapshot) -> bool {
    let Extent { roots, gaps } = Extent::of(snapshot);
    let is_inner = |path: &Bytes| roots.iter().any(|root| path != root && is_within(path, root));
    !gaps.lost_trees && gaps.missing.iter().all(is_inner)
}

/// Returns whether anything at or below a path may be missing from a snapshot.
pub fn has_gap_in(snapshot: &Snapshot, path: &[u8]) -> bool {
    Extent::of(snapshot).has_gap_in(path)
}

/// Returns whether a restore would take any files from the snapshot itself.
pub fn is_useful(snapshot: &Snapshot) -> bool {
    let Extent { roots, gaps } = Extent::of(snapshot);
    snapshot.is_complete() || !roots.is_subset(&gaps.missing)
}

/// Returns whether a snapshot has files of different moments, and no command of its template has prepared them for that.
pub fn may_be_torn(snapshot: &Snapshot) -> bool {
    let gaps = of(snapshot);
    gaps.changing_files && !gaps.is_prepared
}

/// Returns the snapshot to restore among `all` of a space, which are newest first. That is the newest useful one of the
/// last files that cannot have a torn database. Only if there is none, it is the newest useful one.
pub(super) fn best(all: &[Snapshot]) -> Option<&Snapshot> {
    let Some(newest) = useful(all).next() else {
        return all.iter().find(|one| one.reason != BackupReason::Archived);
    };
    let has_same_files = |one: &&Snapshot| {
        (one.space, one.files_of) == (newest.space, newest.files_of) && share_owner(one, newest)
    };
    let is_whole = |one: &&Snapshot| !may_be_torn(one) && (!one.damaged || *one == newest);
    useful(all).take_while(has_same_files).find(is_whole).or(Some(newest))
}

fn useful(all: &[Snapshot]) -> impl Iterator<Item = &Snapshot> {
    all.iter().filter(|one| one.reason != BackupReason::Archived && is_useful(one))
}

/// Tells users about the newest of `all` snapshots, if this one is the better choice for a restore.
pub fn passed_over(snapshot: &Snapshot, all: &[Snapshot], space: &str) -> Option<String> {
    let newest = all.iter().find(|one| one.reason != BackupReason::Archived)?;
    let why = match is_useful(newest) {
        true => format!(
            "has files that changed while they were read; to get its later files, run \
             `knot backup restore {space} --backup {:.8} --new NAME`",
            newest.reference.id
        ),
        false => "is empty or was interrupted".to_owned(),
    };
    (best(all)?.reference == snapshot.reference && newest.reference != snapshot.reference)
        .then(|| format!("the newer backup {} {why}", name(newest)))
}

/// Returns the newest snapshot that a restore of this one has passed over, because its files kept changing.
pub fn later_files<'a>(restored: &SnapshotRef, all: &'a [Snapshot]) -> Option<&'a Snapshot> {
    let position = all.iter().position(|one| one.reference == *restored)?;
    let (newer, restored) = (all.get(..position)?, all.get(position)?);
    let last =
        useful(newer).find(|one| (one.space, one.files_of) == (restored.space, restored.files_of));
    last.filter(|one| of(one).changing_files)
}

fn name(snapshot: &Snapshot) -> String {
    format!("{:.8} of {}", snapshot.reference.id, snapshot.time)
}

/// Returns `false` if two snapshots are known to be from different owners.
pub(super) fn share_owner(a: &Snapshot, b: &Snapshot) -> bool {
    a.owner.zip(b.owner).is_none_or(|(a, b)| is_same_user(a, b) || is_same_user(b, a))
}

/// Returns the last earlier snapshot whose files stood still, if files changed while this one was read.
pub fn last_steady<'a>(snapshot: &Snapshot, all: &'a [Snapshot]) -> Option<&'a Snapshot> {
    if !of(snapshot).changing_files {
        return None;
    }
    earlier(snapshot, all).into_iter().find(|one| has_all_trees(one) && !of(one).changing_files)
}

/// Returns the earlier states of a snapshot's files among `all` snapshots of its space, both newest first.
/// Those of a former owner do not count: they can have files that the later one was never given.
pub(super) fn earlier<'a>(snapshot: &Snapshot, all: &'a [Snapshot]) -> Vec<&'a Snapshot> {
    let mut states = earlier_of_any_owner(snapshot, all);
    states.retain(|one| share_owner(one, snapshot));
    states
}

fn earlier_of_any_owner<'a>(snapshot: &Snapshot, all: &'a [Snapshot]) -> Vec<&'a Snapshot> {
    if snapshot.reason == BackupReason::Archived {
        return Vec::new();
    }
    let before = |later: &Snapshot| {
        let position = all.iter().position(|one| one.reference == later.reference);
        let rest = all.iter().skip(position.map_or(all.len(), |position| position + 1));
        rest.filter(|one| one.reason != BackupReason::Archived)
    };
    let restored_from = of(snapshot).restored_from;
    let Some(origin) = all.iter().find(|one| Some(&one.reference) == restored_from.as_ref()) else {
        return before(snapshot).collect();
    };
    let is_since =
        |one: &&Snapshot| (one.space, one.files_of) == (snapshot.space, snapshot.files_of);
    before(snapshot).take_while(is_since).chain([origin]).chain(before(origin)).collect()
}

/// Returns those of `all` snapshots of a space that a recovery can use if one cannot be read, both newest first.
pub fn alternatives<'a>(snapshot: &Snapshot, all: &'a [Snapshot]) -> Vec<&'a Snapshot> {
    // The snapshots after one that a user has restored have the files that the user gave up.
    let is_best = best(all).is_some_and(|best| best.reference == snapshot.reference);
    let passed_over = useful(all).take_while(|one| is_best && one.reference != snapshot.reference);
    passed_over.chain(earlier(snapshot, all).into_iter().filter(|one| is_useful(one))).collect()
}

/// Returns those of `all` snapshots of a space that have what one of them lacks, both newest first.
pub fn sources<'a>(snapshot: &Snapshot, all: &'a [Snapshot]) -> Vec<&'a Snapshot> {
    let (mut together, mut sources) = (Extent::of(snapshot), Vec::new());
    for one in earlier(snapshot, all) {
        if together.is_whole() {
            break;
        }
        let filled = together.filled_from(&Extent::of(one));
        if filled != together {
            together = filled;
            sources.push(one);
        }
    }
    sources
}

/// Tells users what a restore of an incomplete snapshot gives them. It names no file.
pub fn effect(snapshot: &Snapshot, all: &[Snapshot]) -> String {
    let extent = Extent::of(snapshot);
    let mut parts = vec![match sources(snapshot, all).as_slice() {
        [] if extent.is_whole() => "no file is missing".to_owned(),
        [] => "no earlier backup has the missing files".to_owned(),
        [one] => format!("missing files come from the backup {} if it has them", name(one)),
        [.., last] => {
            format!("missing files come from backups back to {} if those have them", name(last))
        }
    }];
    if !extent.gaps.partial.is_empty() {
        parts.push("deleted files can return".to_owned());
    }
    if extent.gaps.changing_files {
        parts.push("files that changed during the backup may be damaged".to_owned());
    }
    let last = match earlier(snapshot, all).into_iter().find(|one| one.is_intact()) {
        Some(one) => format!("the last complete backup is {}", name(one)),
        None => "no earlier backup is complete".to_owned(),
    };
    format!("{}, and {last}", parts.join(", "))
}

/// Notes a missing path in the tree at `root`. Those that do not fit share one partial directory.
/// Below that directory, each absent file counts as missing, so a restore can bring back deleted ones.
pub(super) fn note(gaps: &mut SnapshotGaps, root: &str, path: &[u8]) {
    let root = Bytes::from(root.to_owned());
    if path.is_empty() {
        gaps.missing.insert(root);
        return;
    }
    let mut path = Bytes::from([&root[..], b"/", path].concat());
    if gaps.missing.iter().map(Bytes::len).sum::<usize>() + path.len() <= MAX_MISSING_LEN {
        gaps.missing.insert(path);
        return;
    }
    let other = gaps.partial.iter().find(|one| is_within(one, &root)).unwrap_or(&path).clone();
    gaps.partial.remove(&other);
    while path.len() > root.len() && (path.len() > MAX_PARTIAL_LEN || !is_within(&other, &path)) {
        path.truncate(path.iter().rposition(|byte| *byte == b'/').unwrap_or_default());
    }
    gaps.partial.insert(path);
}

/// Returns whether a path is that of a directory, or below it.
fn is_within(path: &[u8], directory: &[u8]) -> bool {
    directory.is_empty() || matches!(path.strip_prefix(directory), Some([] | [b'/', ..]))
}

fn overlap(a: &[u8], b: &[u8]) -> bool {
    is_within(a, b) || is_within(b, a)
}

/// The paths about which one or more snapshots know.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Extent {
    roots: BTreeSet<Bytes>,
    gaps: SnapshotGaps,
}

impl Extent {
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        Self {
            roots: snapshot.roots.keys().cloned().map(Bytes::from).collect(),
            gaps: of(snapshot),
        }
    }

    /// Returns whether the entry at a path could not be read, even if a part of it is there.
    ///
    /// If a volume had disappeared, each tree that the snapshot lacks counts. So a restore also brings back any other
    /// volume that only an earlier snapshot has.
    pub(super) fn lacks(&self, path: &[u8]) -> bool {
        self.gaps.missing.iter().any(|gap| is_within(path, gap))
            || (self.gaps.lost_trees && !self.roots.iter().any(|root| overlap(path, root)))
    }

    /// Returns whether an entry that is not there may have existed.
    pub(super) fn may_lack(&self, path: &[u8]) -> bool {
        self.lacks(path) || self.gaps.partial.iter().any(|gap| is_within(path, gap))
    }

    /// Returns whether anything at or below a path may be missing.
    pub(super) fn has_gap_in(&self, path: &[u8]) -> bool {
        self.lacks(path) || self.paths().any(|gap| overlap(path, gap))
    }

    fn paths(&self) -> impl Iterator<Item = &Bytes> {
        self.gaps.missing.iter().chain(&self.gaps.partial)
    }

    fn is_whole(&self) -> bool {
        !self.gaps.lost_trees && self.paths().next().is_none()
    }

    /// Returns the extent together with an earlier snapshot: a gap remains where both have one.
    fn filled_from(&self, earlier: &Self) -> Self {
        let mut filled = self.clone();
        if self.gaps.lost_trees {
            filled.roots.extend(earlier.roots.iter().cloned());
            filled.gaps.lost_trees = earlier.gaps.lost_trees;
        }
        let (missing, partial): (BTreeSet<_>, BTreeSet<_>) = self
            .paths()
            .chain(earlier.paths())
            .filter(|path| self.may_lack(path) && earlier.may_lack(path))
            .cloned()
            .partition(|path| self.lacks(path) && earlier.lacks(path));
        // A gap within another one adds nothing.
        let outermost = |all: &BTreeSet<Bytes>, own: &BTreeSet<Bytes>| {
            let is_inner = |path: &Bytes| all.iter().any(|one| one != path && is_within(path, one));
            all.iter().filter(|path| own.contains(*path) || !is_inner(path)).cloned().collect()
        };
        filled.gaps.missing = outermost(&missing, &self.gaps.missing);
        filled.gaps.partial = outermost(&partial, &self.gaps.partial);
        filled
    }
}
