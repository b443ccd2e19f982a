//! A volume is backed up and restored in the same way on every platform.

use std::{fs, process::Command};

use knot_test_support::{engine::have, nomad::Nomad, podman};

use super::fixture::Site;

const VOLUME: &str = "volumes: {data: /data}";

/// `volume` returns the path under which the running space has its volume.
fn back_up_and_restore(site: &Site, volume: impl Fn() -> String) {
    let write = |text: &str| {
        fs::write(site.path("note"), text).unwrap();
        site.knot(&format!("cp note dev:{}/note", volume()));
    };
    let read = || {
        site.knot(&format!("cp dev:{}/note read", volume()));
        fs::read_to_string(site.path("read")).unwrap()
    };
    let restore = |reason: &str| {
        let backup = site.wait_for_backup(reason);
        site.knot(&format!("backup restore dev --backup {}", backup["id"].as_str().unwrap()));
    };
    write("first");
    site.knot("backup now dev");
    write("never backed up");
    restore("requested");
    assert_eq!(read(), "first");
    restore("archived");
    assert_eq!(read(), "never backed up");

    write("last");
    site.knot("space stop dev");
    site.wait_for_backup("stopped");
    site.knot("backup get dev volumes/data/note taken");
    assert_eq!(fs::read_to_string(site.path("taken")).unwrap(), "last");
    // The files stay on their platform.
    site.cluster.apply(0, "name: box\nplatform: local\n");
    site.knot("backup now dev");
    site.knot("space delete dev");
}

fn on_container_engine(platform: &str, client: &str, settings: &str) {
    let shell = |script: String| Command::new("sh").args(["-c", &script]).output().unwrap();
    let image = format!("localhost/knot-test-{}:1", uuid::Uuid::new_v4());
    // An empty tar archive is two empty blocks. The agent runs as an ordinary user.
    let import =
        shell(format!("head -c 1024 /dev/zero | {client} import --change 'USER 1500' - {image}"));
    if !have(platform, import.status.success()) {
        return;
    }
    let volumes = "volumes: {data: /data, cache: '/home/${{ .space.name }}/cache'}";
    let site = Site::start(1, settings, platform, &format!("image: {image}\n{volumes}"));
    let home = site.cluster.space(0, "dev")["home_id"].clone();
    let shown = site.knot("space show dev");
    assert!(shown.contains("only /data, /home/dev/cache\n"), "{shown}");
    back_up_and_restore(&site, || "/data".to_owned());
    let volumes = format!("{client} volume ls --quiet --filter label=knot.home={home}");
    shell(format!("{client} volume rm $({volumes}); {client} rmi {image}"));
}

#[test]
#[ignore = "slow"]
fn local() {
    back_up_and_restore(&Site::local(1, VOLUME), || "data".to_owned());
}

#[test]
#[ignore = "slow"]
fn docker() {
    on_container_engine("docker", "docker", "");
}

#[test]
#[ignore = "slow"]
fn podman() {
    podman::start();
    let host = podman::address();
    on_container_engine(
        "podman",
        &format!("podman --url {host}"),
        &format!("[podman]\nhost = \"{host}\"\n"),
    );
}

/// The space has an ordinary user, who must be able to write before and after a restore.
fn on_nomad(kind: &str) {
    let Some(nomad) = Nomad::shared() else { return };
    let template = format!(
        "image: {}\nnetwork: host\nvolumes: {{data: {{path: /data, kind: '{kind}'}}}}",
        nomad.image("user")
    );
    let site = Site::start(1, &nomad.settings(), "nomad", &template);
    back_up_and_restore(&site, || {
        site.shell("dev", "touch /data/new-$$");
        "/data".to_owned()
    });
}

#[test]
#[ignore = "slow"]
fn nomad_with_a_host_volume() {
    on_nomad("host");
}

#[test]
#[ignore = "slow"]
fn nomad_with_a_csi_volume() {
    on_nomad("csi:disks");
}
