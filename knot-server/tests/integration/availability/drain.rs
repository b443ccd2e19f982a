//! Servers that drain.

use std::process::{Child, Stdio};

use knot_test_support::cluster::TestCluster;
use rustix::process::Signal;

use crate::api::fixture::Client;

fn start_with_long_notice() -> TestCluster {
    TestCluster::start_custom(1, |_, server| server.set("KNOT_HTTP_DRAIN_SECONDS", 600))
}

fn begin_drain(cluster: &TestCluster, n: usize) -> Child {
    cluster.servers[n]
        .command(&["drain"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

#[test]
#[ignore = "slow"]
fn two_drain() {
    let cluster =
        TestCluster::start_custom(3, |_, server| server.set("KNOT_HTTP_DRAIN_SECONDS", 5));
    cluster.create_running_space("dev", 0);
    (0..2).for_each(|n| cluster.write(n, &format!("last-{n}")));
    for drain in [0, 1].map(|n| begin_drain(&cluster, n)) {
        let output = String::from_utf8(drain.wait_with_output().unwrap().stdout).unwrap();
        assert!(output.ends_with("gamma holds all edits of this server\n"), "{output}");
    }
    assert_eq!(cluster.written(2).len(), 2);
    assert!(
        cluster.client(2).args(["space", "exec", "dev", "--", "true"]).status().unwrap().success()
    );

    let gamma = &cluster.servers[2];
    assert!(gamma.try_command(&["remove", "alpha"]).unwrap_err().contains("still has space dev"));
    cluster.block_on(Client::admin(&cluster, 2).delete("/servers/alpha")).problem("server_in_use");
    gamma.succeed(&["remove", "alpha", "--abandon"]);
    assert!(gamma.succeed(&["drain"]).contains("keep this server's data"));
}

#[test]
#[ignore = "slow"]
fn drain_cancelled() {
    let cluster = start_with_long_notice();
    let mut drain = begin_drain(&cluster, 0);
    cluster.wait_for_readiness(0, 503, "draining: failed");
    cluster.create_running_space("still-works", 0);
    assert_eq!(
        cluster.block_on(Client::admin(&cluster, 0).get("/me")).headers["connection"],
        "close"
    );
    cluster.servers[0].succeed(&["drain", "--cancel"]);
    assert!(!drain.wait().unwrap().success());
    cluster.wait_until_ready(0);
}

#[test]
#[ignore = "slow"]
fn drain_killed() {
    let mut cluster = start_with_long_notice();
    let mut drain = begin_drain(&cluster, 0);
    cluster.wait_for_readiness(0, 503, "draining");
    cluster.kill(0);
    assert!(!drain.wait().unwrap().success());
    cluster.run(0);
    cluster.wait_for_readiness(0, 503, "draining");
    cluster.servers[0].succeed(&["drain", "--cancel"]);
    cluster.wait_until_ready(0);
}

#[test]
#[ignore = "slow"]
fn a_second_sigterm_skips_the_notice_and_leaves_no_marker() {
    let mut cluster = start_with_long_notice();
    cluster.servers[0].signal(Signal::TERM);
    cluster.wait_for_readiness(0, 503, "draining");
    cluster.write(0, "still-works");
    cluster.servers[0].signal(Signal::TERM);
    assert!(cluster.servers[0].wait_for_end().success());
    cluster.run(0);
    cluster.wait_until_ready(0);
}
