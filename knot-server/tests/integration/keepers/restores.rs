//! The ways other than `continue` in which files come back from a keeper.

use std::fs;

use knot_test_support::wait::eventually;

use super::fixture::Keepers;

#[test]
#[ignore = "slow"]
fn a_missing_volume_and_the_spaces_of_a_lost_server_return_from_the_keeper() {
    let mut site = Keepers::start(2);
    site.save("echo thesis > data/work");
    site.knot("space stop dev");
    site.wait_for_backup("stopped");
    for volume in fs::read_dir(site.cluster.servers[0].data.join("volumes")).unwrap() {
        fs::remove_dir_all(volume.unwrap().path()).unwrap();
    }
    site.knot("space start dev");
    site.save("echo appendix >> data/work");

    site.lose(0);
    eventually("the loss", || site.try_knot("space recover --from alpha --dry-run").ok());
    assert_eq!(site.knot("space recover --from alpha"), "Recovered 1 of 1 spaces\n");
    assert_eq!(site.shell("dev", "cat data/work"), "thesis\nappendix\n");
}

#[test]
#[ignore = "slow"]
fn a_dropped_volume_that_was_attached_again_stays_attached() {
    let mut site = Keepers::start(2);
    site.shell("dev", "echo work > data/notes");
    site.cluster.apply(site.through, "name: box\nplatform: local\n");
    site.knot("space restart dev");
    site.knot("volume attach dev:data dev /again");
    site.knot("space restart dev");
    site.save("test -s again/notes");
    site.lose(0);
    site.continue_space();
    assert_eq!(site.shell("dev", "cat again/notes"), "work\n");
}
