//! A server that was away while other members joined.

use knot_test_support::{
    cluster::{Server, TestCluster},
    wait::eventually,
};

#[test]
#[ignore = "slow"]
fn a_server_that_knows_no_running_member_says_so_and_recovers_when_one_returns() {
    let mut cluster = TestCluster::start_custom(2, |_, _| ());
    cluster.kill(1);
    let mut gamma = Server::new(cluster.directory.path(), "gamma");
    gamma.write_config();
    let token = cluster.servers[0].succeed(&["token"]);
    gamma.succeed(&["join", &cluster.servers[0].quic.to_string(), token.trim()]);
    gamma.run();
    eventually("gamma to know beta", || {
        gamma.try_command(&["status"]).ok().filter(|status| status.contains("beta"))
    });
    cluster.kill(0);

    cluster.run(1);
    let report = cluster.wait_for_doctor(1, "keep calling beta");
    assert!(report.contains("Start a member"), "{report}");
    cluster.run(0);
    cluster.wait_for_doctor(1, "nothing is wrong");
}
