//! knot counts what engines hold of a space, frees all of it in the end, and reports a full engine.

use std::fs;

use knot_test_support::{debian::try_docker, engine::labelled, wait::eventually};
use serde_json::json;

use super::small_engine::{self, leave_free, make_room};
use crate::repositories::{
    scene::{DEVCONTAINER, Scene},
    site::Site,
    systems::{as_root, running},
};

/// Waits until the admin's disk usage in MiB meets a condition, and returns it.
#[track_caller]
fn wait_for_usage(scene: &Scene, what: &str, holds: impl Fn(u64) -> bool) -> u64 {
    eventually(what, || {
        let limits = scene.site.cluster.get(scene.through, "/me/limits").ok();
        let disk = limits["usage"].as_array()?.iter().find(|one| one["resource"] == "disk")?;
        Some(disk["used"].as_u64()? >> 20).filter(|used| holds(*used))
    })
}

#[track_caller]
fn wait_for_doctor(scene: &Scene, what: &str, holds: impl Fn(&str) -> bool) {
    eventually(what, || {
        let report = scene.site.cluster.servers[0].doctor();
        holds(&report).then_some(())
    });
}

/// Returns the containers, volumes and images of spaces on the engine of a server.
fn held(scene: &Scene, n: usize) -> Vec<String> {
    let host = scene.site.engine_of(n);
    let list = |arguments: &[&str]| try_docker(Some(&host), arguments).unwrap();
    let images = list(&["images", "--all", "--format={{.Repository}}:{{.Tag}}"]);
    let is_made =
        |name: &&str| ["/space-", "/system:", "<none>"].iter().any(|one| name.contains(one));
    let containers = list(&["ps", "--all", "--format={{.Names}}"]);
    let mut all = labelled(Some(&host), "volume", "knot.volume");
    all.extend(containers.lines().chain(images.lines().filter(is_made)).map(str::to_owned));
    all
}

#[track_caller]
fn wait_until_empty(scene: &Scene, n: usize) {
    let mut last = Vec::new();
    eventually("an empty engine", || {
        let now = held(scene, n);
        if now != last {
            println!("engine {n} holds {now:?}");
        }
        last = now;
        last.is_empty().then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn engines_hold_nothing_of_deleted_spaces() {
    let lines = format!("{DEVCONTAINER}volumes: {{data: /data}}\n");
    let Some(mut scene) = as_root(Site::machines(2, "docker"), &lines) else { return };
    // Each backup of a repository's system would read its whole image.
    let file = scene.site.path(&scene.name);
    let template = fs::read_to_string(&file).unwrap().replace("interval: 1d", "enabled: false");
    scene.site.cluster.apply(0, &template);
    scene.commit(&json!({"image": scene.image, "postCreateCommand": "date > /created"}), &[]);
    let recovered = scene.create_saved();
    let moved = running(&scene);
    scene.shell(
        &moved,
        "head -c 8388608 /dev/urandom | tee /file > /data/file; truncate -s 1G /holes",
    );
    scene.knot(&format!("space stop {moved}"));
    let first = wait_for_usage(&scene, "the files", |used| used >= 16);
    scene.knot(&format!("space copy {moved} twin --no-start"));
    scene.knot(&format!("space move {moved} --to beta"));
    // The copy, and the archives with the agent in their system. Holes take no room.
    let used = wait_for_usage(&scene, "the copy and the archives", |used| used >= first + 32);
    assert!(used < 1_000, "{used} MiB");
    scene.through = 1;
    scene.knot(&format!("space start {moved}"));
    scene.rebuild(&moved);

    scene.site_mut().cluster.kill(0);
    eventually("the loss", || (scene.space(&recovered)["home_reachable"] == false).then_some(()));
    scene.knot(&format!("space recover {recovered} --with-empty-volumes --yes"));
    scene.wait_until_saved(&recovered);
    for space in [&recovered, &moved, "twin"] {
        scene.site.cluster.delete_space(1, space).ok();
    }
    wait_until_empty(&scene, 1);
    scene.site_mut().cluster.run(0);
    wait_until_empty(&scene, 0);
}

#[test]
#[ignore = "slow"]
fn committed_layers_count_and_doctor_reports_a_full_engine() {
    let Some(mut scene) = as_root(small_engine::site(), "") else { return };
    let space = running(&scene);
    scene.shell(&space, "head -c 41943040 /dev/urandom > /file");
    // As release 0.2.0 did at each new setting.
    let container = scene.container(&space);
    let system =
        scene.docker(&["inspect", "--format={{index .Config.Labels \"knot.system\"}}", &container]);
    let layers = format!("localhost/knot/system:{}", system.trim().replace('-', ""));
    scene.docker(&["commit", &container, &layers]);
    scene.shell(&space, "rm /file");
    scene.knot(&format!("space stop {space}"));
    scene.site_mut().cluster.kill(0);
    scene.site_mut().cluster.run(0);
    wait_for_usage(&scene, "the layers", |used| used > 40);

    leave_free(&scene.site, 200 << 20);
    wait_for_doctor(&scene, "a warning", |report| {
        report.contains("engine of alpha has at most 256 MiB")
    });
    leave_free(&scene.site, 0);
    let failed = scene.create_with("");
    let problems = ["engine of alpha has a full disk", "failed because of their engine"];
    wait_for_doctor(&scene, "the problems", |report| {
        problems.iter().all(|one| report.contains(one))
    });
    make_room(&scene.site);
    scene.knot(&format!("space start {failed}"));
    wait_for_doctor(&scene, "their end", |report| !problems.iter().any(|one| report.contains(one)));
}
