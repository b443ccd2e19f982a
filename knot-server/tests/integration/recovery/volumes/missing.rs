//! Volumes that disappear from their engine or their template, and templates that refuse a start.

use std::fs;

use knot_test_support::wait::eventually;
use reqwest::Method;

use super::fixture::Site;
use crate::api::fixture::{Client, fetch};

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
fn the_owner_reads_a_volume_that_the_template_has_dropped() {
    let site = Site::local(1, VOLUME);
    site.shell("dev", "echo thesis > data/work");
    apply(&site, "volumes: {other: /data}");
    site.knot("space restart dev");
    site.knot("cp --unused -r dev:/.volumes/data running");
    site.knot("space stop dev");
    site.knot("cp --no-start -r dev:/.volumes/data stopped");
    for copy in ["running/work", "stopped/work"] {
        assert_eq!(fs::read_to_string(site.path(copy)).unwrap(), "thesis\n");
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
fn without_a_backup_commands_refuse_starts_and_restarts_that_need_a_missing_volume() {
    let declared = format!("{VOLUME}\nbackup: {{enabled: false}}");
    let site = Site::local(1, &declared);
    site.shell("dev", "echo thesis > data/work");
    site.knot("space stop dev");
    prune(&site);
    eventually("knot to notice", || site.knot("volume ls").contains("missing").then_some(()));
    site.knot("space delete dev");
    site.knot("undelete space dev");
    let refused = site.refused("space start dev");
    for part in ["has disappeared", "knot space start dev --with-empty-volumes"] {
        assert!(refused.contains(part), "{refused}");
    }
    site.knot("space start dev --with-empty-volumes");
    assert_eq!(site.shell("dev", "ls data/"), "");

    site.knot("space stop dev");
    prune(&site);
    site.refused("space start dev");
    apply(&site, "backup: {enabled: false}");
    site.knot("space start dev");
    eventually("knot to notice", || {
        site.knot("space show dev").contains("disappeared").then_some(())
    });
    site.knot("space restart dev");
    for lines in [&declared, "parameters: {team: {required: true}}"] {
        apply(&site, lines);
        assert!(site.refused("space restart dev").contains("dev keeps running"));
    }
    assert_eq!(site.shell("dev", "echo here"), "here\n");
}

#[test]
#[ignore = "slow"]
fn the_owner_can_attach_and_delete_a_dropped_volume() {
    let site = Site::local(1, VOLUME);
    site.shell("dev", "echo thesis > data/work");
    apply(&site, "volumes: {other: /data}");
    site.knot("space restart dev");
    assert!(site.knot("space show dev").contains("volumes that no service uses"));
    site.knot("volume attach dev:data dev /old");
    site.knot("space restart dev");
    assert_eq!(site.shell("dev", "cat old/work"), "thesis\n");
    assert!(!site.knot("space show dev").contains("no service uses"));

    site.knot("volume detach dev:data");
    site.knot("space restart dev");
    let deleted = site.cluster.try_request(0, Method::DELETE, "/volumes/dev:data", None).unwrap();
    let get = Client::admin(&site.cluster, 0).request(Method::GET, "/me");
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
