//! The files of a space that cannot start.

use std::fs;

use knot_test_support::{nomad::Nomad, wait::eventually};

use super::small_engine::{self, leave_free};
use crate::repositories::{
    scene::{Scene, assert_has},
    site::Site,
    systems::{as_root, running},
};

/// Gives the template these lines and an image that does not exist, and lets a start fail.
fn break_image(scene: &mut Scene, space: &str, lines: &str) {
    scene.knot(&format!("space stop {space}"));
    scene.template_image.push_str("-typo");
    scene.apply(lines).unwrap();
    assert_has(scene.try_knot(&format!("space start {space}")).unwrap_err(), &["knot cp"]);
}

fn mend_image(scene: &mut Scene, space: &str, lines: &str) {
    scene.template_image = scene.template_image.replace("-typo", "");
    scene.apply(lines).unwrap();
    scene.knot(&format!("space start {space}"));
}

fn download(scene: &Scene, source: &str) -> Result<String, String> {
    let file = format!("{}.down", scene.name);
    scene.try_knot(&format!("cp {source} {file}"))?;
    Ok(fs::read_to_string(scene.site.path(&file)).unwrap())
}

fn upload(scene: &Scene, content: &str, target: &str) -> Result<String, String> {
    let file = format!("{}.up", scene.name);
    fs::write(scene.site.path(&file), content).unwrap();
    scene.try_knot(&format!("cp --no-start {file} {target}"))
}

fn assert_backed_up(scene: &Scene, space: &str) {
    scene.knot(&format!("backup now {space}"));
    assert_has(scene.knot(&format!("backup files {space} volumes/data")), &["notes"]);
}

fn a_broken_template_locks_nobody_out(mut scene: Scene) {
    let lines = "persist: all\nvolumes: {data: /root}\n";
    scene.apply(lines).unwrap();
    let space = running(&scene);
    scene.shell(&space, "echo mine > notes; mkdir -p /srv/a/b; echo row > /srv/db; chown 70 /srv/db; ln -s /srv/db link; ln -s /root /srv/a/b/c");
    scene.site.cluster.allow(0, "network:absent");
    break_image(&mut scene, &space, "persist: all\nvolumes: {data: /moved}\nnetwork: absent\n");
    assert_backed_up(&scene, &space);
    assert_eq!(download(&scene, &format!("{space}:notes")).unwrap(), "mine\n");
    upload(&scene, "mended\n", &format!("{space}:link")).unwrap();
    scene.knot(&format!("rm -r {space}:/srv/a"));

    // The system of a copy is packed.
    let copy = format!("{}-copy", scene.name);
    scene.knot(&format!("space copy {space} {copy} --no-start"));
    scene.adopt(&copy);
    assert_eq!(download(&scene, &format!("{copy}:link")).unwrap(), "mended\n");

    mend_image(&mut scene, &space, lines);
    let facts = "cat notes link; stat -c %u /srv/db; ls /srv";
    assert_eq!(scene.shell(&space, facts), "mine\nmended\n70\ndb\n");
}

#[test]
#[ignore = "slow"]
fn broken_template() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    a_broken_template_locks_nobody_out(scene);
}

#[test]
#[ignore = "slow"]
fn broken_template_on_podman() {
    let Some(scene) = as_root(Site::podman(), "") else { return };
    a_broken_template_locks_nobody_out(scene);
}

#[test]
#[ignore = "slow"]
fn nomad_falls_back_on_the_revision_that_last_ran() {
    let Some(nomad) = Nomad::shared() else { return };
    let (site, lines) = (Site::nomad(nomad), "network: host\nvolumes: {data: /data}\n");
    site.cluster.allow(0, "network:host");
    let Some(mut scene) = Scene::new(Some(site), lines) else { return };
    let space = running(&scene);
    scene.shell(&space, "echo mine > /data/notes");
    break_image(&mut scene, &space, lines);
    assert_backed_up(&scene, &space);
    assert_eq!(download(&scene, &format!("--no-start {space}:/data/notes")).unwrap(), "mine\n");
}

#[test]
#[ignore = "slow"]
fn the_owner_is_root_only_with_sudo() {
    let Some(scene) = Scene::new(Site::shared(), "persist: all\n") else { return };
    let space = running(&scene);
    scene.knot(&format!("space stop {space}"));
    upload(&scene, "", &format!("{space}:plain")).unwrap();
    let motd = format!("{space}:/etc/motd");
    assert_has(upload(&scene, "", &motd).unwrap_err(), &["permission denied"]);
    scene.apply("persist: all\nallow_sudo: true\n").unwrap();
    upload(&scene, "", &motd).unwrap();
    upload(&scene, "", &format!("{space}:sudo")).unwrap();
    scene.knot(&format!("space start {space}"));
    assert_eq!(scene.shell(&space, "stat -c %U plain sudo /etc/motd"), "dev\ndev\nroot\n");
}

#[test]
#[ignore = "slow"]
fn an_owner_frees_room_on_a_full_engine() {
    let Some(scene) = as_root(small_engine::site(), "") else { return };
    let space = running(&scene);
    scene.shell(&space, "head -c 60000000 /dev/zero > /large; echo mine > /notes");
    scene.knot(&format!("space stop {space}"));
    eventually("the reserve", || {
        let unused = scene.docker(&["volume", "ls", "-q", "--filter=dangling=true"]);
        (unused.contains("knot-reserve") && scene.site.all("container").len() == 1).then_some(())
    });
    leave_free(&scene.site, 0);
    scene.try_knot(&format!("space start {space}")).unwrap_err();
    scene.knot(&format!("backup now {space}"));
    scene.knot(&format!("rm {space}:/large"));
    scene.knot(&format!("space start {space}"));
    assert_eq!(scene.shell(&space, "test ! -e /large; cat /notes"), "mine\n");
}

#[test]
#[ignore = "slow"]
fn a_local_space_opens_through_any_server_and_only_for_its_owner() {
    let lines = "volumes: {data: /data}\n";
    let Some(mut scene) = Scene::new(Site::machines(2, "local"), lines) else { return };
    let space = running(&scene);
    scene.shell(&space, "echo mine > data/notes; ln -s /etc/passwd out");
    scene.through = 1;
    scene.knot(&format!("space stop {space}"));
    assert_eq!(download(&scene, &format!("{space}:data/notes")).unwrap(), "mine\n");
    assert_has(download(&scene, &format!("{space}:out")).unwrap_err(), &["no such file"]);
    std::thread::scope(|scope| {
        scope.spawn(|| download(&scene, &format!("{space}:data/notes")).unwrap());
        upload(&scene, "new\n", &format!("{space}:new")).unwrap();
    });

    let guest = scene.with_token(&scene.site.cluster.token_of_admin(1, "bert"));
    scene.knot(&format!("space share {space} bert"));
    assert_has(guest.try_knot(&format!("rm {space}:new")).unwrap_err(), &["not running"]);

    scene.knot(&format!("space start {space}"));
    assert_eq!(scene.shell(&space, "echo more >> new; cat new"), "new\nmore\n");
}
