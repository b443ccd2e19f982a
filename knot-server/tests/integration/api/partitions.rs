//! Requests about one space on both sides of a partition.

use reqwest::Method;
use serde_json::{Value, json};

use super::fixture::{Client, Cluster, fetch};

async fn create(client: &Client, key: &str) -> Value {
    let space = json!({"name": "dev", "template": "rust"});
    fetch(client.request(Method::POST, "/spaces").header("idempotency-key", key).json(&space))
        .await
        .ok()
}

async fn start() -> (Cluster, [Client; 2]) {
    let cluster = Cluster::start().await;
    let [a, b] = cluster.admins().await;
    a.create_template("rust").await;
    (cluster, [a, b])
}

#[tokio::test]
async fn a_user_starts_a_space_on_one_side_and_stops_it_on_the_other() {
    let (mut cluster, [a, b]) = start().await;
    let id = a.create_space("dev", "rust").await;
    // The second side sees the state that the user asks for, so its request changes nothing there.
    for (first, second, desired) in [("start", "stop", "stopped"), ("stop", "start", "running")] {
        a.post(&format!("/spaces/dev/{second}"), Value::Null).await.ok();
        cluster.partition().await;
        a.post(&format!("/spaces/dev/{first}"), Value::Null).await.ok();
        b.post(&format!("/spaces/dev/{second}"), Value::Null).await.ok();
        cluster.heal().await;
        for client in [&a, &b] {
            let space = client.get(&format!("/spaces/{id}")).await.ok();
            assert_eq!(space["desired"], desired);
            assert_eq!(space["conflicts"][0]["field"], "desired", "both requests are visible");
        }
    }
}

#[tokio::test]
async fn a_user_grants_access_on_one_side_and_ends_it_on_the_other() {
    let (mut cluster, [a, b]) = start().await;
    a.apply("name: web\nplatform: docker\nimage: busybox\nany_port: true\n").await.ok();
    let id = a.create_space("dev", "web").await;
    cluster.a.create_user("anna").await;
    cluster.partition().await;
    let anna = json!({"user": "anna"});
    a.post("/spaces/dev/shares", anna.clone()).await.ok();
    a.post("/spaces/dev/transfer", anna.clone()).await.ok();
    a.put("/spaces/dev/ports/80", json!({"access": "public"})).await.ok();
    b.post("/spaces/dev/unshare", anna).await.ok();
    b.delete("/spaces/dev/transfer/anna").await.ok();
    b.delete("/spaces/dev/ports/80").await.ok();
    cluster.heal().await;
    for space in cluster.servers().map(|server| server.space(&id)) {
        assert_eq!((space.shares.len(), space.offers.len(), space.port_access.len()), (0, 0, 0));
    }
}

#[tokio::test]
async fn a_port_that_was_shared_differently_on_each_side_has_a_conflict() {
    let (mut cluster, [a, b]) = start().await;
    a.apply("name: web\nplatform: docker\nimage: busybox\nany_port: true\n").await.ok();
    let id = a.create_space("dev", "web").await;
    cluster.partition().await;
    a.put("/spaces/dev/ports/80", json!({"access": "public"})).await.ok();
    b.put("/spaces/dev/ports/80", json!({"access": "signed-in"})).await.ok();
    cluster.heal().await;
    let conflict = a.get("/spaces/dev").await.ok()["conflicts"][0].clone();
    assert_eq!(conflict["field"], "port_access/80");
    let loser = &conflict["values"][1]["value"];
    let resolution = json!({"field": "port_access/80", "value": loser});
    assert_eq!(a.post("/spaces/dev/resolve", resolution).await.ok()["conflicts"], json!([]));
    assert_eq!(*loser, cluster.a.space(&id).port_access["80"].to_string());
}

#[tokio::test]
async fn a_user_repeats_a_create_with_a_new_key_on_the_other_side() {
    let (mut cluster, [a, b]) = start().await;
    cluster.partition().await;
    assert_ne!(create(&a, "first").await["id"], create(&b, "second").await["id"]);
    cluster.heal().await;
    let spaces = a.get("/spaces").await.ok()["spaces"].clone();
    assert_eq!(spaces.as_array().unwrap().len(), 2);
    assert_eq!(spaces[0]["name"], "dev");
    assert!(spaces[1]["name"].as_str().unwrap().starts_with("dev-"), "{spaces}");
}

#[tokio::test]
async fn a_copy_that_never_ran_leaves_neither_a_notice_nor_a_conflict() {
    let (mut cluster, [a, b]) = start().await;
    cluster.partition().await;
    let homes = [create(&a, "key").await, create(&b, "key").await].map(|one| one["home"].clone());
    assert_eq!(homes, ["alpha", "beta"]);
    cluster.heal().await;
    let space = a.get("/spaces/dev").await.ok();
    assert_eq!(b.get("/spaces/dev").await.ok()["home"], space["home"]);
    assert_eq!((&space["conflicts"], &space["other_copies"]), (&json!([]), &Value::Null));
    assert_eq!(space["empty_volumes"], false);
    assert_eq!(a.get("/spaces/dev/backups").await.ok()["backups"], json!([]));
}
