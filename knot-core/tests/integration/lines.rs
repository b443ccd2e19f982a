//! Merging by line, compared with `git merge-file`, and proposals of replicas.

use std::{fs, path::Path, process::Command, time::Duration};

use knot_core::{
    id::ServerId,
    lines::{Part, merge_lines},
    replica::{Replica, Service},
    schema::Schema,
    store::memory::MemoryStore,
};
use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use uuid::Uuid;

use crate::{
    replica::{ANNA, Note, note, write},
    wires::Wires,
};

/// Returns a base and two edited versions, of lines from `line`.
fn versions(line: &'static str) -> impl Strategy<Value = [String; 3]> {
    let edits = move || vec((any::<prop::sample::Index>(), 0..3_usize, vec(line, 0..3)), 1..3);
    (vec(line, 0..25), edits(), edits(), any::<bool>()).prop_map(|(base, mine, theirs, ends)| {
        [Vec::new(), mine, theirs].map(|edits| {
            let mut lines = base.clone();
            for (at, removed, added) in edits {
                let at = at.index(lines.len() + 1);
                lines.splice(at..lines.len().min(at + removed), added);
            }
            let end = if ends && !lines.is_empty() { "\n" } else { "" };
            lines.join("\n") + end
        })
    })
}

/// Returns the result of `git merge-file`, or `None` if it finds a conflict.
fn git(directory: &Path, versions: &[String; 3]) -> Option<String> {
    for (name, text) in ["base", "mine", "theirs"].into_iter().zip(versions) {
        fs::write(directory.join(name), text).unwrap();
    }
    let mut git = Command::new("git");
    git.args(["merge-file", "--stdout", "mine", "base", "theirs"]).current_dir(directory);
    let output = git.output().unwrap();
    assert!(output.status.code().unwrap() < 128, "{output:?}");
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// The cases are the same in each run: if lines repeat, about one case in thousands has two equally
/// short differences, of which git may choose the other.
#[test]
fn merges_what_git_merges() {
    if Command::new("git").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "git is not installed");
        return eprintln!("SKIPPED: git is not installed");
    }
    let directory = tempfile::tempdir().unwrap();
    for line in ["[a-z]{8}", "[a-z]{8}|[a-z]{7}|[a-z]{6}|fi|done|"] {
        let config = Config { cases: 200, failure_persistence: None, ..Config::default() };
        let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let checked = TestRunner::new_with_rng(config, rng).run(&versions(line), |versions| {
            let [base, mine, theirs] = &versions;
            prop_assert_eq!(merge_lines(base, mine, theirs).ok(), git(directory.path(), &versions));
            Ok(())
        });
        checked.unwrap();
    }
}

proptest! {
    #[test]
    fn the_order_of_the_versions_does_not_matter([base, mine, theirs] in versions("[ab]?")) {
        prop_assert_eq!(merge_lines(&base, &mine, &theirs).ok(), merge_lines(&base, &theirs, &mine).ok());
        for other in [&base, &mine] {
            prop_assert_eq!(merge_lines(&base, &mine, other), Ok(mine.clone()));
        }
    }
}

#[test]
fn an_overlap_has_everything_else_merged() {
    let base = "one\ntwo\nsleep 30\nfour\nfive\n";
    let mine = "ONE\ntwo\nset -e\nsleep 60\nfour\nfive\n";
    let theirs = "one\ntwo\nset -e\nsleep 35\nfour\nFIVE";
    let clash = Part::Clash { mine: "sleep 60\n".into(), theirs: "sleep 35\n".into() };
    assert_eq!(
        merge_lines(base, mine, theirs).unwrap_err().parts,
        [Part::Merged("ONE\ntwo\nset -e\n".into()), clash, Part::Merged("four\nFIVE".into())]
    );
    assert!(merge_lines("a\nb\n", "A\nb\n", "a\nB\n").is_err(), "adjacent lines overlap");
}

#[test]
fn a_difference_beyond_the_limit_counts_as_one_edit() {
    let lines = |numbers: &mut dyn Iterator<Item = u32>| -> String {
        numbers.flat_map(|number| [number.to_string(), "\n".to_owned()]).collect()
    };
    let (up, down) = (lines(&mut (0..20_000)), lines(&mut (0..20_000).rev()));
    let text = |first: &str, middle: &str| format!("{first}\nkept\n{middle}");
    let merged = merge_lines(&text("a", &up), &text("a", &down), &text("b", &up));
    assert!(merged == Ok(text("b", &down)));
    assert!(merge_lines(&up, &down, &up.replace("\n777\n", "\nx\n")).is_err());
}

const BASE: &str = "one\ntwo\nthree\nfour\nfive\n";

/// Replicas that all hold [`BASE`], and are not linked.
struct Apart<const N: usize>([Replica; N]);

