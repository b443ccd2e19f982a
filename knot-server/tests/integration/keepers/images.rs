//! A keeper holds the images of a space. Each server has an engine of its own.

use knot_test_support::{debian::try_docker, wait::eventually};
use serde_json::{Value, json};

use crate::{
    files::images::build,
    repositories::{
        scene::{DEVCONTAINER, Scene},
        site::Site,
        systems::{as_root, running},
    },
};

fn show(scene: &Scene, space: &str) -> Value {
    scene.site.cluster.get(scene.through, &format!("/spaces/{space}?files=true")).ok()
}

fn docker(scene: &Scene, n: usize, arguments: &[&str]) -> String {
    try_docker(Some(&scene.site.engine_of(n)), arguments).unwrap()
}

fn kept_images(scene: &Scene, n: usize) -> usize {
    docker(scene, n, &["images", "--format={{.Repository}}"]).matches("/kept-").count()
}

/// Stops a space, and waits until its keeper has its last files and two images. Further requests go to the keeper.
fn stop_and_keep(scene: &mut Scene, space: &str) {
    scene.knot(&format!("space stop {space}"));
    let keeper = eventually("the keeper to have all", || {
        let (files, cluster) = (show(scene, space)["files"].take(), &scene.site.cluster);
        let n = cluster.servers.iter().position(|server| files["keeper"] == server.name)?;
        let listed = cluster.get(n, &format!("/spaces/{space}/backups")).ok();
        // If its list lags, it begins with the last copy of an earlier home.
        let newest = listed["backups"].as_array()?.iter().find(|one| one["set_aside"].is_null())?;
        let is_last = newest["reason"] == "stopped" && newest["keeper"] == files["keeper"];
        (is_last && kept_images(scene, n) >= 2).then_some(n)
    });
    scene.through = keeper;
}

/// Deletes the home's disk, prunes the keeper's engine, and continues there.
fn lose_home(scene: &mut Scene, space: &str) {
    let home = scene.through;
    stop_and_keep(scene, space);
    scene.site_mut().lose_disk(home);
    docker(scene, scene.through, &["system", "prune", "--force"]);
    eventually("the offer", || show(scene, space)["continuation"].is_object().then_some(()));
    scene.knot(&format!("space continue {space}"));
    scene.wait_until_running(space);
}

#[test]
#[ignore = "slow"]
fn a_pruned_system_returns_from_the_keeper_with_its_image() {
    let Some(mut scene) = as_root(Site::keepers(2), "") else { return };
    build(&scene, &scene.image, "1");
    scene.registry.stop();
    let space = running(&scene);
    scene.shell(&space, "echo rows > /etc/db");
    stop_and_keep(&mut scene, &space);
    scene.docker(&["system", "prune", "--all", "--force"]);
    scene.knot(&format!("space start {space}"));
    scene.wait_until_running(&space);
    assert_eq!(scene.shell(&space, "cat /etc/db /version"), "rows\n1\n");

    scene.knot("keepers off");
    eventually("the keeper to release the images", || (kept_images(&scene, 1) == 0).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_keeper_holds_the_images_of_a_space_whose_backups_are_in_the_store() {
    let Some(mut scene) = as_root(Site::keepers(2), "") else { return };
    scene.site.cluster.set_up_store();
    build(&scene, &scene.image, "1");
    scene.registry.stop();
    let space = running(&scene);
    scene.shell(&space, "echo rows > /etc/db");
    scene.knot(&format!("space stop {space}"));
    eventually("the last backup and the images", || {
        let listed = scene.site.cluster.get(0, &format!("/spaces/{space}/backups")).ok();
        let newest = listed["backups"].as_array()?.iter().find(|one| one["set_aside"].is_null())?;
        let is_stored = newest["reason"] == "stopped" && newest["keeper"].is_null();
        (is_stored && kept_images(&scene, 1) >= 2).then_some(())
    });
    scene.docker(&["system", "prune", "--all", "--force"]);
    scene.knot(&format!("space start {space}"));
    scene.wait_until_running(&space);
    assert_eq!(scene.shell(&space, "cat /etc/db /version"), "rows\n1\n");
}

#[test]
#[ignore = "slow"]
fn the_space_of_a_repository_continues_twice_without_its_registry_and_its_forge() {
    let lines = format!("persist: all\n{DEVCONTAINER}");
    let Some(mut scene) = Scene::new(Site::keepers(3), &lines) else { return };
    scene.commit(&json!({"image": scene.image, "onCreateCommand": "echo created >> /etc/db"}), &[]);
    let space = scene.create_saved();
    scene.registry.stop();
    scene.forge.stop();
    for work in ["first", "second"] {
        scene.shell(&space, &format!("echo {work} >> /etc/db"));
        lose_home(&mut scene, &space);
    }
    assert_eq!(
        scene.shell(&space, "cat /etc/db; echo $IMAGE"),
        "created\nfirst\nsecond\nrepository\n"
    );
}
