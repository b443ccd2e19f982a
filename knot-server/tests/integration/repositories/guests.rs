//! What the guest of a real space gets.

use reqwest::Method;
use serde_json::json;

use super::{
    scene::{Scene, assert_has},
    site::Site,
    systems::{as_root, running},
};

/// Shares a running space that has a secret variable and a secret parameter. Calls `check` before the share, after its
/// restart, and after a consent: with the space, and whether it should have what belongs to its owner.
fn share_a_running_space(scene: &Scene, lines: &str, check: impl Fn(&str, bool)) {
    let secret = "parameters: {key: {type: secret}}\nenvironment: {KEY: '${{ .param.key }}'}\n";
    scene.apply(&format!("{lines}{secret}")).unwrap();
    let variable = scene.name.to_uppercase();
    scene.add_secret("variable", &variable, "owners-value", &format!("template:{}", scene.name));
    // The template's own secrets are for all its users, so they keep no guest out.
    let of_team = json!({"name": "TEAM", "kind": "variable", "value": "for-all", "scope": ["*"]});
    scene.site.cluster.post(0, &format!("/templates/{}/secrets", scene.name), of_team).ok();
    let space = scene.create_with("--param key=owners-key");
    scene.wait_until_running(&space);
    check(&space, true);
    let cluster = &scene.site.cluster;
    let guest = scene.with_token(&cluster.token_of_admin(0, &scene.name));
    let (path, roles) = (format!("/users/{}", scene.name), json!({"roles": ["user"]}));
    cluster.try_request(0, Method::PATCH, &path, Some(roles)).unwrap().ok();
    let read = "cat /proc/[0-9]*/environ 2>/dev/null | tr '\\0' '\\n' | grep owners- | sort -u";

    let share = format!("space share {space} {}", scene.name);
    scene.knot(&share);
    assert_has(guest.try_shell(&space, "true").unwrap_err(), &["after its next start"]);
    scene.knot(&format!("{share} --restart"));
    assert_eq!(guest.shell(&space, read), "");
    check(&space, false);

    scene.knot(&format!("space consent {space}"));
    scene.knot(&format!("space restart {space}"));
    assert_has(guest.shell(&space, read), &["owners-value", "owners-key"]);
    check(&space, true);
}

#[test]
#[ignore = "slow, often"]
fn a_guest_gets_neither_the_secrets_nor_the_network_of_the_owner() {
    let lines = "persist: all\n";
    let Some(scene) = Scene::new(Site::shared(), lines) else { return };
    let other = running(&scene);
    let serve = "echo hello >/tmp/index.html; httpd -p 8000 -h /tmp; hostname -i";
    let address = scene.shell(&other, serve);
    let fetch = format!("timeout 3 wget -qO- http://{}:8000/", address.trim());
    share_a_running_space(&scene, lines, |space, is_trusted| {
        assert_eq!(scene.try_shell(space, &fetch).is_ok(), is_trusted);
    });
}

#[test]
#[ignore = "slow"]
fn the_guest_of_a_local_space_gets_no_secret() {
    let Some(scene) = Scene::new(Site::machines(1, "local"), "") else { return };
    share_a_running_space(&scene, "", |_, _| {});
}

#[test]
#[ignore = "slow"]
fn a_guest_reads_no_previous_changes_and_leaves_no_program() {
    let Some(scene) = as_root(Site::shared(), "") else { return };
    let space = running(&scene);
    scene.shell(&space, "echo private >/etc/notes");
    scene.knot(&format!("space rebuild {space}"));
    assert_eq!(scene.shell(&space, "cat /.previous/etc/notes"), "private\n");
    let cluster = &scene.site.cluster;
    let guest = scene.with_token(&cluster.token_of_admin(0, &scene.name));
    let (path, roles) = (format!("/users/{}", scene.name), json!({"roles": ["user"]}));
    cluster.try_request(0, Method::PATCH, &path, Some(roles)).unwrap().ok();

    scene.knot(&format!("space share {space} {}", scene.name));
    scene.knot(&format!("space consent {space}"));
    assert_has(guest.try_shell(&space, "true").unwrap_err(), &["old files"]);
    scene.knot(&format!("space restart {space}"));
    assert_eq!(guest.shell(&space, "find /.previous* /.volumes -type f 2>/dev/null || true"), "");
    let local = tempfile::tempdir().unwrap();
    let notes = format!("{space}:/.volumes/.previous-1/etc/notes");
    let copy = format!("cp --unused {notes} {}", local.path().display());
    assert_has(guest.try_knot(&copy).unwrap_err(), &["owner"]);
    scene.knot(&copy);
    assert_eq!(std::fs::read_to_string(local.path().join("notes")).unwrap(), "private\n");

    guest.shell(&space, "setsid sleep 12345 </dev/null >/dev/null 2>&1 &");
    let count = "ps | grep -c 'sleep 1234[5]' || true";
    assert_eq!(scene.shell(&space, count), "1\n");
    scene.knot(&format!("space unshare {space} {}", scene.name));
    assert_eq!(scene.shell(&space, count), "0\n");
    assert!(scene.try_shell(&space, "test -e /.previous/etc/notes").is_err());
    scene.knot(&format!("space consent {space}"));
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, "cat /.previous/etc/notes"), "private\n");
}
