//! SQLite, LMDB, PostgreSQL and git write while their space is copied, moved and backed up. Afterwards, each must pass
//! its own check and have all that it had committed.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Seek as _},
};

use knot_test_support::{engine::have_programs, wait::eventually};

use super::pair::{Engine, Pair};

/// PostgreSQL, and each of the others in the system and in a volume.
const WRITERS: usize = 7;
const POSTGRES_USER: u32 = 70;

/// The number of the last commit of each writer.
type Commits = BTreeMap<String, u64>;

#[test]
#[ignore = "slow"]
fn databases_and_git_keep_all_that_they_have_committed() {
    if !have_programs(&["gcc", "git", "/usr/include/lmdb.h", "/usr/include/sqlite3.h"]) {
        return;
    }
    let Some(mut pair) = Pair::start(Engine::Docker, 0) else { return };
    pair.create("writers/image.sh", POSTGRES_USER, "volumes: {data: /volume}\n");
    pair.knot("space exec SPACE -- writers create");

    // The original continues after the moment of the copy.
    let before = Journal::start(&pair).commits();
    pair.copy();
    check(&pair, "a copy", &before);

    let journal = Journal::start(&pair);
    pair.move_away();
    check(&pair, "a move", &journal.commits());

    // The backup after the stop builds on one that has read the files while they were mapped.
    let journal = Journal::start(&pair);
    pair.back_up();
    journal.wait_for_more();
    pair.knot("space stop SPACE");
    pair.back_up();
    pair.recover();
    check(&pair, "a recovery", &journal.commits());
}

fn check(pair: &Pair, step: &str, committed: &Commits) {
    println!("checking after {step}");
    pair.knot("space start SPACE");
    let found = parse(&pair.knot("space exec SPACE -- writers check"));
    let is_complete = committed.iter().all(|(writer, last)| found[writer] >= *last);
    assert!(is_complete, "{step} has lost commits: expected {committed:?}, found {found:?}");
}

/// The file in which the writers note each commit. knot never copies it, and the test can read it after a stop.
struct Journal(File);

impl Journal {
    /// Starts the writers, and waits until each has committed.
    fn start(pair: &Pair) -> Self {
        pair.knot("space exec SPACE -- writers start");
        let journal = Self(File::open(pair.root().join("dev/shm/journal")).unwrap());
        journal.wait_for_more();
        journal
    }

    fn wait_for_more(&self) {
        let before = self.commits();
        eventually("a commit of each writer", || {
            let now = self.commits();
            let advanced = now.iter().filter(|(writer, last)| before.get(*writer) < Some(*last));
            (advanced.count() == WRITERS).then_some(())
        });
    }

    fn commits(&self) -> Commits {
        (&self.0).rewind().unwrap();
        parse(&io::read_to_string(&self.0).unwrap())
    }
}

/// Reads complete lines with a writer and a number.
fn parse(text: &str) -> Commits {
    let mut commits = Commits::new();
    for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        let (writer, number) = line.split_once(' ').expect(line);
        commits.insert(writer.to_owned(), number.parse().expect(line));
    }
    commits
}
