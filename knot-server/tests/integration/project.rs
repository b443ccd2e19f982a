//! A real project on Docker 28: Vite, Django, two PostgreSQL servers on one port, Redis, and a worker on the app's image.
//!
//! `project/shop` is its repository, whose script `check` has the assertions. The test reads all of `project` at run time.

mod second_week;

use std::{fs, process::Command, time::Duration};

use knot_test_support::{commands::stdout, images::Layer, tools::tool, wait::bounded_by};
use serde_json::Value;

use crate::repositories::{
    scene::{APP, Scene},
    site::Site,
};

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration");
/// How long a start may take. With two builds and six containers, a busy machine comes close to the usual limit.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The images of `project/images.json`.
const IMAGES: [(&str, Layer); 4] = [
    ("python", Layer::Django),
    ("node", Layer::Vite),
    ("postgres", Layer::Postgres),
    ("redis", Layer::Redis),
];

#[test]
#[ignore = "run it with `.ci/release project`"]
fn a_real_project_works_and_outlasts_a_rebuild_and_a_move() {
    let Some(mut scene) = start() else { return };
    publish(&scene);

    let space = scene.create();
    run(&scene, &format!("space start {space}"));
    scene.wait_until_saved(&space);
    check(&scene, &space, "created");

    run(&scene, &format!("space rebuild {space}"));
    scene.wait_until_saved(&space);
    check(&scene, &space, "rebuilt");

    run(&scene, &format!("space move {space} --to beta"));
    scene.through = 1;
    scene.wait_until(&space, "the new home", |shown| shown["home"] == "beta");
    check(&scene, &space, "moved");
}

/// Starts two servers, each with its own Docker 28, unless a program is missing.
fn start() -> Option<Scene> {
    tool("project/installed")?;
    Scene::new(Site::docker_28(2), &read("template.yaml"))
}

/// Runs `knot`, which must succeed, and shows its progress.
fn run(scene: &Scene, line: &str) {
    let knot = scene.command(line).spawn().unwrap();
    let status = bounded_by(TIMEOUT, knot.id(), || knot.wait_with_output()).unwrap().status;
    assert!(status.success(), "{line}: {status}");
}

/// Runs a stage of the project's checks. knot may leave out only what is harmless.
fn check(scene: &Scene, space: &str, stage: &str) {
    println!("checking the {stage} space");
    scene.shell(space, &format!("./check {stage}"));
    let shown = scene.wait_until_running(space);
    for omission in shown["setup"]["omissions"].as_array().into_iter().flatten() {
        assert_eq!(omission["harmless"], true, "{omission}");
    }
}

/// Publishes the images, and commits the project.
fn publish(scene: &Scene) {
    let settings: Value = serde_json::from_str(&read("images.json")).unwrap();
    for (name, layer) in IMAGES {
        scene.registry.push_image(name, &[Layer::Base, layer], settings[name].clone());
    }
    let variables = format!("IMAGES={}\n", scene.image.rsplit_once('/').unwrap().0);
    let mut find = Command::new("find");
    let names =
        stdout(find.arg(format!("{TESTS}/project/shop")).args(["-type", "f", "-printf", "%P\n"]));
    let contents: Vec<_> = names.lines().map(|name| read(&format!("shop/{name}"))).collect();
    let mut files: Vec<_> = names.lines().zip(contents.iter().map(String::as_str)).collect();
    files.push((".devcontainer/.env", variables.as_str()));
    scene.forge.commit(APP, &files);
}

fn read(file: &str) -> String {
    fs::read_to_string(format!("{TESTS}/project/{file}")).expect(file)
}
