//! Generated projects behave as under `docker compose up`. Each container reports who answers each name and port, and
//! which files it sees. Run this test with `.ci/docker-28 run`.
//!
//! `KNOT_PROJECTS_SEED` sets the seed of the first project, and `KNOT_PROJECTS_COUNT` the number of projects. This file
//! only starts the servers: the generator, the probe and the comparison are scripts in `generated/`.

use std::{env, path::Path, process::Command};

use knot_test_support::engine::have_programs;

use super::{
    scene::{APP, DEVCONTAINER, Scene},
    site::Site,
};

const COMPOSE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools/compose/bin/docker-compose");
const COMPARE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/repositories/generated/compare.py");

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
    // The script puts its repositories next to this one.
    scene.forge.commit(APP, &[("README", "hello\n")]);
    let repository = scene.forge.git(APP, &["rev-parse", "--absolute-git-dir"]);

    let knot = scene.site.cluster.client(0);
    let mut compare = Command::new(COMPARE);
    compare.envs(knot.get_envs().filter_map(|(name, value)| Some((name, value?))));
    compare.env("HOME", scene.site.cluster.directory.path()).env_remove("XDG_CONFIG_HOME");
    compare.arg(knot.get_program()).arg(COMPOSE);
    compare.arg(scene.registry.host()).arg(&scene.template_image);
    compare.arg(Path::new(&repository).parent().unwrap()).arg(scene.forge.url("team"));
    assert!(compare.status().unwrap().success(), "the comparison has failed: see above");
}