impl<const N: usize> Apart<N> {
    async fn new() -> Self {
        let replicas = Self(std::array::from_fn(|_| {
            let (me, schema) = (ServerId(Uuid::now_v7()), Schema::new().with::<Note>());
            Service::start(me, schema, Box::new(MemoryStore::new())).unwrap().1
        }));
        write(&replicas.0[0], 1, ANNA, BASE).await;
        replicas.meet().await;
        replicas
    }

    /// Writes a word of a replica's text in capitals.
    async fn shout(&self, at: usize, word: &str) {
        let text = self.0[at].get(note(1)).unwrap().text.replace(word, &word.to_uppercase());
        write(&self.0[at], 1, ANNA, &text).await;
    }

    /// Lets two replicas exchange their changes.
    async fn exchange(&self, a: usize, b: usize) {
        let (a, b) = (&self.0[a], &self.0[b]);
        let wires = Wires::connect(a, b).await;
        a.wait_until_equal(b.me(), Duration::from_secs(60)).await.unwrap();
        wires.cut().await;
    }

    /// Lets all replicas exchange their changes, and returns what all of them then propose.
    async fn meet(&self) -> Option<String> {
        for other in (1..N).chain(1..N - 1) {
            self.exchange(0, other).await;
        }
        let proposal = self.0[0].propose(note(1), Note::text).await.unwrap();
        for replica in &self.0 {
            assert_eq!(replica.propose(note(1), Note::text).await.unwrap(), proposal);
        }
        proposal
    }

    fn has_conflict(&self) -> bool {
        self.0.iter().any(|replica| replica.get(note(1)).unwrap().conflicts().count() > 0)
    }
}

#[tokio::test]
async fn different_lines_merge() {
    let replicas = Apart::<2>::new().await;
    replicas.shout(0, "one").await;
    replicas.shout(0, "two").await;
    replicas.shout(1, "five").await;
    assert_eq!(replicas.meet().await.unwrap(), "ONE\nTWO\nthree\nfour\nFIVE\n");
    assert!(replicas.has_conflict(), "a proposal writes nothing");
}

#[tokio::test]
async fn same_line_clashes() {
    let replicas = Apart::<2>::new().await;
    replicas.shout(0, "three").await;
    replicas.shout(1, "ree").await;
    assert_eq!(replicas.meet().await, None);
    assert!(replicas.has_conflict());
    let history = replicas.0[0].history(note(1)).await.unwrap();
    let clash = Part::Clash { mine: "THREE\n".into(), theirs: "thREE\n".into() };
    assert_eq!(history.merge_text("text").unwrap().unwrap_err().parts[1], clash);
}

#[tokio::test]
async fn both_sides_accept_one_proposal() {
    let replicas = Apart::<2>::new().await;
    replicas.shout(0, "one").await;
    replicas.shout(1, "five").await;
    let proposal = replicas.meet().await.unwrap();
    for replica in &replicas.0 {
        write(replica, 1, ANNA, &proposal).await;
    }
    assert_eq!(replicas.meet().await, None);
    assert!(!replicas.has_conflict());
    // The two writes of the proposal are one base for the next conflict.
    replicas.shout(0, "two").await;
    replicas.shout(1, "four").await;
    assert_eq!(replicas.meet().await.unwrap(), "ONE\nTWO\nthree\nFOUR\nFIVE\n");
}

#[tokio::test]
async fn three_concurrent_versions() {
    let replicas = Apart::<3>::new().await;
    for (at, word) in ["one", "three", "five"].into_iter().enumerate() {
        replicas.shout(at, word).await;
    }
    assert_eq!(replicas.meet().await.unwrap(), "ONE\ntwo\nTHREE\nfour\nFIVE\n");

    // Two of the versions have a later base than the third. One of them takes back an edit of this
    // base, which a merge from the earlier base would not notice.
    let replicas = Apart::<3>::new().await;
    replicas.shout(0, "one").await;
    replicas.exchange(0, 1).await;
    write(&replicas.0[0], 1, ANNA, BASE).await;
    replicas.shout(1, "three").await;
    replicas.shout(2, "five").await;
    assert_eq!(replicas.meet().await, None);
    assert!(replicas.has_conflict());
}

#[tokio::test]
async fn a_conflict_that_both_sides_resolve_differently_has_no_single_base() {
    let replicas = Apart::<2>::new().await;
    replicas.shout(0, "one").await;
    replicas.shout(1, "five").await;
    replicas.meet().await;
    write(&replicas.0[0], 1, ANNA, &BASE.replace("one", "ONE")).await;
    write(&replicas.0[1], 1, ANNA, &BASE.replace("five", "FIVE")).await;
    assert_eq!(replicas.meet().await, None);
    assert!(replicas.has_conflict());
}
