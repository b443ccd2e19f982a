//! Judges what the engines are asked to do. It knows what users have written, and reads nothing that a home records.
//!
//! - No generation starts twice, and no space runs twice unless it was recovered from the older copy.
//! - A space starts with exactly its last files. After a loss or a recovery, it may start with earlier ones, but not
//!   with a new volume, nor with files from before a backup that users were told of.
//!   Once a keeper has damaged backups, it may also lack some of those files.
//! - A copy starts with files that its original had while it was copied.
//! - The removal of a volume leaves a complete copy of each space's files, and of those that a recovery has left behind.
//! - An undeleted space starts with the files of the deleted one, by the same rules.

mod deletions;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use knot_core::{clock::Timestamp, generation::Generation};
use uuid::Uuid;

use crate::agent::busy::BUSY_FILE;

/// Stands for the backup store among the numbers of keepers.
pub(crate) const STORE: usize = usize::MAX;

/// How long a home may take a dead keeper for a live one.
const DETECTION_TIME: Duration = Duration::from_secs(3);

/// The contents of files, by their names.
pub(crate) type Files = BTreeMap<String, String>;

/// Returns the files of a volume.
pub(crate) fn read_files(volume: &Path) -> Files {
    let read = |path: PathBuf| {
        let name = path.file_name()?.to_str().filter(|name| *name != BUSY_FILE)?.to_owned();
        Some((name, fs::read_to_string(path).ok()?))
    };
    children(volume).filter_map(read).collect()
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The expected state of all spaces.
pub(crate) struct Oracle {
    /// The directory with the disk of each engine.
    disks: PathBuf,
    spaces: BTreeMap<Uuid, Expected>,
    /// When each server last lost the copies that it keeps.
    losses: BTreeMap<usize, Timestamp>,
    /// The servers that have lost parts of those copies, each with whether homes have had the time to notice that.
    pub(crate) harms: BTreeMap<usize, bool>,
    /// The rules that were broken.
    pub(crate) violations: Vec<String>,
    /// The space that has broken the first one.
    pub(crate) offender: Option<Uuid>,
}

#[derive(Default)]
struct Expected {
    files: Files,
    /// The earlier states of the files since the last confirmed backup, each with the time of its end.
    earlier: Vec<(Timestamp, Files)>,
    /// The time of the last write.
    written: Timestamp,
    /// The keeper and the time of the last backup that users were told of.
    promise: Option<(usize, Timestamp)>,
    /// Whether the next start may have one of the earlier states.
    may_go_back: bool,
    /// Whether the files for the next start may have been on a disk that is lost.
    may_be_lost: bool,
    /// Whether the files have passed to an undeleted space.
    has_successor: bool,
    /// Whether the space is deleted, so that its volumes may go.
    is_deleted: bool,
    /// Whether the next start relies on a backup of the last files.
    needs_backup: bool,
    /// The space whose files this one is still getting.
    original: Option<Uuid>,
    /// The last files of the copies that recoveries have replaced.
    left: Vec<Files>,
    /// The terms that recoveries have begun.
    recoveries: Vec<u64>,
    started: BTreeSet<Generation>,
    running: BTreeSet<Generation>,
}

impl Expected {
    /// Returns the number of recoveries after a generation. Only a copy without any counts.
    fn recoveries_after(&self, generation: Generation) -> usize {
        self.recoveries.iter().filter(|term| **term > generation.term).count()
    }

    /// Returns whether the space had these files at a time, or later.
    fn has_had(&self, files: &Files, since: Timestamp) -> bool {
        self.files == *files || self.earlier.iter().any(|(end, one)| *end >= since && one == files)
    }

    fn may_start_with(&self, files: &Files) -> bool {
        let since = self.promise.map(|(_, time)| time).unwrap_or_default();
        self.files == *files || (self.may_go_back && self.has_had(files, since))
    }

    /// Returns the states with which the space may start next.
    fn candidates(&self) -> Vec<Files> {
        let all = self.earlier.iter().map(|(_, files)| files).chain([&self.files]);
        all.filter(|files| self.may_start_with(files)).cloned().collect()
    }
}

impl Oracle {
    pub(crate) fn new(disks: &Path) -> Self {
        let (spaces, losses, harms, violations, offender) = Default::default();
        Self { disks: disks.to_owned(), spaces, losses, harms, violations, offender }
    }

    /// Returns the files that a space must have.
    pub(crate) fn files(&mut self, space: Uuid) -> Files {
        self.of(space).files.clone()
    }

    /// Returns whether a generation is of the copy that counts.
    pub(crate) fn counts(&mut self, space: Uuid, generation: Generation) -> bool {
        self.of(space).recoveries_after(generation) == 0
    }

    /// Returns whether a start may fail, because a lost disk may have had the files for it.
    pub(crate) fn may_be_lost(&mut self, space: Uuid) -> bool {
        self.of(space).may_be_lost
    }

    /// Returns whether a backup from this time may have these files.
    pub(crate) fn may_have_saved(&mut self, space: Uuid, files: &Files, time: Timestamp) -> bool {
        let expected = self.of(space);
        expected.has_had(files, time) || expected.may_start_with(files)
    }

    /// Returns whether a keeper may have lost a backup from this time.
    pub(crate) fn has_lost_since(&self, keeper: usize, time: Timestamp) -> bool {
        self.harms.contains_key(&keeper) || self.is_doubtful(keeper, time)
    }

    /// Returns whether a keeper may have lost a backup from this time, and its home may not know yet.
    pub(crate) fn is_doubtful(&self, keeper: usize, time: Timestamp) -> bool {
        self.harms.get(&keeper) == Some(&false)
            || self.losses.get(&keeper).is_some_and(|loss| *loss >= time)
    }

    pub(crate) fn written(&mut self, space: Uuid, name: &str, content: &str) {
        let mut files = self.files(space);
        files.insert(name.to_owned(), content.to_owned());
        self.change(space, files);
        self.of(space).written = Timestamp::now();
    }

    pub(crate) fn last_write(&mut self, space: Uuid) -> Timestamp {
        self.of(space).written
    }

    /// Notes that a space has other files from now on.
    pub(crate) fn change(&mut self, space: Uuid, files: Files) {
        let expected = self.of(space);
        expected.earlier.push((Timestamp::now(), std::mem::replace(&mut expected.files, files)));
        self.offer_to_copies(space);
    }

    /// Notes that the last change has taken until now, so that a backup from before can have the earlier files.
    pub(crate) fn change_ended(&mut self, space: Uuid) {
        if let Some((end, _)) = self.of(space).earlier.last_mut() {
            *end = Timestamp::now();
        }
    }

    /// Notes that a user has removed these files, or has taken them back. No archive needs to have them.
    pub(crate) fn given_up(&mut self, files: &Files) {
        self.spaces.values_mut().for_each(|one| one.left.retain(|left| left != files));
    }

    /// Lets the unfinished copies of a space have the files that it has now, or may start with.
    fn offer_to_copies(&mut self, original: Uuid) {
        let candidates = self.of(original).candidates();
        for copy in self.spaces.values_mut().filter(|one| one.original == Some(original)) {
            copy.earlier
                .extend(candidates.iter().map(|files| (Timestamp(i64::MAX), files.clone())));
        }
    }

    /// Notes the request for a copy of a space.
    pub(crate) fn copy_begun(&mut self, copy: Uuid, original: Uuid) {
        let files = self.files(original);
        self.chosen(copy, files);
        self.of(copy).original = Some(original);
        self.offer_to_copies(original);
    }

    /// Notes that users see a copy as finished. It must not get later files of its original.
    pub(crate) fn copy_finished(&mut self, copy: Uuid) {
        self.of(copy).original = None;
    }

    /// Notes that a home has confirmed a copy of the current files on a keeper.
    pub(crate) fn kept(&mut self, space: Uuid) {
        self.of(space).earlier.clear();
    }

    /// Notes that users are told of a backup from this time on a keeper.
    pub(crate) fn promised(&mut self, space: Uuid, keeper: usize, time: Timestamp) {
        let expected = self.of(space);
        // A new backup of restored files does not make them newer.
        if !expected.may_go_back || expected.promise.is_some_and(|(_, promised)| time < promised) {
            expected.promise = Some((keeper, time));
        }
    }

    /// Notes that the user has chosen the files for the next start. Until then, no volume needs to have them.
    pub(crate) fn chosen(&mut self, space: Uuid, files: Files) {
        let expected = self.of(space);
        (expected.files, expected.earlier, expected.may_go_back) = (files, Vec::new(), true);
        expected.left.clear();
    }

    pub(crate) fn recovered(&mut self, space: Uuid, term: u64) {
        let expected = self.of(space);
        expected.recoveries.push(term);
        if !std::mem::replace(&mut expected.may_go_back, true) && !expected.needs_backup {
            expected.left.push(expected.files.clone());
        }
        self.offer_to_copies(space);
    }

    /// Notes that a fault destroys a volume with these files.
    pub(crate) fn volume_lost(&mut self, files: &Files) {
        self.given_up(files);
        let mut affected = Vec::new();
        for (space, one) in &mut self.spaces {
            let runs = one.running.iter().any(|running| one.recoveries_after(*running) == 0);
            if !runs && one.may_start_with(files) {
                (one.may_go_back, one.may_be_lost) = (true, true);
                affected.push(*space);
            }
        }
        affected.into_iter().for_each(|space| self.offer_to_copies(space));
    }

    /// Notes that a prune takes a volume of a space. Even without the user's files, its start needs that.
    pub(crate) fn pruned(&mut self, space: Uuid) {
        self.of(space).may_be_lost = true;
    }

    /// Notes that a fault destroys the copies that a server keeps.
    pub(crate) fn keeper_lost(&mut self, server: usize) {
        self.losses.insert(server, Timestamp::now());
        self.withdraw_promises(server);
    }

    /// Notes that a fault destroys a part of the copies that a server keeps.
    pub(crate) fn keeper_harmed(&mut self, server: usize) {
        self.harms.insert(server, false);
        self.withdraw_promises(server);
    }

    fn withdraw_promises(&mut self, server: usize) {
        for one in self.spaces.values_mut() {
            one.promise.take_if(|(keeper, _)| *keeper == server);
            one.may_go_back |= one.needs_backup;
            one.may_be_lost |= one.may_go_back;
        }
    }

    /// Judges a start. `found` is `None` for a new volume.
    pub(crate) fn started(&mut self, space: Uuid, generation: Generation, found: Option<Files>) {
        if !self.of(space).started.insert(generation) {
            self.object(space, format!("generation {generation} has started twice"));
        }
        let expected = self.of(space);
        let age = expected.recoveries_after(generation);
        let mut others = expected.running.iter().copied();
        if let Some(other) = others.find(|other| expected.recoveries_after(*other) == age) {
            self.object(space, format!("the space runs twice: as {other} and as {generation}"));
        }
        let is_harmed = !self.harms.is_empty();
        let expected = self.of(space);
        expected.running.insert(generation);
        if age > 0 || expected.has_successor {
            return;
        }
        let is_rest = |rest: &Files| {
            let has_all =
                |files: &Files| rest.iter().all(|(name, text)| files.get(name) == Some(text));
            is_harmed
                && expected.may_be_lost
                && !rest.is_empty()
                && expected.candidates().iter().any(has_all)
        };
        let is_allowed = found
            .as_ref()
            .map_or(expected.files.is_empty(), |one| expected.may_start_with(one) || is_rest(one));
        (expected.may_go_back, expected.may_be_lost, expected.original) = (false, false, None);
        expected.needs_backup = false;
        let (files, found) = (expected.files.clone(), found.unwrap_or_default());
        if !is_allowed {
            self.object(space, format!("{generation} starts with {found:?}, not with {files:?}"));
        } else if found != files {
            self.change(space, found);
        }
    }

    pub(crate) fn ended(&mut self, space: Uuid, generation: Generation) {
        self.of(space).running.remove(&generation);
    }

    /// Judges the removal of a volume that had these files.
    pub(crate) fn volume_removed(&mut self, files: &Files) {
        let is_recent = |loss: &Timestamp| Timestamp::now() < loss.plus(DETECTION_TIME);
        let is_unnoticed =
            self.losses.values().any(is_recent) || self.harms.values().any(|noticed| !noticed);
        for one in self.spaces.values_mut().filter(|one| one.is_deleted && one.files == *files) {
            one.needs_backup = true;
            one.may_go_back |= is_unnoticed;
            one.may_be_lost |= is_unnoticed;
        }
        let needs = |one: &Expected| {
            !(one.has_successor || one.is_deleted)
                && ((!one.may_go_back && !one.needs_backup && one.files == *files)
                    || one.left.contains(files))
        };
        let Some((&space, _)) = self.spaces.iter().find(|(_, one)| needs(one)) else { return };
        let mut volumes = children(&self.disks).flat_map(|disk| children(&disk));
        if !files.is_empty() && !volumes.any(|volume| read_files(&volume) == *files) {
            self.object(space, format!("no volume has {files:?} any longer"));
        }
    }

    fn object(&mut self, space: Uuid, violation: String) {
        self.offender.get_or_insert(space);
        self.violations.push(violation);
    }

    fn of(&mut self, space: Uuid) -> &mut Expected {
        self.spaces.entry(space).or_default()
    }
}

#[test]
fn each_rule_can_be_broken() {
    let (space, copy) = (Uuid::nil(), Uuid::max());
    let [first, second] = [1, 2].map(|term| Generation { term, n: 1 });
    let note = |text: &str| Files::from([("note".to_owned(), text.to_owned())]);
    let violations = |events: &dyn Fn(&mut Oracle)| {
        let disks = tempfile::tempdir().unwrap();
        let mut oracle = Oracle::new(disks.path());
        oracle.started(space, first, None);
        oracle.written(space, "note", "old");
        oracle.written(space, "note", "new");
        events(&mut oracle);
        oracle.violations.join("; ")
    };
    let breaks = |rule: &str, events: &dyn Fn(&mut Oracle)| {
        let found = violations(events);
        assert!(found.contains(rule), "{rule}: {found}");
    };
    let recover = |oracle: &mut Oracle, files| {
        oracle.recovered(space, second.term);
        oracle.started(space, second, files);
    };
    assert_eq!(violations(&|oracle| recover(oracle, Some(note("old")))), "");
    breaks("runs twice", &|oracle| oracle.started(space, second, Some(note("new"))));
    breaks("started twice", &|oracle| {
        oracle.ended(space, first);
        oracle.started(space, first, Some(note("new")));
    });
    breaks("starts with", &|oracle| oracle.started(space, second, Some(note("old"))));
    breaks("starts with {}", &|oracle| recover(oracle, None));
    breaks("starts with", &|oracle| {
        oracle.kept(space);
        recover(oracle, Some(note("old")));
    });
    breaks("starts with", &|oracle| {
        oracle.promised(space, 1, Timestamp(i64::MAX));
        recover(oracle, Some(note("old")));
    });
    for (text, is_allowed) in [("old", false), ("new", true), ("during", true), ("after", false)] {
        let found = violations(&|oracle| {
            oracle.copy_begun(copy, space);
            oracle.written(space, "note", "during");
            oracle.copy_finished(copy);
            oracle.written(space, "note", "after");
            oracle.started(copy, first, Some(note(text)));
        });
        assert_eq!(found.is_empty(), is_allowed, "{text}: {found}");
    }
    breaks("no volume", &|oracle| oracle.volume_removed(&note("new")));
    breaks("no volume", &|oracle| {
        recover(oracle, Some(note("old")));
        oracle.volume_removed(&note("new"));
    });
}
