//! Copies of spaces. `api` tests their rules.

use knot_test_support::{images::Layer, wait::eventually};
use serde_json::json;

use super::{
    scene::Scene,
    site::Site,
    systems::{as_root, running},
};

const PSQL: &str = "psql -h /tmp -qAtc";

#[test]
#[ignore = "slow"]
fn copy_while_writing() {
    let Some(mut scene) = as_root(Site::shared(), "") else { return };
    scene.template_image = scene.registry.push_image(
        "db",
        &[Layer::Base, Layer::Postgres],
        json!({"User": "postgres"}),
    );
    scene.apply("persist: all\ncommand: [run-postgres]\n").unwrap();
    let space = running(&scene);
    let ask = |space: &str, query: &str| {
        eventually(query, || scene.try_shell(space, &format!("{PSQL} '{query}'")).ok())
    };
    ask(&space, "create table accounts as select n, 0 as money from generate_series(1, 2000) n");
    let pay =
        "update accounts set money = money + case when n % 2 = 0 then 1 else -1 end; checkpoint";
    scene
        .shell(&space, &format!("(while {PSQL} '{pay}'; do :; done) >/dev/null 2>&1 </dev/null &"));
    let most =
        |space: &str| ask(space, "select max(money) from accounts").trim().parse::<u64>().unwrap();
    let before = eventually("payments", || Some(most(&space)).filter(|most| *most > 2));

    let copy = format!("{}-copy", scene.name);
    scene.knot(&format!("space copy {space} {copy}"));
    scene.adopt(&copy);
    assert_eq!(
        ask(&copy, "select count(*), sum(money), count(distinct abs(money)) from accounts"),
        "2000|0|1\n"
    );
    let copied = most(&copy);
    assert!(copied >= before);
    eventually("the original to continue", || (most(&space) > copied + 2).then_some(()));

    // This file changes during each reading, so only a pause makes the backup complete.
    let churn = "head -c 20000000 /dev/zero > ~/busy; (while :; do echo >> ~/busy; done) >/dev/null 2>&1 </dev/null &";
    scene.shell(&copy, churn);
    scene.knot(&format!("backup now {copy}"));
}

#[test]
#[ignore = "slow"]
fn a_stopped_copy_is_a_point_to_return_to() {
    let Some(scene) = Scene::new(Site::shared(), "volumes: {home: /home/dev}\n") else { return };
    let (space, copy) = (running(&scene), format!("{}-copy", scene.name));
    scene.shell(&space, "echo good > ~/notes");
    scene.knot(&format!("space copy {space} {copy} --no-start"));
    scene.adopt(&copy);
    scene.shell(&space, "echo broken > ~/notes");
    scene.knot(&format!("space delete {space}"));
    scene.knot(&format!("space start {copy}"));
    assert_eq!(scene.shell(&copy, "cat ~/notes; touch ~/writable"), "good\n");
}

#[test]
#[ignore = "slow"]
fn an_isolated_local_space_is_copied_while_it_runs() {
    let Some(scene) = Scene::new(Site::machines(1, "local"), "") else { return };
    let (space, copy) = (running(&scene), format!("{}-copy", scene.name));
    scene.shell(&space, "echo good > ~/notes");
    scene.knot(&format!("space copy {space} {copy} --timeout 1m"));
    scene.adopt(&copy);
    for space in [space, copy] {
        assert_eq!(scene.shell(&space, "cat ~/notes"), "good\n");
    }
}
