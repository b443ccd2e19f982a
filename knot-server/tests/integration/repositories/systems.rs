//! Spaces with `persist: all`.

use std::sync::Arc;

use knot_test_support::{debian::try_docker, images::Layer, wait::eventually};
use serde_json::{Value, json};

use super::{
    scene::{DEVCONTAINER, DOCKERFILE, Scene, assert_has},
    site::Site,
};

const ALL: &str = "persist: all\n";
/// Adds a program with an owner and a second name, edits a file of the image, and deletes another one.
const CHANGE: &str =
    "printf '#!/bin/sh\\necho tool\\n' > /usr/local/bin/tool; chown 70:1600 /usr/local/bin/tool
    chmod 4755 /usr/local/bin/tool; ln /usr/local/bin/tool /usr/local/bin/same
    echo staff:x:50: >> /etc/group; rm /bin/yes; touch /tmp/scratch";

/// Returns a scene whose template keeps all files, and has an image whose user is root.
pub(crate) fn as_root(site: Option<Arc<Site>>, lines: &str) -> Option<Scene> {
    let mut scene = Scene::new(site, "")?;
    scene.template_image = scene.image.clone();
    scene.apply(&format!("{ALL}{lines}")).unwrap();
    Some(scene)
}

pub(crate) fn running(scene: &Scene) -> String {
    let space = scene.create_with("");
    scene.wait_until_running(&space);
    space
}

fn changed(scene: &Scene) -> String {
    let space = running(scene);
    scene.shell(&space, CHANGE);
    space
}

#[track_caller]
fn assert_changed(scene: &Scene, space: &str) {
    let facts = "tool; stat -c '%u %g %a %h' /usr/local/bin/same; tail -n1 /etc/group; test ! -e /tmp/scratch && test ! -L /bin/yes";
    assert_eq!(scene.shell(space, facts), "tool\n70 1600 4755 2\nstaff:x:50:\n");
}

#[track_caller]
fn assert_reset(scene: &Scene, space: &str) {
    let facts = "test ! -e /usr/local/bin/tool; test -L /bin/yes; /.previous/usr/local/bin/tool; ls /.previous/bin";
    assert_eq!(scene.shell(space, facts), "tool\n");
}

/// Publishes another image under a name.
fn push(scene: &Scene, name: &str) -> String {
    scene.registry.push_image(
        name,
        &[Layer::Base, Layer::Unique],
        json!({"Env": [format!("IMAGE={name}")]}),
    )
}

/// Requests a backup, and waits until the last server knows it.
fn back_up(scene: &mut Scene, space: &str) {
    scene.knot(&format!("backup now {space}"));
    scene.through = scene.site.cluster.servers.len() - 1;
    eventually("the backup", || {
        scene.knot(&format!("backup ls {space}")).contains("requested").then_some(())
    });
}

fn lose_home(scene: &mut Scene, space: &str) {
    scene.site_mut().lose_disk(0);
    eventually("the loss", || (scene.space(space)["home_reachable"] == false).then_some(()));
    scene.knot(&format!("space recover {space}"));
}

fn restart_keeps_changes(scene: &Scene) -> String {
    let space = changed(scene);
    scene.shell(&space, "head -c 3000000 /dev/urandom > /large");
    let container = scene.container(&space);
    scene.knot(&format!("space stop {space}"));
    assert_has(
        scene.knot(&format!("space show {space}")),
        &["everything except /tmp", "2.8 MiB of changes"],
    );
    scene.knot(&format!("backup now {space}"));
    assert_has(
        scene.knot(&format!("backup files {space} volumes/.system/usr/local/bin")),
        &["tool", "same"],
    );
    scene.knot(&format!("space start {space}"));
    assert_changed(scene, &space);
    assert_eq!(scene.container(&space), container);
    space
}

