//! The options of `init` and `drain` for keepers.

use knot_test_support::cluster::TestCluster;

use super::fixture::Keepers;

#[test]
#[ignore = "slow"]
fn a_new_cluster_has_keepers_unless_it_declines_and_a_join_changes_nothing() {
    for (is_wanted, mode) in [(true, "on"), (false, "off")] {
        let cluster =
            TestCluster::start_custom(2, |n, server| server.keepers = is_wanted == (n == 0));
        assert_eq!(cluster.get(0, "/keepers").ok()["mode"], mode);
    }
}

#[test]
#[ignore = "slow"]
fn a_drain_that_runs_out_of_time_leaves_the_server_running() {
    let site = Keepers::start(3);
    let keeper = &site.cluster.servers[site.save("echo work > note")];
    let failure = keeper.try_command(&["drain", "--copies-wait", "0s"]).unwrap_err();
    assert!(failure.contains("has not stopped") && failure.contains("admin/dev"), "{failure}");
    assert!(keeper.succeed(&["drain", "--cancel"]).contains("in service"));
    assert!(keeper.succeed(&["drain", "--leave-copies"]).contains("has stopped"));
}
