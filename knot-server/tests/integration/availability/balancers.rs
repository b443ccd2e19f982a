//! An operator follows the runbook, while users write, read and type through a real load balancer.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use knot_core::replica::MAX_DOCUMENTS;
use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    namespaces::Switch,
};
use serde_json::json;
use uuid::Uuid;

use super::{Damage as _, load::Load, runbook::follow};
use crate::{
    api::fixture::Client,
    terminals::viewer::{Servers, Viewer, type_numbers},
};

#[test]
#[ignore = "slow"]
fn kept_connections_and_no_lost_write_behind_haproxy() {
    check(Product::HaProxy);
}

#[test]
#[ignore = "slow"]
fn kept_connections_and_no_lost_write_behind_nginx() {
    check(Product::Nginx);
}

#[test]
#[ignore = "slow"]
fn kept_connections_and_no_lost_write_behind_caddy() {
    check(Product::Caddy);
}

fn check(product: Product) {
    let Some(switch) = Switch::enter() else { return };
    let mut cluster = start_on(&switch, crate::SERVER);
    let servers = [0, 1, 2].map(|n| cluster.http(n));
    let Some(balancer) = Balancer::start(product, cluster.directory.path(), servers) else {
        return;
    };
    let check_terminal = start_typing(&cluster, balancer.address);
    let client =
        Client { base: format!("http://{}", balancer.address), ..Client::admin(&cluster, 0) };
    let load = Load::start(&cluster, &client, Duration::from_millis(200));

    follow(&mut cluster, "Maintenance");
    follow(&mut cluster, "Upgrading");
    cluster.servers[0].succeed(&["drain"]);
    cluster.servers[0].wait_for_end();
    cluster.run(0);
    assert_eq!(load.failures(), [""; 0]);
    check_long_headers(&cluster, &client);

    cluster.kill(2);
    follow(&mut cluster, "A server is down");
    load.failures();

    cluster.kill(2);
    cluster.servers[2].zero_root("documents");
    cluster.run(2);
    follow(&mut cluster, "A database is damaged");
    load.failures();

    switch.set_connected(1, false);
    follow(&mut cluster, "A server is cut off");
    switch.set_connected(1, true);
    cluster.wait_until_connected();
    load.failures();

    follow(&mut cluster, "Retiring a server");
    load.verify(&cluster, &[0, 1]);
    check_terminal(&cluster);
}

/// Starts a server from this executable on each machine of the switch.
pub(crate) fn start_on(switch: &Switch, program: &str) -> TestCluster {
    TestCluster::start_custom(3, |n, server| {
        server.program = vec![program.to_owned()];
        server.place_on(switch, n);
        server.set("KNOT_HTTP_TRUSTED_PROXIES", "10.0.0.254");
        server.set("KNOT_HTTP_DRAIN_SECONDS", 5);
    })
}

/// After many changes, a browser gets its longest causality token, as a header and as a cookie.
fn check_long_headers(cluster: &TestCluster, client: &Client) {
    let password = cluster.servers[0].succeed(&["admin", "maya"]).trim().to_owned();
    cluster.block_on(async {
        let anonymous = Client { token: None, ..Client::admin(cluster, 0) };
        let signed_in = anonymous.post("/sign-in", json!({"user": "maya", "password": password}));
        let cookies = signed_in.await.cookies();
        let mut browser = Client { token: None, cookies: cookies.clone(), ..client.clone() };
        let mut longest = 0;
        for n in 0..MAX_DOCUMENTS {
            let created = browser.post("/groups", json!({"name": format!("group-{n}")})).await;
            assert!(created.status.is_success(), "{}", created.text);
            browser.cookies = format!("{}; {cookies}", created.cookies());
            longest = created.headers.values().map(|value| value.len()).sum();
        }
        assert!(longest > 4096, "only {longest} bytes of headers");
    });
}

/// Types into a terminal. The result stops that, and checks that every byte came back once.
fn start_typing(cluster: &TestCluster, through: SocketAddr) -> impl FnOnce(&TestCluster) + use<> {
    let space = cluster.create_running_space("dev", 0);
    (1..3).for_each(|n| cluster.wait_for_space(n, &space));
    let servers = Servers { addresses: vec![through], token: cluster.token(), space };
    let script = "stty raw -echo; printf 'ready\\n'; exec cat";
    let create = json!({"name": "proof", "command": ["sh", "-c", script]});
    let viewer = cluster.block_on(Viewer::new(servers, Uuid::new_v4(), Some(create), 1).ready());
    let typing = Arc::new(AtomicBool::new(true));
    let typist = cluster.runtime.spawn(type_numbers(viewer, Arc::clone(&typing)));
    move |cluster| {
        typing.store(false, SeqCst);
        let typist = cluster.block_on(typist).unwrap();
        assert!(typist.output == [b"ready\n", typist.typed.as_slice()].concat());
    }
}