fn settings_change_and_changes_stay(scene: &Scene, space: &str) {
    scene.shell(space, "mkdir /data; echo row > /data/table");
    let said = scene.apply(&format!(
        "{ALL}environment: {{TOKEN: hush-71}}\nmemory: 300m\nvolumes: {{data: /data}}\n"
    ));
    assert!(!said.unwrap().contains("resets"));
    assert_eq!(scene.space(space)["update_available"], true);
    scene.knot(&format!("space restart {space}"));
    assert_changed(scene, space);
    assert_eq!(
        scene.shell(space, "echo $TOKEN; cat /data/table; grep -c ' /data ' /proc/mounts"),
        "hush-71\nrow\n1\n"
    );
    let settings = scene.docker(&["inspect", &scene.container(space)]);
    assert_has(&settings, &["\"Memory\": 314572800"]);
    assert!(!settings.contains("hush-71") && !settings.contains("KNOT_AGENT_LAUNCH"), "{settings}");
}

#[test]
#[ignore = "slow"]
fn install_and_stop() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    let space = restart_keeps_changes(&scene);
    scene.knot(&format!("space delete {space}"));
    eventually("the system to go", || {
        (scene.all("container").is_empty() && scene.own_images().is_empty()).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn new_variable() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    let space = changed(&scene);
    settings_change_and_changes_stay(&scene, &space);
    scene.apply("").unwrap();
    scene.knot(&format!("space restart {space}"));
    assert_reset(&scene, &space);
}

#[test]
#[ignore = "slow"]
fn podman_keeps_a_system() {
    let Some(scene) = as_root(Site::podman(), "") else { return };
    let space = restart_keeps_changes(&scene);
    settings_change_and_changes_stay(&scene, &space);
    scene.knot(&format!("space copy {space} twin"));
    assert_changed(&scene, "twin");
    services_keep_their_systems(&scene);
}

#[test]
#[ignore = "slow"]
fn killed_in_between() {
    let Some(mut scene) = as_root(Site::docker(1), "") else { return };
    let space = changed(&scene);
    let steps =
        ["", "the settings have changed", "the container is ready", "the container was started"];
    for (n, step) in steps.into_iter().enumerate() {
        scene.apply(&format!("{ALL}shm_size: {}m\n", 300 + n)).unwrap();
        let (log, before) =
            (scene.site.cluster.servers[0].data.with_extension("log"), scene.space(&space));
        let count = || std::fs::read_to_string(&log).unwrap().matches(step).count();
        let seen = count();
        scene.knot(&format!("space restart {space} --no-wait"));
        eventually(step, || (count() > seen).then_some(()));
        scene.site_mut().cluster.kill(0);
        scene.site_mut().cluster.run(0);
        let is_new = |shown: &Value| {
            shown["generation"] != before["generation"] && shown["update_available"] == false
        };
        scene.wait_until(&space, "the restart", is_new);
        assert_changed(&scene, &space);
        eventually("one container", || (scene.site.all("container").len() == 1).then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn new_image() {
    let Some(mut scene) = as_root(Site::shared(), "") else { return };
    let space = changed(&scene);
    push(&scene, "repository");
    scene.knot(&format!("space restart {space}"));
    assert_has(scene.knot(&format!("space show {space}")), &["available; run `knot space rebuild"]);
    assert_changed(&scene, &space);

    scene.template_image = push(&scene, "next");
    scene.apply(ALL).unwrap();
    assert_has(scene.knot("space ls"), &["update available, which resets the system"]);
    assert_has(
        scene.knot(&format!("space restart {space}")),
        &["the system was reset", "/.previous"],
    );
    assert_reset(&scene, &space);
    assert_has(
        scene.terminal(&space, "echo $IMAGE"),
        &["/.previous has the previous changes", "next"],
    );
    let status = scene.shell(&space, "knot-space status");
    assert!(!status.contains("/.previous"), "{status}");

    scene.knot(&format!("volume delete {space}:.previous-1"));
    let printed = scene.knot(&format!("space restart {space}"));
    assert!(!printed.contains("hidden") && !printed.contains("reset"), "{printed}");
    scene.shell(&space, "test ! -e /.previous");

    // Nobody changes this system, so its reset sets nothing aside.
    let untouched = running(&scene);
    scene.template_image = push(&scene, "last");
    scene.apply(ALL).unwrap();
    scene.knot(&format!("space restart {untouched}"));
    assert_eq!(
        scene.shell(&untouched, "test ! -e /.previous || find /.previous; echo $IMAGE"),
        "last\n"
    );
    let shown = scene.knot(&format!("space show {untouched}"));
    assert!(!shown.contains("was reset"), "{shown}");
}

#[test]
#[ignore = "slow"]
fn merged_images() {
    let Some(mut scene) = as_root(Site::shared(), "") else { return };
    let (space, first) = (running(&scene), scene.image.clone());
    // To a home, a winner that flips is an image that changes back.
    for (n, image) in [push(&scene, "rival"), first].into_iter().enumerate() {
        scene.shell(&space, &format!("echo {n} > /etc/mark"));
        scene.template_image = image;
        scene.apply(ALL).unwrap();
        scene.knot(&format!("space restart {space}"));
    }
    assert_eq!(scene.shell(&space, "cat /etc/mark /.previous/etc/mark"), "0\n1\n");
}

#[test]
#[ignore = "slow"]
fn pruned() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    let prune = |space: &str| {
        let container = scene.container(space);
        scene.knot(&format!("space stop {space}"));
        scene.try_knot(&format!("backup now {space}")).ok();
        eventually("the removal", || try_docker(None, &["rm", &container]).ok());
    };
    let space = changed(&scene);
    prune(&space);
    assert_has(scene.knot(&format!("space start {space}")), &["the system had disappeared"]);
    assert_changed(&scene, &space);

    let file = scene.site.path(&scene.name);
    let text = std::fs::read_to_string(&file).unwrap().replace("interval: 1d", "enabled: false");
    std::fs::write(file, text).unwrap();
    scene.knot(&format!("template apply {}", scene.name));
    let space = changed(&scene);
    prune(&space);
    let refusal = scene.try_knot(&format!("space start {space}")).unwrap_err();
    assert_has(refusal, &["the system has disappeared", "--with-empty-volumes"]);
    scene.knot(&format!("space start {space} --with-empty-volumes"));
    scene.shell(&space, "test ! -e /usr/local/bin/tool");
}

#[test]
#[ignore = "slow"]
fn reboot() {
    let Some(mut scene) = as_root(Site::machines(1, "docker"), "") else { return };
    let space = changed(&scene);
    let before = scene.space(&space)["generation"].clone();
    scene.docker(&["kill", &scene.container(&space)]);
    scene.site_mut().restart_engine(0);
    scene.try_knot(&format!("space start {space}")).ok();
    eventually("the next start", || {
        let shown = scene.space(&space);
        (shown["generation"] != before && shown["observed"] == "running").then_some(())
    });
    assert_changed(&scene, &space);
}

#[test]
#[ignore = "slow"]
fn lost_home() {
    let Some(mut scene) = as_root(Site::machines(2, "docker"), "") else { return };
    let space = changed(&scene);
    back_up(&mut scene, &space);
    // The new home must fetch the image by its digest.
    push(&scene, "repository");
    lose_home(&mut scene, &space);
    assert_changed(&scene, &space);
    scene.shell(&space, "test ! -e /unique");
}

#[test]
#[ignore = "slow"]
fn image_gone() {
    let Some(mut scene) = as_root(Site::machines(2, "docker"), "") else { return };
    // Only the first home has this version.
    scene.docker(&["pull", &scene.image]);
    let container =
        scene.docker(&["run", "--detach", "--network=none", &scene.image, "touch", "/local"]);
    scene.docker(&["wait", container.trim()]);
    scene.docker(&["commit", container.trim(), &scene.image]);
    let space = changed(&scene);
    scene.shell(&space, "test -e /local");
    back_up(&mut scene, &space);
    lose_home(&mut scene, &space);
    assert_reset(&scene, &space);
    assert_has(&scene.space(&space)["cause"], &["the version of its image is not available"]);
}

#[test]
#[ignore = "slow"]
fn broken_system() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    let space = running(&scene);
    scene.shell(&space, "echo work > /root/notes; exec rm -rf /usr /bin /lib /lib64 /.knot/agent");
    // The first start finds that the agent is gone.
    scene.try_knot(&format!("space restart {space}")).ok();
    scene.knot(&format!("space start {space}"));
    let copy = format!("{}-notes", scene.name);
    scene.knot(&format!("cp {space}:/root/notes {copy}"));
    assert_eq!(std::fs::read_to_string(scene.site.path(&copy)).unwrap(), "work\n");
    scene.knot(&format!("space rebuild {space}"));
    assert_eq!(scene.shell(&space, "cat /.previous/root/notes"), "work\n");
}

/// The space runs as an ordinary user, and its service as another one. Returns the name of its running copy.
fn services_keep_their_systems(scene: &Scene) -> String {
    let image = scene.image.replace("/repository:", "/template:");
    let file = scene.site.path(&scene.name);
    let apply = |lines: &str| {
        let service = format!(
            "services:\n  db:\n    image: {}\n    user: dev\n    environment: {{WORD: hush-72}}\n    \
             command: [sh, -c, 'cd; head -c 4000000 /dev/urandom > rows; echo $WORD >> starts; trap exit TERM; httpd -p 8000; sleep 999 & wait']\n    \
             health: wget -qO- 127.0.0.1:8000/starts | grep $WORD\nstartup_script: 'true'\n",
            scene.image
        );
        scene.apply(&format!("{ALL}{service}{lines}")).unwrap();
        let text =
            std::fs::read_to_string(&file).unwrap().replacen(&scene.template_image, &image, 1);
        std::fs::write(&file, text).unwrap();
        scene.knot(&format!("template apply {}", scene.name));
    };
    apply("");
    let space = running(scene);
    let (read, word) = ("id -un; cat ~/notes; wget -qO- db:8000/starts", "hush-72\n");
    scene.shell(&space, "echo work > ~/notes");
    scene.wait_until(&space, "the service's changes to count", |shown| {
        shown["system"]["changes"].as_u64() > Some(3 << 20)
    });
    scene.knot(&format!("backup now {space}"));
    assert_has(
        scene.knot(&format!("backup files {space} volumes/.system-db/home/dev")),
        &["starts"],
    );
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, read), format!("dev\nwork\n{}", word.repeat(2)));
    apply("shm_size: 400m\n");
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, read), format!("dev\nwork\n{}", word.repeat(3)));
    scene.knot(&format!("space stop {space}"));
    let copy = format!("{}-copy", scene.name);
    scene.knot(&format!("space copy {space} {copy}"));
    scene.adopt(&copy);
    assert_eq!(scene.shell(&copy, read), format!("dev\nwork\n{}", word.repeat(4)));
    for container in scene.all("container") {
        let settings = try_docker(scene.site.engine().as_deref(), &["inspect", &container])
            .unwrap_or_default();
        assert!(!settings.contains("hush-72"), "{settings}");
    }
    copy
}

