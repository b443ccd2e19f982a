//! Generated projects behave as under Docker Compose: at their first start, and through a history of edits, restarts
//! and rebuilds. Each container reports who answers each name and port, and which files it sees.
//!
//! `KNOT_PROJECTS_SEED` sets the seed of the first project, and `KNOT_PROJECTS_COUNT` the number of projects.
//! `KNOT_HISTORIES_SEED` and `KNOT_HISTORIES_COUNT` do that for histories; `KNOT_HISTORIES_JOBS` run at once.
//! This file only starts the servers: the generators, the probe and the comparisons are scripts in `generated/`.

use std::{env, path::Path, process::Command};

use knot_test_support::engine::have_programs;

use super::{
    scene::{APP, DEVCONTAINER, Scene},
    site::Site,
};

const COMPOSE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools/compose/bin/docker-compose");
const SCRIPTS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/repositories/generated");

/// Run this test with `.ci/docker-28 run`.
#[test]
#[ignore = "slow"]
fn projects_behave_as_under_compose() {
    if env::var_os("KNOT_TEST_DOCKER_28").is_none() {
        let why = "this test needs the engine of `.ci/docker-28 run`";
        assert!(env::var_os("CI").is_none(), "{why}");
        return eprintln!("SKIPPED: {why}");
    }
    if !have_programs(&["python3", COMPOSE]) {
        return;
    }
    let Some(scene) = Scene::new(Site::docker(1), DEVCONTAINER) else { return };
    compare(&scene, "compare.py");
}

/// Each server has its own engine, so that files and images really move. Compose uses the first one.
#[test]
#[ignore = "slow"]
fn histories_behave_as_under_compose() {
    if !have_programs(&["python3", COMPOSE]) {
        return;
    }
    let Some(scene) = Scene::new(Site::docker_28(2), DEVCONTAINER) else { return };
    compare(&scene, "compare_histories.py");
}

fn compare(scene: &Scene, script: &str) {
    // The script puts its repositories next to this one.
    scene.forge.commit(APP, &[("README", "hello\n")]);
    let repository = scene.forge.git(APP, &["rev-parse", "--absolute-git-dir"]);

    let knot = scene.site.cluster.client(0);
    let mut compare = Command::new(Path::new(SCRIPTS).join(script));
    compare.envs(knot.get_envs().filter_map(|(name, value)| Some((name, value?))));
    compare.env("HOME", scene.site.cluster.directory.path()).env_remove("XDG_CONFIG_HOME");
    compare.envs(scene.site.engine().map(|host| ("DOCKER_HOST", host)));
    compare.arg(knot.get_program()).arg(COMPOSE);
    compare.arg(scene.registry.host()).arg(&scene.template_image);
    compare.arg(Path::new(&repository).parent().unwrap()).arg(scene.forge.url("team"));
    assert!(compare.status().unwrap().success(), "the comparison has failed: see above");
}
