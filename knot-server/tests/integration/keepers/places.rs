//! Where the copies of a space may lie, and in which form.

use std::{fs, path::PathBuf};

use knot_test_support::wait::eventually;

use super::fixture::{Keepers, ON_REQUEST, files_below};
use crate::three::fixture::path;

#[test]
#[ignore = "slow"]
fn a_store_takes_over() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    let keeper = site.save("echo kept > note");
    site.shell("dev", "echo stored > note");
    site.cluster.begin_backups();
    site.knot("backup now dev");
    site.wait_for_files("also in the backup store");
    assert!(!site.has(keeper, &site.backups()[0]));
    assert_eq!(site.knot("backup get dev home/note -"), "stored\n");

    site.wait_for_lists();
    site.lose(0);
    site.continue_space();
    assert_eq!(site.shell("dev", "cat note"), "stored\n");
}

#[test]
#[ignore = "slow"]
fn an_admin_turns_keepers_off_for_a_template_or_the_cluster() {
    let site = Keepers::start_with(2, "backup: {keepers: false}", |_, _| ());
    site.shell("dev", "echo work > note");
    let assert_off = |why: &str| {
        site.wait_for_files(&format!("only on alpha: {why}"));
        assert_eq!(site.space()["files"]["is_problem"], false);
        site.refused("backup now dev");
        site.knot("space restart dev");
        assert!(!site.has_any(1));
    };
    assert_off("the template");
    site.knot("keepers off");
    site.apply("");
    assert_off("keepers are turned off");

    site.knot("keepers on");
    assert_eq!(site.wait_for_keeper(), 1);
    assert_eq!(site.knot("backup get dev home/note -"), "work\n");
}

#[test]
#[ignore = "slow"]
fn copies_prefer_another_zone_but_stay_within_those_of_the_template() {
    let mut site = Keepers::start_with(3, "zones: [north]", |n, server| {
        server.set("KNOT_ZONE", ["north", "north", "south"][n]);
    });
    assert_eq!(site.save("echo work > note"), 1);
    site.knot("space create free --template shell --server alpha --start");
    site.shell("free", "echo work > note");
    site.knot("backup now free");
    let shown = site.knot("space show free");
    assert!(shown.contains("on alpha; also on gamma"), "{shown}");

    site.lose(1);
    site.cluster.servers[0].succeed(&["remove", "beta"]);
    site.wait_for_files("outside the template's zones");
    eventually("the problem", || site.doctor(0).contains("only one copy").then_some(()));
    assert!(site.backups().is_empty());
    site.apply("zones: [north, south]");
    assert_eq!(site.wait_for_keeper(), 2);
}

#[test]
#[ignore = "slow"]
fn the_keeper_stores_no_plain_text() {
    let site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    // Compression alone would leave random bytes as they are.
    let keeper = site.save("head -c 100000 /dev/urandom > data/takeover-plan");
    site.knot("backup get dev volumes/data/takeover-plan plan");
    let content = fs::read(site.path("plan")).unwrap();
    let has = |file: &PathBuf, part: &[u8]| {
        fs::read(file).is_ok_and(|all| all.windows(part.len()).any(|window| window == part))
    };
    let reveals = |file: &PathBuf| {
        has(file, &content[50_000..50_032])
            || has(file, b"takeover")
            || path(file).contains("takeover")
    };
    assert!(reveals(&site.path("plan")) && site.has_any(keeper));
    assert_eq!(files_below(&site.kept(keeper)).into_iter().find(reveals), None);
}
