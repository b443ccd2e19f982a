//! The home stops a working space for a restart only if the space can start again.

use knot_test_support::images::Layer;
use serde_json::json;

use super::small_engine;
use crate::repositories::{
    scene::{Scene, assert_has},
    site::Site,
    systems::{as_root, running},
};

const ALL: &str = "persist: all\n";

/// Asserts that a request fails with these words, which the space then shows, and that nothing has stopped.
#[track_caller]
fn assert_refused(scene: &Scene, verb: &str, space: &str, words: &[&str]) {
    scene.shell(space, "touch /tmp/alive");
    let printed = scene.try_knot(&format!("space {verb} {space}")).unwrap_err();
    assert_has(&printed, &[&format!("the {verb} was refused")]);
    assert_has(&printed, words);
    assert_has(&scene.space(space)["cause"], words);
    scene.shell(space, "rm /tmp/alive");
}

#[test]
#[ignore = "slow"]
fn a_broken_image_stops_nothing_and_no_rebuild_stays_pending() {
    let Some(mut scene) = as_root(Site::docker(2), "") else { return };
    let (space, good) = (running(&scene), scene.image.clone());
    scene.through = 1;
    scene.shell(&space, "echo work > /notes");
    scene.wait_until_running(&space);
    let typo = good.replace("/repository:", "/typo:");
    let ghost = scene.registry.push_image("ghost", &[Layer::Base], json!({"User": "casper"}));
    let apply = |scene: &mut Scene, image: &str, lines: &str| {
        image.clone_into(&mut scene.template_image);
        scene.apply(&format!("{ALL}{lines}")).unwrap();
    };

    apply(&mut scene, &good, &format!("services: {{db: {{image: '{typo}'}}}}\n"));
    assert_refused(&scene, "restart", &space, &["service db", &typo]);
    apply(&mut scene, &good, "volumes: {data: /etc/passwd/data}\n");
    assert_refused(&scene, "restart", &space, &["volume data", "has the file /etc/passwd;"]);
    apply(&mut scene, &ghost, "");
    assert_refused(&scene, "restart", &space, &["casper"]);
    apply(&mut scene, &typo, "");
    for verb in ["restart", "restart", "rebuild"] {
        assert_refused(&scene, verb, &space, &[&typo]);
    }
    scene.knot(&format!("backup now {space}"));
    let other = &scene.site.cluster.servers[1].name;
    for request in [format!("space move {space} --to {other}"), format!("backup restore {space}")] {
        assert_has(scene.try_knot(&request).unwrap_err(), &["keeps running", &typo]);
    }
    apply(&mut scene, &good, "");
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.space(&space)["cause"], json!(null));
    assert_eq!(scene.shell(&space, "cat /notes"), "work\n");

    apply(&mut scene, &typo, "");
    scene.knot(&format!("space stop {space}"));
    assert_has(scene.try_knot(&format!("space rebuild {space}")).unwrap_err(), &[&typo]);
    apply(&mut scene, &good, "");
    scene.knot(&format!("space start {space}"));
    assert_eq!(scene.shell(&space, "cat /notes"), "work\n");
}

#[test]
#[ignore = "slow"]
fn only_a_new_container_needs_room_and_holes_need_none() {
    let Some(scene) = as_root(small_engine::site(), "") else { return };
    let space = running(&scene);
    scene.shell(&space, "head -c 200000000 /dev/urandom > /large; truncate -s 1G /sparse");
    // Each helper that runs meanwhile needs room for an unoptimised agent.
    small_engine::leave_free(&scene.site, 120_000_000);

    scene.apply(&format!("{ALL}volumes: {{data: /data}}\n")).unwrap();
    for verb in ["restart", "rebuild"] {
        assert_refused(&scene, verb, &space, &["MiB free", "delete files"]);
    }
    scene.apply(&format!("{ALL}memory: 300m\n")).unwrap();
    scene.knot(&format!("space restart {space}"));
    scene.knot(&format!("space stop {space}"));
    scene.docker(&["network", "prune", "--force"]);
    scene.knot(&format!("space start {space}"));

    scene.shell(&space, "rm /large");
    scene.apply(&format!("{ALL}volumes: {{data: /data}}\n")).unwrap();
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, "test -d /data; stat -c '%s %b' /sparse"), "1073741824 0\n");
}
