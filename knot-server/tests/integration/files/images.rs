//! The image below a system is part of its files.

use knot_test_support::{images::Layer, wait::eventually};
use serde_json::json;

use crate::repositories::{
    scene::{DEVCONTAINER, Scene, assert_has},
    site::Site,
    systems::{as_root, running},
};

const ALL: &str = "persist: all\n";
const WRITE: &str = "echo rows > /etc/db";
const READ: &str = "test ! -e /.previous/etc/db; cat /etc/db";

/// Gives a name to a new image that only the first server's engine has. Its file `/version` has this text.
pub(crate) fn build(scene: &Scene, name: &str, version: &str) {
    let script = format!("echo {version} > /version");
    let container = scene.docker(&["create", "--network=none", &scene.image, "sh", "-c", &script]);
    scene.docker(&["start", "--attach", container.trim()]);
    scene.docker(&["commit", container.trim(), name]);
    scene.docker(&["rm", container.trim()]);
}

/// Backs a space up, and kills its home.
fn kill_home(scene: &mut Scene, space: &str) {
    scene.knot(&format!("backup now {space}"));
    scene.through = 1;
    eventually("the backup", || {
        scene.knot(&format!("backup ls {space}")).contains("requested").then_some(())
    });
    scene.site_mut().cluster.kill(0);
    eventually("the loss", || (scene.space(space)["home_reachable"] == false).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_move_brings_images_that_only_the_home_has_or_fails_before_the_stop() {
    let Some(mut scene) = as_root(Site::machines(2, "docker"), "") else { return };
    let [name, of_service] =
        ["team", "db"].map(|name| format!("{}/{name}:1", scene.registry.host()));
    build(&scene, &name, "1");
    build(&scene, &of_service, "db1");
    scene.template_image.clone_from(&name);
    let service = format!(
        "services:\n  db:\n    image: {of_service}\n    \
         command: [sh, -c, 'cat /version >> /starts; trap exit TERM; httpd -p 8000; sleep 999 & wait']\n    \
         health: wget -qO- 127.0.0.1:8000/starts\nstartup_script: 'true'\n"
    );
    scene.apply(&format!("{ALL}{service}")).unwrap();
    let space = running(&scene);
    scene.shell(&space, WRITE);
    build(&scene, &of_service, "db2");

    let missing = format!("{name}0");
    scene.template_image.clone_from(&missing);
    scene.apply(&format!("{ALL}{service}")).unwrap();
    let before = scene.space(&space)["generation"].clone();
    let refusal = scene.try_knot(&format!("space move {space} --to beta")).unwrap_err();
    assert_has(refusal, &["cannot continue on the target", &missing]);
    assert_eq!(scene.wait_until_running(&space)["generation"], before);

    scene.template_image.clone_from(&name);
    scene.apply(&format!("{ALL}{service}")).unwrap();
    build(&scene, &name, "2");
    scene.registry.stop();
    let read = format!("{READ} /version; wget -qO- db:8000/starts");
    scene.knot(&format!("space move {space} --to beta"));
    assert_eq!(scene.shell(&space, &read), "rows\n1\ndb1\ndb1\n");
    scene.knot(&format!("space move {space} --to alpha"));
    assert_eq!(scene.shell(&space, &read), "rows\n1\ndb1\ndb1\ndb1\n");
}

#[test]
#[ignore = "slow"]
fn a_registry_that_is_down_resets_nothing_but_a_rebuild_goes_on() {
    let Some(mut scene) = as_root(Site::machines(2, "docker"), "") else { return };
    let space = running(&scene);
    scene.shell(&space, WRITE);
    scene.registry.push_image("repository", &[Layer::Base, Layer::Unique], json!({}));
    // The second engine gets the new version only.
    scene.knot(&format!("space create other --template {} --server beta --start", scene.name));
    scene.registry.stop();
    kill_home(&mut scene, &space);
    let refusal = scene.try_knot(&format!("space recover {space}")).unwrap_err();
    assert_has(refusal, &["connection refused", "knot space rebuild"]);
    assert!(!scene.knot("volume ls").contains(".previous"));
    scene.knot(&format!("space rebuild {space}"));
    assert_eq!(scene.shell(&space, "cat /.previous/etc/db"), "rows\n");
}

#[test]
#[ignore = "slow"]
fn a_system_returns_with_the_home_that_has_its_image() {
    let Some(mut scene) = as_root(Site::machines(2, "docker"), "") else { return };
    build(&scene, &scene.image, "1");
    let space = running(&scene);
    scene.shell(&space, WRITE);
    scene.knot(&format!("space create witness --template {} --server alpha", scene.name));
    kill_home(&mut scene, &space);
    scene.knot(&format!("space recover {space}"));
    scene.shell(&space, "test ! -e /etc/db; echo since > /etc/later");
    scene.site_mut().cluster.run(0);
    eventually("the home", || (scene.space("witness")["home_reachable"] == true).then_some(()));
    assert_has(scene.knot(&format!("space restart {space}")), &["image is back", "/.previous"]);
    let read = format!("{READ} /version /.previous/etc/later");
    assert_eq!(scene.shell(&space, &read), "rows\n1\nsince\n");
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, &read), "rows\n1\nsince\n");
}

