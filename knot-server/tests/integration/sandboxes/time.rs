//! Times to live, and the deletion of unused spaces, on three complete servers in this process.

use knot_server_operations::control::{Reply, Request};
use knot_test_support::budget;
use serde_json::{Value, json};

use crate::{
    api::fixture::{Client, http},
    life::cluster::{Cluster, Ports, until},
};

/// Starts a cluster with the template `box`, which has these lines. Returns a client of each server.
async fn start(lines: &str) -> (Cluster, [Client; 3]) {
    budget::take_servers(3);
    let cluster = Cluster::start(Ports::new(), false).await;
    let Ok(Reply::SignIn { token, .. }) =
        cluster.servers[0].control(Request::SignIn("admin".to_owned())).await
    else {
        panic!("no token")
    };
    let clients = cluster.servers.each_ref().map(|server| Client {
        base: format!("http://{}", server.config.http_listen),
        http: http(),
        token: Some(token.clone()),
        cookies: String::new(),
    });
    clients[0].apply(&format!("name: box\nplatform: local\n{lines}")).await.ok();
    (cluster, clients)
}

/// Creates a space on `alpha`, and starts it.
async fn create(client: &Client, name: &str, ttl: Option<u64>) {
    let space =
        json!({"name": name, "template": "box", "server": "alpha", "start": true, "ttl": ttl});
    client.post("/spaces", space).await.ok();
}

/// Waits until a field of a space has a value. The `code` of a deleted space is `not_found`.
async fn wait_for(client: &Client, name: &str, field: &str, value: &str) -> Value {
    let has_value = until(async || {
        let space = client.get(&format!("/spaces/{name}")).await.json();
        (space[field] == value)
            .then(|| space.clone())
            .ok_or(format!("{field} of {name} is not {value}: {space}"))
    });
    has_value.await.unwrap()
}

/// Waits until a client's server has learned that another one is back.
async fn wait_until_reachable(client: &Client, name: &str) {
    let is_reachable = until(async || {
        let all = client.get("/servers").await.json();
        let mut servers = all["servers"].as_array().into_iter().flatten();
        let is_live = servers.any(|server| server["name"] == name && server["state"] == "live");
        is_live.then_some(()).ok_or(format!("{name} is unreachable: {all}"))
    });
    is_reachable.await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn extend_against_expiry() {
    let (cluster, [alpha, beta, _]) = start("").await;
    create(&alpha, "kept", Some(4)).await;
    wait_for(&beta, "kept", "name", "kept").await;
    cluster.set_cut_off(1, true);
    beta.post("/spaces/kept/extend", json!({"seconds": 3_600})).await.ok();
    wait_for(&alpha, "kept", "desired", "stopped").await;
    cluster.set_cut_off(1, false);
    // Its grace period ends after that of the first space.
    create(&alpha, "gone", Some(1)).await;
    wait_for(&alpha, "gone", "code", "not_found").await;
    alpha.post("/spaces/kept/start", json!({})).await.ok();
    wait_for(&beta, "kept", "observed", "running").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn clock_jump() {
    const DAYS: i64 = 40 * 86_400_000;
    let (mut cluster, [alpha, beta, _]) = start("delete_after: 30d\n").await;
    create(&alpha, "running", Some(3_600)).await;
    alpha
        .post("/spaces", json!({"name": "unused", "template": "box", "server": "alpha"}))
        .await
        .ok();
    wait_for(&beta, "running", "observed", "running").await;
    // The home also starts with its wrong clock, so it cannot notice the jump.
    for restarts in [false, true] {
        cluster.servers[0].clock.set(DAYS);
        if restarts {
            cluster.servers[0].stop();
            cluster.servers[0].start().await;
        }
        for name in ["running", "unused"] {
            beta.patch(&format!("/spaces/{name}"), json!({"note": format!("{restarts}")}))
                .await
                .ok();
        }
        // The home would have deleted the others before this one.
        wait_until_reachable(&beta, "alpha").await;
        create(&beta, "brief", Some(1)).await;
        wait_for(&beta, "brief", "code", "not_found").await;
        assert_eq!(beta.get("/spaces/running").await.ok()["observed"], "running");
        beta.get("/spaces/unused").await.ok();
    }
}
