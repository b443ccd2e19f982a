//! A server that runs twice, from copies of one data directory.

use std::{fs, process::Command};

use knot_test_support::{
    cluster::{Server, TestCluster},
    commands::stdout,
    wait::eventually,
};

#[test]
#[ignore = "slow, often"]
fn the_rejected_run_is_not_ready_and_every_doctor_names_both() {
    let mut cluster = TestCluster::start_custom(2, |_, _| ());
    cluster.servers[1].stop();
    let mut copy = Server::new(cluster.directory.path(), "copy");
    fs::remove_dir(&copy.data).unwrap();
    stdout(Command::new("cp").arg("-a").args([&cluster.servers[1].data, &copy.data]));
    copy.name = "beta".to_owned();
    copy.write_config();
    copy.run();
    copy.wait_for_log("server up");
    eventually("the copy to link", || {
        let beta = cluster.get(0, "/servers?filter=name:beta").ok()["servers"][0].clone();
        (beta["state"] == "live" && beta["http"] == format!("http://{}", copy.http)).then_some(())
    });
    cluster.run(1);

    let readiness = format!("http://{}/readyz", cluster.http(1));
    let is_ready = || reqwest::blocking::get(&readiness).unwrap().status().is_success();
    let report = |n: usize| cluster.servers[n].try_command(&["doctor"]).err();
    eventually("the rejected run to fail its check", || (!is_ready()).then_some(()));
    let of_rejected = report(1).unwrap();
    assert!(of_rejected.contains("copy") && !of_rejected.contains("offline"), "{of_rejected}");
    eventually("the peer to report it", || {
        report(0).filter(|text| text.contains("beta runs twice"))
    });

    copy.kill();
    eventually("the only run to be ready", || is_ready().then_some(()));
}