#[test]
#[ignore = "slow"]
fn a_variable_announces_its_reset_and_undoes_it_until_a_rebuild() {
    let Some(mut scene) = as_root(Site::docker(1), "") else { return };
    let first = scene.image.clone();
    let second = scene.registry.push_image("next", &[Layer::Base, Layer::Unique], json!({}));
    scene.knot(&format!("variable set image {first}"));
    "'${{ .var.image }}'".clone_into(&mut scene.template_image);
    scene.apply(ALL).unwrap();
    let space = running(&scene);
    scene.shell(&space, WRITE);
    assert_has(scene.knot(&format!("variable set image {second}")), &["resets the system"]);
    assert_has(scene.knot("space ls"), &["update available, which resets the system"]);
    assert_has(
        scene.knot(&format!("space move {space} --to beta --dry-run")),
        &["resets the system"],
    );
    scene.knot(&format!("space restart {space}"));
    scene.shell(&space, "test ! -e /etc/db; echo since > /etc/later");

    scene.knot(&format!("variable set image {first}"));
    scene.knot(&format!("space restart {space} --no-wait"));
    let log = scene.site.cluster.servers[0].data.with_extension("log");
    eventually("the return", || {
        std::fs::read_to_string(&log).unwrap().contains("bringing back").then_some(())
    });
    scene.site_mut().cluster.kill(0);
    scene.site_mut().cluster.run(0);
    scene.wait_until_running(&space);
    assert_eq!(scene.shell(&space, &format!("{READ} /.previous/etc/later")), "rows\nsince\n");

    scene.knot(&format!("variable set image {second}"));
    scene.rebuild(&space);
    scene.knot(&format!("space restart {space}"));
    scene.shell(&space, "test ! -e /etc/db; test ! -e /etc/later");
}

#[test]
#[ignore = "slow"]
fn a_copy_that_has_never_run_holds_its_image() {
    let Some(scene) = as_root(Site::machines(1, "docker"), "") else { return };
    build(&scene, &scene.image, "1");
    let space = running(&scene);
    scene.shell(&space, WRITE);
    scene.knot(&format!("space copy {space} point --no-start"));
    scene.adopt("point");
    scene.docker(&["pull", &scene.image]);
    scene.knot(&format!("space delete {space}"));
    eventually("the original to go", || scene.all("container").is_empty().then_some(()));
    scene.docker(&["image", "prune", "--force"]);
    scene.knot("space start point");
    assert_eq!(scene.shell("point", &format!("{READ} /version")), "rows\n1\n");
}

#[test]
#[ignore = "slow"]
fn a_denied_registry_resets_nothing() {
    let Some(scene) = Scene::new(Site::shared(), &format!("{ALL}{DEVCONTAINER}")) else { return };
    let image = scene.registry.push_image("own", &[Layer::Base, Layer::Unique], json!({}));
    scene.commit(&json!({"image": image}), &[]);
    let (space, host) = (scene.create_saved(), scene.registry.host());
    scene.shell(&space, WRITE);
    scene.knot(&format!("host-policy deny registry:{host}"));
    scene.try_knot(&format!("space restart {space}")).ok();
    assert_has(scene.wait_for_notice(&space), &["host-policy allow", "knot space restart"]);
    scene.shell(&space, "test ! -e /unique");
    scene.knot(&format!("host-policy allow registry:{host}"));
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, READ), "rows\n");
}
