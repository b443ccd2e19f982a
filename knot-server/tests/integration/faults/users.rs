//! Users who keep working: behind a load balancer while a disk hangs, and on a healthy cluster under heavy load.
//!
//! `KNOT_LOAD_SECONDS` sets how long that load lasts.

use std::time::{Duration, Instant};

use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    engine::have_programs,
    namespaces::Switch,
};
use reqwest::Method;
use serde_json::json;

use super::{judge::wait_until_quiet, site::Site};
use crate::{api::fixture::Client, availability::load::Load, disk::Disk};

/// From this time after a disk has frozen, no request may fail.
const FAILOVER: Duration = Duration::from_secs(15);
/// How often a disk freezes just before a request. Only some requests find the replica idle.
const FREEZES: usize = 4;
/// How long the load lasts by default. Most probes run several times in it.
const LOAD_SECONDS: u64 = 40;

#[test]
#[ignore = "slow"]
fn behind_haproxy_no_request_fails_from_fifteen_seconds_after_a_disk_has_frozen() {
    let Some(switch) = have_programs(&["fsfreeze"]).then(Switch::enter).flatten() else { return };
    let Some(disk) = Disk::new() else { return };
    let cluster = TestCluster::start_custom(3, |n, server| {
        server.place_on(&switch, n);
        server.set("KNOT_HTTP_TRUSTED_PROXIES", "10.0.0.254");
        if n == 0 {
            server.data = disk.data();
        }
    });
    let site = Site::new(&switch, cluster);
    let (cluster, servers) = (&site.cluster, [0, 1, 2].map(|n| site.cluster.http(n)));
    let Some(balancer) = Balancer::start(Product::HaProxy, cluster.directory.path(), servers)
    else {
        return;
    };
    let client =
        Client { base: format!("http://{}", balancer.address), ..Client::admin(cluster, 0) };
    let load = Load::start(cluster, &client, Duration::from_millis(200));
    assert_eq!(load.failures(), [""; 0]);

    let frozen = site.hold("freeze $DATA", "thaw $DATA");
    assert_eq!(load.failures_from(Instant::now() + FAILOVER), [""; 0]);
    frozen.repair();
    cluster.wait_until_ready(0);
    load.verify(cluster, &[0, 1, 2]);
}

#[test]
#[ignore = "slow"]
fn requests_that_arrive_before_a_stall_is_known_get_an_answer() {
    let Some(switch) = have_programs(&["fsfreeze"]).then(Switch::enter).flatten() else { return };
    let Some(disk) = Disk::new() else { return };
    let cluster = TestCluster::start_custom(3, |n, server| {
        server.place_on(&switch, n);
        if n == 0 {
            server.data = disk.data();
        }
    });
    let site = Site::new(&switch, cluster);
    let cluster = &site.cluster;
    let status = |request| cluster.send(request).map(|response| response.status.as_u16());
    for round in 1..=FREEZES {
        // An idle replica lets a caller commit only after a quick commit.
        cluster.write(0, &format!("before-{round}"));
        let frozen = site.hold("freeze $DATA", "thaw $DATA");
        let group = json!({"name": format!("during-{round}")});
        assert_eq!(status(cluster.request(0, Method::POST, "/groups").json(&group)), Some(503));
        // This server misses revocations now, and its peers do not.
        assert_eq!(status(cluster.request(0, Method::GET, "/groups")), Some(503));
        assert_eq!(status(cluster.request(1, Method::GET, "/groups")), Some(200));
        frozen.repair();
        cluster.wait_until_ready(0);
    }
}

#[test]
#[ignore = "slow"]
fn heavy_load_on_a_healthy_cluster_raises_no_alarm() {
    let Some(switch) = Switch::enter() else { return };
    let cluster = TestCluster::start_custom(3, |n, server| {
        server.place_on(&switch, n);
        server.keepers = true;
    });
    let site = Site::new(&switch, cluster);
    site.start_space("dev", 0);
    site.knot("backup now dev");
    wait_until_quiet(&site);
    let (cluster, before) = (&site.cluster, site.pager.history().len());

    let seconds = std::env::var("KNOT_LOAD_SECONDS").map_or(LOAD_SECONDS, |n| n.parse().unwrap());
    let end = Instant::now() + Duration::from_secs(seconds);
    let pause = Duration::from_millis(100);
    let loads = [0, 1, 2].map(|n| Load::start(cluster, &Client::admin(cluster, n), pause));
    while Instant::now() < end {
        cluster.user(1).shell("dev", "head -c 2000000 /dev/urandom >~/random");
        site.knot("backup now dev");
        site.work();
        for load in &loads {
            assert_eq!(load.failures(), [""; 0]);
        }
        let alarms = site.pager.history().split_off(before);
        assert!(alarms.is_empty(), "{:#}", json!(alarms));
    }
}