#[test]
#[ignore = "slow"]
fn an_ordinary_user_and_a_service_keep_their_systems() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    let space = services_keep_their_systems(&scene);

    // The service has no volume, so the second rebuild must not replace the files of the first.
    for _ in 0..2 {
        scene.knot(&format!("space rebuild {space}"));
    }
    assert_has(scene.knot(&format!("space show {space}")), &["/.previous-* for 30 days"]);
    assert_eq!(scene.shell(&space, "ls -d /.previous-*-db").lines().count(), 2);
}

#[test]
#[ignore = "slow"]
fn a_development_container_keeps_its_system_until_a_rebuild() {
    let Some(scene) = Scene::new(Site::shared(), &format!("{ALL}{DEVCONTAINER}")) else { return };
    let config = json!({"build": {"dockerfile": "Dockerfile"}, "postCreateCommand": "echo once >> /etc/created"});
    scene.commit(&config, &[(DOCKERFILE, &format!("FROM {}\nRUN date > /built\n", scene.image))]);
    let space = scene.create_saved();
    scene.shell(&space, CHANGE);
    scene.knot(&format!("space restart {space}"));
    assert_changed(&scene, &space);

    let copy = format!("{}-copy", scene.name);
    scene.knot(&format!("space copy {space} {copy}"));
    scene.adopt(&copy);
    scene.wait_until_running(&copy);
    assert_changed(&scene, &copy);
    assert_eq!(scene.shell(&copy, "cat /etc/created README"), "once\nhello\n");

    scene.rebuild(&space);
    scene.wait_until_saved(&space);
    assert_reset(&scene, &space);
    assert_eq!(scene.shell(&space, "cat /etc/created"), "once\n");
}
