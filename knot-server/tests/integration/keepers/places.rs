//! The output of commands about the place of a space's second copy.

use super::fixture::{Keepers, set_full};

#[test]
#[ignore = "slow"]
fn a_space_has_no_copy_then_one_on_a_keeper_and_then_one_in_the_store() {
    let mut site =
        Keepers::start_with(2, "backup: {keepers: false}", |n, server| set_full(server, n == 1));
    site.shell("dev", "echo work > note");
    let assert_off = |why: &str| {
        site.wait_for_files(&format!("only on alpha: {why}"));
        assert_eq!(site.space()["files"]["is_problem"], false);
        site.refused("backup now dev");
    };
    assert_off("the template");
    site.knot("keepers off");
    site.apply("");
    assert_off("keepers are turned off");

    site.knot("keepers on");
    site.wait_for_files("full, draining, or outside the template's zones");
    site.cluster.wait_for_doctor(0, "only one copy");
    site.cluster.write(1, "its-database-works");
    assert!(!site.has_any(1));
    site.restart(1, |server| set_full(server, false));
    assert_eq!(site.wait_for_keeper(), 1);
    let shown = site.knot("space show dev");
    assert!(shown.contains("on alpha; also on beta"), "{shown}");
    assert_eq!(site.knot("backup get dev home/note -"), "work\n");

    site.shell("dev", "echo stored > note");
    site.cluster.begin_backups();
    site.knot("backup now dev");
    site.wait_for_files("also in the backup store");
    assert_eq!(site.knot("backup get dev home/note -"), "stored\n");
    site.wait_for_lists();
    site.lose(0);
    site.continue_space();
    assert_eq!(site.shell("dev", "cat note"), "stored\n");
}
