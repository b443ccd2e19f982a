//! Volumes that a rebuild leaves unused.

use knot_test_support::{images::Layer, wait::eventually};
use serde_json::json;

use super::{
    scene::{COMPOSE, Scene, assert_has},
    services::with_compose,
};

#[test]
#[ignore = "slow"]
fn a_renamed_service_gets_its_rows_back_by_the_command_in_the_notice() {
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
    let follow_notice = || {
        let shown = scene.space(&space)["cause"].as_str().unwrap().to_owned();
        let command = shown.split('`').find(|part| part.starts_with("knot volume reattach"));
        scene.knot(command.expect(&shown).trim_start_matches("knot "));
    };
    assert_eq!(rows("db"), "db\n");

    scene.write(&space, COMPOSE, compose("postgres"));
    scene.rebuild(&space);
    scene.wait_until_saved(&space);
    assert_eq!(rows("postgres"), "postgres\n");
    let parts = ["was created for service postgres", "the volume image-db-data-"];
    let shown = scene.knot(&format!("space show {space}"));
    assert_has(&shown, &parts);
    assert!(!shown.contains("image-db-spare-"), "an empty volume is announced: {shown}");
    let mut words = shown.split_whitespace();
    let unused = words.find(|word| word.contains(":/.volumes/image-db-data-")).expect(&shown);
    let local = tempfile::tempdir().unwrap();
    scene.knot(&format!("cp --unused {unused}/rows {}", local.path().display()));
    assert_eq!(std::fs::read_to_string(local.path().join("rows")).unwrap(), "db\n");
    follow_notice();
    assert_eq!(rows("postgres"), "db\npostgres\n");
    let (_, name) = unused.split_once(":/.volumes/").unwrap();
    let listed = scene.knot("volume ls");
    let is_its_row = |row: &str| row.split_whitespace().take(2).eq([name, space.as_str()]);
    assert!(!listed.lines().any(is_its_row), "{listed}");
    // The replaced files are now the unused ones.
    follow_notice();
    assert_eq!(rows("postgres"), "postgres\npostgres\n");

    // Nothing is left of a replaced volume that was never written.
    let shown = scene.knot(&format!("space show {space}"));
    let mut words = shown.split_whitespace();
    let unused = words.find(|word| word.contains(":image-")).expect(&shown);
    let listed = scene.knot(&format!("space services {space}"));
    let spare =
        listed.split([' ', ',', '\n']).find(|word| word.contains("-spare-")).expect(&listed);
    scene.knot(&format!("volume reattach {unused} --to {spare}"));
    let shown = scene.knot(&format!("space show {space}"));
    assert!(!shown.contains("no service uses it"), "{shown}");
}
