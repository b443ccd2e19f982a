//! Volumes that a rebuild leaves unused.

use knot_test_support::{images::Layer, wait::eventually};
use serde_json::json;

use super::{
    scene::{COMPOSE, Scene, assert_has},
    services::{take_back, with_compose},
};
use crate::recovery::volumes::fixture::set_aside;

#[test]
#[ignore = "slow"]
fn a_renamed_service_gets_its_rows_back_from_the_list_in_the_notice() {
    let Some(scene) = Scene::shared() else { return };
    let image = scene.registry.push_image(
        "rows",
        &[Layer::Base],
        json!({"Volumes": {"/data": {}, "/spare": {}}}),
    );
    let compose = |service: &str| {
        format!(
            "services:
  app:
    image: '{}'
    command: sleep 9999
    volumes: ['..:/workspaces/app']
  {service}:
    image: {image}
    command: sh -c 'echo {service} >> /data/rows; exec busybox httpd -fp 8000 -h /data'
",
            scene.image
        )
    };
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &*compose("db"))]);
    let space = scene.create_saved();
    let rows = |service: &str| {
        let read = format!("wget -qO- {service}:8000/rows");
        eventually("the service", || scene.try_shell(&space, &read).ok())
    };
    assert_eq!(rows("db"), "db\n");

    scene.write(&space, COMPOSE, compose("postgres"));
    scene.rebuild(&space);
    scene.wait_until_saved(&space);
    assert_eq!(rows("postgres"), "postgres\n");
    let parts = ["was created for service postgres", "volumes that no service uses"];
    let shown = scene.knot(&format!("space show {space}"));
    assert_has(&shown, &parts);
    let all = set_aside(&scene.site.cluster.get(0, &format!("/spaces/{space}/backups")).ok());
    let names = Vec::from_iter(all.iter().filter_map(|one| one["name"].as_str()));
    let named = |start: &str| names.iter().copied().find(|name| name.starts_with(start));
    assert_eq!(named("image-db-spare-"), None, "an empty volume is kept");
    let name = named("image-db-data-").expect("the volume is not listed");
    let local = tempfile::tempdir().unwrap();
    scene.knot(&format!("cp --unused {space}:/.volumes/{name}/rows {}", local.path().display()));
    assert_eq!(std::fs::read_to_string(local.path().join("rows")).unwrap(), "db\n");
    let found = all.iter().find(|one| one["name"] == name).unwrap();
    let (id, target) = (found["set"]["id"].as_str().unwrap(), found["target"].as_str().unwrap());
    scene.knot(&format!("backup restore {space} --backup {id} --volume {name}"));
    assert_eq!(rows("postgres"), "db\npostgres\n");
    let listed = scene.knot("volume ls");
    let is_its_row = |row: &str| row.split_whitespace().take(2).eq([name, space.as_str()]);
    assert!(!listed.lines().any(is_its_row), "{listed}");
    let shown = scene.knot(&format!("space show {space}"));
    assert!(!shown.contains("no service uses"), "{shown}");

    // The replaced files are set aside in turn.
    take_back(&scene, &space, target, target);
    assert_eq!(rows("postgres"), "postgres\npostgres\n");
}
