//! Creating, disabling and demoting users in two partitions.

use knot_server_rules::accounts::users;
use serde_json::json;

use super::{choose_password, sign_in};
use crate::api::fixture::{Client, Cluster, PASSWORD, Server, fetch, http, start_server_named};

/// `same-name-two-people`: A and B each create a user `anna`.
#[tokio::test]
async fn same_name_two_people() {
    let mut cluster = Cluster::start().await;
    let admins = cluster.admins().await;
    cluster.partition().await;
    let mut people = Vec::new();
    for (server, admin, password) in [
        (&cluster.a, &admins[0], "the password at A"),
        (&cluster.b, &admins[1], "the password at B"),
    ] {
        let link = admin.post("/users", json!({"name": "anna"})).await.ok();
        choose_password(server, &link, password).await.ok();
        people.push((link["user"]["id"].clone(), password));
    }
    assert_ne!(people[0].0, people[1].0);
    cluster.heal().await;
    for server in cluster.servers() {
        for (id, password) in &people {
            let signed_in = sign_in(server, "anna", password).await.ok();
            assert_eq!(signed_in["user"]["id"], *id, "{password}");
        }
    }
}

/// `disable-against-enable`: A enables a disabled user, while B disables her again.
#[tokio::test]
async fn disable_against_enable() {
    let mut cluster = Cluster::start().await;
    let anna = cluster.a.create_user("anna").await;
    let [at_a, at_b] = cluster.admins().await;
    at_a.post("/users/anna/disable", json!({"reason": "on leave"})).await.ok();
    cluster.partition().await;
    at_a.post("/users/anna/enable", json!({})).await.ok();
    anna.get("/me").await.ok();
    at_b.post("/users/anna/disable", json!({"reason": "has left"})).await.ok();
    cluster.heal().await;
    for (server, admin) in cluster.servers().into_iter().zip([&at_a, &at_b]) {
        assert_eq!(admin.get("/users/anna").await.ok()["disabled"], "has left");
        anna.through(server).get("/me").await.problem("unauthenticated");
    }
}

/// `demote-against-edit`: A removes a user's admin role, while B gives her another role.
#[tokio::test]
async fn demote_against_edit() {
    let mut cluster = Cluster::start().await;
    let anna = cluster.a.create_user_with("anna", &["admin"]).await;
    let [at_a, at_b] = cluster.admins().await;
    cluster.partition().await;
    at_a.patch("/users/anna", json!({"roles": []})).await.ok();
    at_b.patch("/users/anna", json!({"roles": ["admin", "auditor"]})).await.ok();
    cluster.heal().await;
    for server in cluster.servers() {
        assert_eq!(anna.through(server).get("/me").await.ok()["roles"], json!(["auditor"]));
    }
}

/// `last-admins`: two admins demote each other.
#[tokio::test]
async fn last_admins() {
    let (a, b) = (start_server_named("alpha", &[]).await, start_server_named("beta", &[]).await);
    let anna = a.create_user_with("anna", &["admin"]).await;
    let bert = a.create_user_with("bert", &["admin"]).await;
    let mut cluster = Cluster::of(a, b).await;
    let has_admin = async |server: &Server| {
        fetch(http().get(server.url("/health"))).await.ok()["has_admin"].clone()
    };
    assert_eq!(has_admin(&cluster.a).await, true);
    cluster.partition().await;
    let to_user = json!({"roles": ["user"]});
    anna.patch("/users/bert", to_user.clone()).await.ok();
    bert.through(&cluster.b).patch("/users/anna", to_user).await.ok();
    cluster.heal().await;
    for server in cluster.servers() {
        anna.through(server).get("/users").await.problem("forbidden");
        bert.through(server).get("/users").await.problem("forbidden");
        assert_eq!(has_admin(server).await, false);
    }
    // `knot-server admin` needs no other server.
    cluster.partition().await;
    for (server, name) in cluster.servers().into_iter().zip(["anna", "bert"]) {
        users::ensure_admin(&server.replica, name, PASSWORD).await.unwrap();
        server.sign_in(name).await.get("/users").await.ok();
        assert_eq!(has_admin(server).await, true);
    }
}

/// `new-user-elsewhere`: a user accepts an invitation at A, and her next request reaches B, which
/// does not know her yet.
#[tokio::test]
async fn new_user_elsewhere() {
    let mut cluster = Cluster::start().await;
    let admin = cluster.a.root().await;
    cluster.partition().await;
    let link = admin.post("/users", json!({"name": "anna"})).await.ok();
    let accepted = choose_password(&cluster.a, &link, PASSWORD).await;
    let browser = Client { cookies: accepted.cookies(), ..cluster.b.anonymous() };
    let program = cluster.a.sign_in("anna").await.through(&cluster.b);
    program.get("/me").await.problem("behind");
    // If A is reachable, B waits until it knows her.
    cluster.b.peers.set_reachable(cluster.a.replica.me(), true);
    let (me, ()) = tokio::join!(browser.get("/me"), cluster.heal());
    assert_eq!(me.ok()["name"], "anna");
    program.get("/me").await.ok();
}

#[tokio::test]
async fn enabling_a_user_revives_no_session() {
    let server = crate::api::fixture::start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    let stolen = server.sign_in_browser("anna").await;
    root.post("/users/anna/enable", json!({})).await.ok();
    stolen.get("/me").await.ok();
    root.post("/users/anna/disable", json!({})).await.ok();
    assert_eq!(root.get("/users/anna/credentials").await.ok()["sessions"], json!([]));
    root.post("/users/anna/enable", json!({})).await.ok();
    stolen.get("/me").await.problem("unauthenticated");
    anna.get("/me").await.ok();
    server.sign_in_browser("anna").await.get("/me").await.ok();
}

#[tokio::test]
async fn a_reset_account_differs_from_an_invited_one() {
    let server = crate::api::fixture::start_server().await;
    let root = server.root().await;
    server.create_user("anna").await;
    root.post("/users", json!({"name": "bert"})).await.ok();
    for (name, expected) in [("anna", json!(true)), ("bert", json!(null))] {
        let link = root.post(&format!("/users/{name}/reset"), json!({})).await.ok();
        assert_eq!(link["user"]["reset"], expected, "{name}");
    }
}
