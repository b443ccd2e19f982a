//! Volumes that disappear from their engine or their template, and templates that refuse a start.

use std::fs;

use knot_test_support::wait::eventually;
use reqwest::Method;

use super::fixture::Site;
use crate::api::fixture::fetch;

const VOLUME: &str = "volumes: {data: /data}";

fn apply(site: &Site, lines: &str) {
    site.cluster.apply(0, &format!("name: box\nplatform: local\n{lines}\n"));
}

/// Removes all volumes, as a prune does with those of stopped spaces.
fn prune(site: &Site) {
    for volume in fs::read_dir(site.cluster.servers[0].data.join("volumes")).unwrap() {
        fs::remove_dir_all(volume.unwrap().path()).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_missing_volume_is_reported_and_restored() {
    let site = Site::local(1, VOLUME);
    site.shell("dev", "echo thesis > data/work");
    site.knot("space stop dev");
    site.wait_for_backup("stopped");
    prune(&site);
    eventually("the space and doctor to report it", || {
        let report = site.cluster.servers[0].try_command(&["doctor"]).err()?;
        let is_shown = site.knot("space show dev").contains("have disappeared from the engine");
        (is_shown && report.contains("have disappeared: dev")).then_some(())
    });
    site.try_knot("backup now dev").ok();
    assert_eq!(site.knot("backup get dev volumes/data/work -"), "thesis\n");
    site.knot("space start dev");
    assert_eq!(site.shell("dev", "cat data/work"), "thesis\n");
    assert!(site.knot("space show dev").contains("volume data had disappeared"));
}

#[test]
#[ignore = "slow"]
fn without_a_backup_a_space_starts_empty_only_once_and_on_request() {
    let site = Site::local(1, &format!("{VOLUME}\nbackup: {{enabled: false}}"));
    for _ in 0..2 {
        site.shell("dev", "echo thesis > data/work");
        site.knot("space stop dev");
        prune(&site);
        let refused = site.refused("space start dev");
        assert!(refused.contains("knot space start dev --with-empty-volumes"), "{refused}");
        site.knot("space start dev --with-empty-volumes");
        assert_eq!(site.shell("dev", "ls data/"), "");
    }
}

#[test]
#[ignore = "slow"]
fn a_restart_that_needs_a_missing_volume_leaves_the_space_running() {
    let site = Site::local(1, &format!("{VOLUME}\nbackup: {{enabled: false}}"));
    site.knot("space stop dev");
    prune(&site);
    apply(&site, "backup: {enabled: false}");
    site.knot("space start dev");
    eventually("knot to notice", || {
        site.knot("space show dev").contains("disappeared").then_some(())
    });
    site.knot("space restart dev");
    apply(&site, &format!("{VOLUME}\nbackup: {{enabled: false}}"));
    assert!(site.refused("space restart dev").contains("dev keeps running"));
    assert_eq!(site.shell("dev", "echo here"), "here\n");
}

#[test]
#[ignore = "slow"]
fn an_undeleted_space_misses_its_volume_too() {
    let site = Site::local(1, "volumes: {data: /data, other: /other}\nbackup: {enabled: false}");
    site.knot("space stop dev");
    let volumes = fs::read_dir(site.cluster.servers[0].data.join("volumes"));
    fs::remove_dir_all(volumes.unwrap().next().unwrap().unwrap().path()).unwrap();
    eventually("knot to notice", || site.knot("volume ls").contains("missing").then_some(()));
    site.knot("space delete dev");
    site.knot("undelete space dev");
    assert!(site.refused("space start dev").contains("has disappeared"));
}

#[test]
#[ignore = "slow"]
fn a_volume_outlasts_two_undeletes_while_its_server_is_away() {
    let mut site = Site::local(2, &format!("{VOLUME}\nbackup: {{enabled: false}}"));
    site.shell("dev", "echo thesis > data/work");
    site.knot("space stop dev");
    site.through = 1;
    eventually("beta to know", || site.knot("volume ls").contains("data").then_some(()));
    site.knot("space stop dev");
    site.cluster.kill(0);
    for _ in 0..2 {
        site.knot("space delete dev --no-wait");
        let undeleted = eventually("an undelete", || site.try_knot("undelete space dev").ok());
        assert!(undeleted.contains("Files: volumes"), "{undeleted}");
    }
    site.cluster.run(0);
    eventually("a start", || site.try_knot("space start dev").ok());
    assert_eq!(site.shell("dev", "cat data/work"), "thesis\n");
    let is_passed_on = || site.knot("volume ls").matches("/data").count() == 1;
    eventually("the old documents to go", || is_passed_on().then_some(()));
}

#[test]
#[ignore = "slow"]
fn an_empty_backup_does_not_displace_a_good_one() {
    let site = Site::local(1, "");
    site.shell("dev", "echo thesis > work");
    site.knot("backup now dev");
    site.shell("dev", "find . -mindepth 1 -delete");
    assert!(site.refused("backup now dev").contains("the space has no files"));
    assert_eq!(site.knot("backup get dev home/work -"), "thesis\n");
}

#[test]
#[ignore = "slow"]
fn a_space_that_cannot_start_is_backed_up() {
    let site = Site::local(1, VOLUME);
    site.shell("dev", "echo thesis > data/work");
    apply(&site, &format!("{VOLUME}\nparameters: {{team: {{required: true}}}}"));
    assert!(site.refused("space restart dev").contains("dev keeps running"));
    site.shell("dev", "echo more >> data/work");
    site.knot("space stop dev");
    site.knot("backup now dev");
    assert_eq!(site.knot("backup get dev volumes/data/work -"), "thesis\nmore\n");
}

#[test]
#[ignore = "slow"]
fn the_owner_can_attach_and_delete_a_dropped_volume() {
    let site = Site::local(1, VOLUME);
    site.shell("dev", "echo thesis > data/work");
    apply(&site, "volumes: {other: /data}");
    site.knot("space restart dev");
    assert!(site.knot("space show dev").contains("knot volume attach dev:data dev PATH"));
    site.knot("volume attach dev:data dev /old");
    site.knot("space restart dev");
    assert_eq!(site.shell("dev", "cat old/work"), "thesis\n");
    assert!(!site.knot("space show dev").contains("hidden"));

    site.knot("volume detach dev:data");
    site.knot("space restart dev");
    let deleted = site.cluster.try_request(0, Method::DELETE, "/volumes/dev:data", None).unwrap();
    let get = site.cluster.admin(0).request(Method::GET, "/me");
    let after =
        site.cluster.block_on(fetch(get.header("knot-causality-token", deleted.causality_token)));
    assert!(after.status.is_success() && !after.headers.contains_key("knot-behind"));
    let volumes = site.cluster.servers[0].data.join("volumes");
    eventually("the volume to go", || (fs::read_dir(&volumes).unwrap().count() == 1).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_stop_measures_the_files_as_du_does() {
    let site = Site::local(1, VOLUME);
    site.knot("user limit admin --disk 50m");
    let in_use_after = |script: &str| {
        site.knot("space start dev");
        site.shell("dev", script);
        site.knot("space stop dev");
        site.knot("limits")
    };
    let shown = in_use_after("head -c 30M /dev/zero > a; ln a b; mkdir c; ln a c/; ln -s c d");
    assert!(shown.contains("30 MiB"), "{shown}");
    let shown = in_use_after("rm -r a b c d");
    assert!(!shown.contains("30"), "{shown}");
}
