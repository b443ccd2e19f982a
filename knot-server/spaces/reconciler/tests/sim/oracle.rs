//! Judges what the engines are asked to do. It knows what users have written, and reads nothing that a home records.
//!
//! - No generation starts twice, and no space runs twice unless it was recovered from the older copy.
//! - A space starts with exactly its last files. After a loss or a recovery, it may start with earlier ones, but not
//!   with files from before a backup that was confirmed.
//! - The removal of a volume leaves a complete copy of each space's files.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use knot_core::generation::Generation;
use uuid::Uuid;

/// The contents of files, by their names.
pub(crate) type Files = BTreeMap<String, String>;

/// Returns the files of a volume.
pub(crate) fn read_files(volume: &Path) -> Files {
    let read = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.to_owned();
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
    /// The rules that were broken.
    pub(crate) violations: Vec<String>,
}

#[derive(Default)]
struct Expected {
    files: Files,
    /// The earlier states of the files, since the last confirmed backup.
    earlier: Vec<Files>,
    /// Whether the next start may have one of the earlier states.
    may_go_back: bool,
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
}

impl Oracle {
    pub(crate) fn new(disks: &Path) -> Self {
        Self { disks: disks.to_owned(), spaces: BTreeMap::new(), violations: Vec::new() }
    }

    /// Returns the files that a space must have.
    pub(crate) fn files(&mut self, space: Uuid) -> Files {
        self.of(space).files.clone()
    }

    /// Returns whether a generation is of the copy that counts.
    pub(crate) fn counts(&mut self, space: Uuid, generation: Generation) -> bool {
        self.of(space).recoveries_after(generation) == 0
    }

    pub(crate) fn written(&mut self, space: Uuid, name: &str, content: &str) {
        let expected = self.of(space);
        expected.earlier.push(expected.files.clone());
        expected.files.insert(name.to_owned(), content.to_owned());
    }

    /// Notes that a home has confirmed a copy of the current files on a keeper.
    pub(crate) fn kept(&mut self, space: Uuid) {
        self.of(space).earlier.clear();
    }

    /// Notes that the user has chosen the files for the next start. Until then, no volume needs to have them.
    pub(crate) fn chosen(&mut self, space: Uuid, files: Files) {
        let expected = self.of(space);
        (expected.files, expected.earlier, expected.may_go_back) = (files, Vec::new(), true);
    }

    pub(crate) fn recovered(&mut self, space: Uuid, term: u64) {
        let expected = self.of(space);
        expected.recoveries.push(term);
        expected.may_go_back = true;
    }

    pub(crate) fn disk_lost(&mut self) {
        for space in self.without_copy() {
            self.of(space).may_go_back = true;
        }
    }

    pub(crate) fn started(&mut self, space: Uuid, generation: Generation, found: Files) {
        let expected = self.spaces.entry(space).or_default();
        if !expected.started.insert(generation) {
            self.violations.push(format!("generation {generation} has started twice"));
        }
        let age = expected.recoveries_after(generation);
        let mut others = expected.running.iter();
        if let Some(other) = others.find(|other| expected.recoveries_after(**other) == age) {
            self.violations.push(format!("the space runs twice: as {other} and as {generation}"));
        }
        expected.running.insert(generation);
        if age > 0 {
            return;
        }
        if std::mem::take(&mut expected.may_go_back)
            && let Some(at) = expected.earlier.iter().position(|files| *files == found)
        {
            expected.earlier.truncate(at);
            expected.files = found;
        } else if found != expected.files {
            let files = &expected.files;
            self.violations.push(format!("{generation} starts with {found:?}, not with {files:?}"));
        }
    }

    pub(crate) fn ended(&mut self, space: Uuid, generation: Generation) {
        self.of(space).running.remove(&generation);
    }

    pub(crate) fn volume_removed(&mut self) {
        for space in self.without_copy() {
            self.violations.push(format!("no volume has all files of the space {space}"));
        }
    }

    /// Returns the spaces whose files should be in a volume, and are in none.
    fn without_copy(&self) -> Vec<Uuid> {
        let volumes = children(&self.disks).flat_map(|disk| children(&disk));
        let copies = Vec::from_iter(volumes.map(|volume| read_files(&volume)));
        let lacks_copy = |one: &Expected| {
            !one.may_go_back && !one.files.is_empty() && !copies.contains(&one.files)
        };
        self.spaces.iter().filter(|(_, one)| lacks_copy(one)).map(|(space, _)| *space).collect()
    }

    fn of(&mut self, space: Uuid) -> &mut Expected {
        self.spaces.entry(space).or_default()
    }
}

#[test]
fn each_rule_can_be_broken() {
    let violations = |events: &dyn Fn(&mut Oracle, Files)| {
        let (disks, space) = (tempfile::tempdir().unwrap(), Uuid::nil());
        let mut oracle = Oracle::new(disks.path());
        oracle.started(space, Generation { term: 1, n: 1 }, Files::new());
        oracle.written(space, "note", "work");
        let files = oracle.files(space);
        events(&mut oracle, files);
        oracle.violations.join("; ")
    };
    let (space, [first, second]) = (Uuid::nil(), [1, 2].map(|term| Generation { term, n: 1 }));
    let recover = |oracle: &mut Oracle, _| {
        oracle.recovered(space, second.term);
        oracle.started(space, second, Files::new());
    };
    assert_eq!(violations(&recover), "");
    let twice = violations(&|oracle, files| oracle.started(space, second, files));
    assert!(twice.contains("runs twice"), "{twice}");
    let again = violations(&|oracle, _| {
        oracle.ended(space, first);
        oracle.started(space, first, Files::new());
    });
    assert!(again.contains("started twice") && again.contains("starts with {}"), "{again}");
    let too_old = violations(&|oracle, files| {
        oracle.kept(space);
        recover(oracle, files);
    });
    assert!(too_old.contains("starts with {}"), "{too_old}");
    assert!(violations(&|oracle, _| oracle.volume_removed()).contains("no volume"));
}
