//! The homes that real servers choose. `knot_facts::placement` tests how even the result is.

use knot_test_support::cluster::TestCluster;
use rustix::process::Signal;
use serde_json::{Value, json};

fn space(n: usize) -> Value {
    json!({"name": format!("space-{n}"), "template": "shell"})
}

#[test]
#[ignore = "slow"]
fn spaces_spread_by_memory_and_avoid_servers_that_drain_or_are_down() {
    let mut cluster = TestCluster::start_custom(3, |n, server| {
        server.settings.insert_str(0, &format!("memory_gib = {}\n", [16, 16, 32][n]));
        server.set("KNOT_HTTP_DRAIN_SECONDS", 600);
    });
    let create = |n| cluster.post(0, "/spaces", space(n)).ok()["home"].clone();
    let create_with_key =
        |n: usize| cluster.create_idempotent(0, &n.to_string(), &space(n)).ok()["home"].clone();
    let homes: Vec<_> = (0..20).map(create).chain((20..60).map(create_with_key)).collect();
    for (name, share) in [("alpha", 15), ("beta", 15), ("gamma", 30)] {
        let count = homes.iter().filter(|home| *home == name).count();
        assert!(count.abs_diff(share) <= 6, "{name} has {count}");
    }
    cluster.servers[2].signal(Signal::TERM);
    cluster.wait_for_doctor(0, "gamma is draining");
    assert!((60..70).map(create).all(|home| home != "gamma"));

    cluster.kill(2);
    cluster.wait_for_doctor(0, "gamma is offline");
    for n in 70..80 {
        assert_ne!(cluster.create_idempotent(0, &n.to_string(), &space(n)).ok()["home"], "gamma");
    }
}
