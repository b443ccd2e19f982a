//! git judges the review: after a generated history, each branch has the diff of `git diff main...branch` in a fresh clone.
//! The git host also counts the requests of a job.
//!
//! `KNOT_REVIEWS_SEED` is the first seed, and `KNOT_REVIEWS_COUNT` the number of histories.

mod journals;
mod scene;
mod shown;
mod stories;

use std::{fs, ops::Range};

use knot_server_state::app::ReachError;
use knot_test_support::engine::have_programs;
use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus, seq::IndexedRandom as _};

use self::scene::{Scene, forge};

const LENGTH: usize = 20;
/// The verbs of the script, and two that give the space a new home. Frequent ones stand twice.
const VERBS: [&str; 20] = [
    "commit",
    "switch",
    "push",
    "push",
    "delete",
    "rebase",
    "rebase",
    "merge",
    "shallow",
    "submodule",
    "disguise",
    "main_moves",
    "main_moves",
    "main_runs_ahead",
    "main_is_rewritten",
    "main_merges",
    "colleague_helps",
    "back_up",
    "move",
    "continue",
];

/// Returns the seeds of the histories; `count` of them by default.
fn seeds(count: u64) -> Range<u64> {
    let variable = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |number| number.parse().unwrap())
    };
    let first = variable("KNOT_REVIEWS_SEED", 0);
    first..first + variable("KNOT_REVIEWS_COUNT", count)
}

/// Returns the verb and the number of each step of a history.
fn history(seed: u64) -> Vec<(&'static str, usize)> {
    let (mut random, mut steps) = (Xoshiro256PlusPlus::seed_from_u64(seed), Vec::new());
    for position in 0..=LENGTH {
        let verb = if position == 0 { "begin" } else { *VERBS.choose(&mut random).unwrap() };
        steps.push((verb, 100 * position + random.random_range(0..100_usize)));
    }
    eprintln!("KNOT_REVIEWS_SEED={seed}: {steps:?}");
    steps
}

#[tokio::test]
#[ignore = "slow"]
async fn each_branch_shows_what_git_would_merge() {
    let Some((plain, filtering)) = forge().zip(forge()) else { return };
    filtering.imitate_gitlab();
    for seed in seeds(4) {
        let forge = if seed % 2 == 0 { &plain } else { &filtering };
        let scene = Scene::start(forge, format!("{seed}.git")).await;
        for (verb, number) in history(seed) {
            scene.step(verb, number).await;
        }
        scene.write("draft", "not pushed\n");
        let running = scene.judge().await;
        let unpushed = running.unpushed.unwrap();
        assert!(unpushed.lines().contains(&"+not pushed"), "{unpushed:?}");
        scene.server.agents.fail_with(ReachError::NotRunning);
        scene.judge_again().await;
        scene.server.stop.cancel();
    }
}

/// Returns the number of requests that a host like GitLab gets in a job.
async fn requests_of_a_job(is_direct: bool) -> Option<usize> {
    let forge = forge().filter(|_| have_programs(&["git-lfs"]))?;
    forge.imitate_gitlab();
    let (scene, mut count) = (Scene::start(&forge, ".git").await, 0);
    if is_direct {
        let root = scene.directory.path();
        fs::copy(root.join(".gitconfig"), root.join("home/.gitconfig")).unwrap();
    }
    for (verb, number) in [
        ("begin", 12),
        ("push", 108),
        ("main_moves", 213),
        ("push", 308),
        ("submodule", 412),
        ("rebase", 500),
        ("large", 608),
        ("main_moves", 714),
        ("push", 808),
    ] {
        let before = forge.requests("").len();
        scene.step(verb, number).await;
        if verb != "main_moves" {
            count += forge.requests("").len() - before;
        }
    }
    assert_eq!(forge.large_files().len(), 5);
    scene.server.stop.cancel();
    Some(count)
}

#[tokio::test]
#[ignore = "slow"]
async fn the_gate_costs_the_git_host_no_further_requests() {
    let Some(direct) = requests_of_a_job(true).await else { return };
    let through_gate = requests_of_a_job(false).await.unwrap();
    assert!(through_gate <= direct, "{through_gate} for {direct}");
}
