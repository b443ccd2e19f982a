//! Causality tokens on real servers, whose links, disks and homes matter.

use knot_core::{
    clock::Timestamp,
    id::ChangeHash,
    net::identity::Identity,
    replica::{CausalityToken, Seen, Sight},
};
use knot_test_support::{cluster::TestCluster, ports::port, wait::eventually};
use serde_json::json;

use super::Program;
use crate::api::fixture::Client;

/// Creates the stopped space `web` on the first server, and waits until all servers know it.
pub(crate) fn create_web(cluster: &TestCluster) {
    cluster.apply(0, "name: shell\ngroups: all\nplatform: local\n");
    cluster.post(0, "/spaces", json!({"name": "web", "template": "shell", "server": "alpha"})).ok();
    (0..cluster.servers.len()).for_each(|n| cluster.wait_for_space(n, "web"));
}

#[test]
#[ignore = "slow, often"]
fn a_user_starts_a_space_on_one_side_and_stops_it_on_the_other() {
    let cluster = TestCluster::start();
    cluster.apply(0, "name: shell\ngroups: all\nplatform: local\n");
    // The requests for each space, with the servers that get them.
    let requests: [&[(usize, &str)]; 5] = [
        &[(0, "start"), (1, "stop")],
        &[(1, "start"), (0, "stop")],
        &[(2, "start"), (1, "start"), (0, "stop")],
        &[(0, "start"), (1, "stop"), (0, "start")],
        &[(0, "start"), (1, "stop"), (2, "start"), (1, "stop")],
    ];
    let names = [0, 1, 2, 3, 4].map(|n| format!("space-{n}"));
    for name in &names {
        cluster
            .post(0, "/spaces", json!({"name": name, "template": "shell", "server": "alpha"}))
            .ok();
        (1..3).for_each(|n| cluster.wait_for_space(n, name));
    }
    (0..2).for_each(|n| cluster.isolate(n));
    let mut program = Program::available();
    for (name, requests) in names.iter().zip(requests) {
        for (n, action) in requests {
            let (at, path) = (Client::admin(&cluster, *n), format!("/spaces/{name}/{action}"));
            cluster.block_on(program.post(&at, &path, json!(null))).ok();
        }
    }
    cluster.heal();
    cluster.wait_until_connected();
    for n in 0..3 {
        eventually("all requests to arrive", || {
            cluster
                .block_on(program.strict().get(&Client::admin(&cluster, n), "/me"))
                .status
                .is_success()
                .then_some(())
        });
        for (name, requests) in names.iter().zip(requests) {
            let state = if requests.last().unwrap().1 == "start" { "running" } else { "stopped" };
            eventually("the last request to win", || {
                let space = cluster.space(n, name);
                let conflicts = space["conflicts"].as_array()?;
                let is_resolved = conflicts.iter().all(|conflict| conflict["field"] != "desired");
                (is_resolved && space["desired"] == state && space["observed"] != "starting")
                    .then_some(())
            });
        }
    }
}

#[test]
#[ignore = "slow, often"]
fn slow_holders_are_counted() {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", port()));
    let cluster =
        TestCluster::start_custom(3, |n, server| server.set("KNOT_METRICS_LISTEN", &addresses[n]));
    // Beta reaches alpha only through gamma, and the change never gets there.
    cluster.set_blocked(0, 1, true);
    let alpha = Identity::load(&cluster.servers[0].data).unwrap().server;
    let (mut change, mut seen) = (CausalityToken::new(), Seen::default());
    change.add(alpha.document(), &[ChangeHash([1; 32])]);
    seen.add(&change, Sight::Written, alpha, Timestamp::now());
    eventually("a marked response", || {
        let mut program = Program { token: seen.to_text(), ..Program::available() };
        let older = cluster.block_on(program.get(&Client::admin(&cluster, 1), "/spaces"));
        (older.mark() == "alpha slow").then(|| older.ok())
    });
    let (_, metrics) = cluster.fetch(&format!("http://{}/metrics", addresses[1])).unwrap();
    for name in ["knot_http_slow_holders_total", "knot_http_older_responses_total"] {
        let line = metrics.lines().find(|line| line.starts_with(name)).unwrap();
        assert!(!line.ends_with(" 0"), "{line}");
    }
}

#[test]
#[ignore = "slow, often"]
fn the_holder_was_restored_from_a_backup_and_lacks_the_change() {
    let mut cluster = TestCluster::start();
    create_web(&cluster);
    let (database, backup) = (cluster.servers[0].data.join("knot.db"), cluster.path("backup"));
    cluster.servers[0].stop();
    std::fs::copy(&database, &backup).unwrap();
    cluster.run(0);
    cluster.isolate(0);
    let mut program = Program::available();
    cluster.block_on(program.note(&Client::admin(&cluster, 0), "lost")).ok();
    cluster.servers[0].stop();
    std::fs::copy(&backup, &database).unwrap();
    crate::three::run_restored(&mut cluster, 0);
    cluster.heal();
    cluster.wait_until_connected();
    cluster.wait_until_ready(0);
    for n in 0..3 {
        let (mut strict, at) = (program.strict(), Client::admin(&cluster, n));
        eventually("the loss to be reported", || {
            let refused = cluster.block_on(strict.get(&at, "/spaces/web"));
            let mark = refused.mark();
            refused.problem("behind");
            (mark == "alpha lost").then_some(())
        });
        assert_eq!(cluster.block_on(strict.get(&at, "/spaces/web")).ok()["note"], "");
    }
}
