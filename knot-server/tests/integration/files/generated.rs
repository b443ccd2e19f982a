//! Generated trees stay exact through generated stories. Before each step, the test edits the files of a space from
//! outside and copies them. After the step, rsync must find no difference that the book does not list.
//!
//! `KNOT_FILES_SEED` sets the seed of the first story, and `KNOT_FILES_SECONDS` how long further ones begin.

mod judge;
mod story;

use std::{
    env,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use knot_test_support::engine::have_programs;

use self::{
    judge::{Devices, Reference},
    story::{Action, State, Step, Story},
};
use super::pair::{Engine, Pair, source, succeed};

#[test]
#[ignore = "slow"]
fn on_docker_20() {
    play_stories(Engine::Docker, 0);
}

#[test]
#[ignore = "slow"]
fn on_docker_28() {
    play_stories(Engine::Docker28, 1);
}

#[test]
#[ignore = "slow"]
fn on_podman() {
    play_stories(Engine::Podman, 2);
}

fn play_stories(engine: Engine, default_seed: u64) {
    if !have_programs(&["rsync", "python3"]) {
        return;
    }
    let number = |name: &str| env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let first = number("KNOT_FILES_SEED").unwrap_or(default_seed);
    let time = Duration::from_secs(number("KNOT_FILES_SECONDS").unwrap_or(0));
    // The first story may have to wait for other tests.
    let mut began = None;
    for seed in first.. {
        let story = Story::random(seed);
        let mut report = Report { engine, seed, story: &story, begun: 0 };
        let Some(pair) = Pair::start(engine, story.retention_hours) else { return };
        let began = began.get_or_insert_with(Instant::now);
        play(pair, &story, &mut report.begun);
        println!("{engine:?}, seed {seed}: {} steps, at {:.0?}", report.begun, began.elapsed());
        if began.elapsed() >= time {
            return;
        }
    }
}

fn play(mut pair: Pair, story: &Story, begun: &mut usize) {
    pair.create("generated/image.sh", story.user, &story.template(0));
    let (mut root, mut is_exact) = (pair.root(), true);
    // The judge needs a running space, so it sees the steps up to the next start as one.
    for steps in story.steps.split_inclusive(|step| step.state != State::StaysStopped) {
        edit(&root, steps[0].edits);
        let reference = Reference::of(&root);
        for step in steps {
            *begun += 1;
            take(&mut pair, step, &story.template(*begun));
        }
        pair.knot("space start SPACE");
        root = pair.root();
        let stays = steps.iter().all(|step| step.action.changes_template());
        let differences =
            reference.differences(&root, if stays { Devices::Kept } else { Devices::Optional });
        // Later steps have their own references, so they can still show other faults.
        if !differences.is_empty() {
            is_exact = false;
            println!("the files differ after step {begun}, {steps:?}:\n{}", differences.join("\n"));
        }
    }
    assert!(is_exact, "the files have changed: see above");
}

fn take(pair: &mut Pair, step: &Step, template: &str) {
    let runs = step.state == State::Running;
    if !runs {
        pair.knot("space stop SPACE");
    }
    match step.action {
        Action::NewLimit | Action::NewContainer | Action::NewVolume => {
            pair.apply(template);
            if runs {
                pair.knot("space restart SPACE");
            }
        }
        Action::Copy => pair.copy(),
        Action::Move => pair.move_away(),
        Action::Restore => {
            pair.back_up();
            if runs {
                // The restore must undo these edits.
                edit(&pair.root(), !step.edits);
            }
            pair.knot("backup restore SPACE");
        }
        Action::Recover => {
            pair.back_up();
            pair.recover();
        }
        Action::Undelete => pair.undelete(),
    }
}

fn edit(root: &Path, seed: u64) {
    let mut script = Command::new(source("generated/edit.py"));
    succeed(script.arg(root).arg(seed.to_string()).args(story::VOLUMES));
}

/// Prints the seed and the steps so far if the test fails.
struct Report<'a> {
    engine: Engine,
    seed: u64,
    story: &'a Story,
    begun: usize,
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self { engine, seed, story, begun } = self;
            println!("KNOT_FILES_SEED={seed} fails on {engine:?}, as user {}, after:", story.user);
            for Step { action, state, .. } in &story.steps[..*begun] {
                println!("  {action:?}, {state:?}");
            }
        }
    }
}
