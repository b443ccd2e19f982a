//! A space is deleted while its keeper has no room for the last backup.

use knot_test_support::{leftovers::kill_all_below, wait::eventually};

use super::fixture::{Keepers, ON_REQUEST, set_full};

#[test]
#[ignore = "slow"]
fn an_undelete_brings_back_the_home_directory_and_the_volume_that_no_backup_has() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    site.save("echo old | tee note > data/note");
    site.restart(1, |server| set_full(server, true));
    site.shell("dev", "echo new | tee note > data/note");
    // The second deletion finds a space that has not run.
    for _ in 0..2 {
        site.knot("space delete dev");
        let output = site.knot("undelete space dev");
        assert!(output.contains("Files: volumes and the home directory"), "{output}");
    }
    site.knot("space start dev");
    assert_eq!(site.shell("dev", "cat note data/note"), "new\nnew\n");
}

#[test]
#[ignore = "slow"]
fn the_home_directory_and_the_volume_that_an_undelete_has_missed_are_fetched() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    site.save("echo old | tee note > data/note");
    site.restart(1, |server| set_full(server, true));
    site.shell("dev", "echo new | tee note > data/note");
    site.cluster.kill(0);
    site.through = 1;
    site.knot("space delete dev --no-wait");
    let output = site.knot("undelete space dev");
    assert!(output.contains("Files: backup of"), "{output}");
    site.cluster.run(0);
    site.knot("space start dev");
    assert_eq!(site.shell("dev", "cat note data/note"), "old\nold\n");

    site.through = 0;
    site.restart(1, |server| set_full(server, false));
    eventually("the notice", || site.space()["other_copies"].as_array().cloned());
    site.fetch_newer_work();
    assert_eq!(site.shell("other", "cat note data/note"), "new\nnew\n");
}

#[test]
#[ignore = "slow"]
fn a_former_home_that_has_missed_the_recovery_and_the_deletion_keeps_the_home_directory() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    site.save("echo old | tee note > data/note");
    site.shell("dev", "echo new | tee note > data/note");
    site.cluster.kill(0);
    kill_all_below(&site.cluster.servers[0].data);
    site.through = 1;
    site.continue_space();
    site.knot("space delete dev");
    site.knot("undelete space dev");
    site.cluster.run(0);

    eventually("the notice about both", || {
        site.space()["other_copies"][0]["files"].as_array().filter(|all| all.len() == 2).cloned()
    });
    site.fetch_newer_work();
    assert_eq!(site.shell("other", "cat note data/note"), "new\nnew\n");
}
