//! Only a rebuild reads the checkout. Every other start uses the applied configuration.

use knot_test_support::{images::Layer, wait::eventually};
use serde_json::{Value, json};

use super::{
    scene::{COMPOSE, CONFIG, DEVCONTAINER, Scene, assert_has},
    services::with_compose,
    site::Site,
};

#[test]
#[ignore = "slow"]
fn copies_moves_and_restores_ignore_the_checkout() {
    let lines = format!("persist: all\n{DEVCONTAINER}");
    let Some(mut scene) = Scene::new(Site::machines(2, "docker"), &lines) else { return };
    let first = scene.image.clone();
    let settings = json!({"Env": ["IMAGE=second"]});
    let second = scene.registry.push_image("second", &[Layer::Base, Layer::Unique], settings);
    let compose = |image: &str, service: &str| {
        format!(
            "services:
  app:
    image: '{image}'
    volumes: ['..:/workspaces/app']
  {service}:
    image: '{first}'
    command: sh -c 'echo row >> /data/rows; exec busybox httpd -fp 5432 -h /data'
    volumes: ['{service}:/data']
volumes:
  {service}:
"
        )
    };
    let config = with_compose(json!({"postCreateCommand": "echo once >> /etc/created"}));
    scene.commit(&config, &[(COMPOSE, &compose(&first, "db"))]);
    let space = scene.create_saved();
    // Each start of the service adds a row.
    let check = |scene: &Scene, space: &str, rows: usize| {
        let read = "test ! -e /unique && echo $IMAGE && cat /etc/created && wget -qO- db:5432/rows";
        let printed = eventually("the service", || scene.try_shell(space, read).ok());
        assert_eq!(printed, format!("repository\nonce\n{}", "row\n".repeat(rows)));
        scene.wait_until_running(space);
        scene.wait_until(space, "the offer to rebuild", |shown| {
            shown["repository"]["rebuild_available"] == true
        });
    };

    // The checkout renames the service, and names another image.
    scene.write(&space, COMPOSE, compose(&second, "postgres"));
    check(&scene, &space, 1);
    scene.knot(&format!("space copy {space} twin"));
    scene.adopt("twin");
    check(&scene, "twin", 2);
    scene.knot("space stop twin");

    scene.write(&space, CONFIG, "{");
    scene.knot(&format!("space move {space} --to beta"));
    scene.through = 1;
    check(&scene, &space, 2);
    scene.write(&space, CONFIG, &config);
    scene.knot(&format!("space restart {space}"));
    check(&scene, &space, 3);

    scene.knot(&format!("backup now {space}"));
    let backups = scene.site.cluster.get(1, &format!("/spaces/{space}/backups")).ok();
    let backup = backups["backups"][0]["id"].as_str().unwrap();
    scene.rebuild(&space);
    scene.wait_until_saved(&space);
    assert_eq!(scene.shell(&space, "test -e /unique && echo $IMAGE"), "second\n");
    scene.knot(&format!("backup restore {space} --backup {backup}"));
    check(&scene, &space, 4);

    scene.knot(&format!("space delete {space}"));
    let undeleted: Value =
        serde_json::from_str(&scene.knot(&format!("undelete space {space} --json"))).unwrap();
    let space = undeleted["id"].as_str().unwrap();
    scene.adopt(space);
    scene.knot(&format!("space start {space}"));
    check(&scene, space, 5);

    // Without its system, a start promises only the volumes.
    scene.knot(&format!("host-policy deny registry:{}", scene.registry.host()));
    scene.try_knot(&format!("space restart {space}")).ok();
    scene.wait_for_notice(space);
    let shown = scene.knot(&format!("space show {space}"));
    assert_has(&shown, &["only /", "a stop keeps only volumes"]);
    assert!(!shown.contains("everything except"), "{shown}");
}
