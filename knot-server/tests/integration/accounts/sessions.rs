//! Sign-in sessions, and what a removed server can do with the keys that it knows.

use std::time::Duration;

use knot_core::{clock::Timestamp, id::Id, secrets::remove_server};
use knot_server_rules::accounts::users;
use knot_server_state::auth::{self, Factors, NewToken};
use serde_json::json;

use super::{connections::Connections, sign_in};
use crate::api::fixture::{Client, Cluster, PASSWORD, Server};

/// `revived-cookie`: a user signs out at A. B's clock is a day fast, and she ends another session
/// there.
#[tokio::test]
async fn revived_cookie() {
    let cluster = Cluster::start().await;
    cluster.a.create_user("anna").await;
    let first = cluster.a.sign_in_browser("anna").await;
    let second = cluster.a.sign_in_browser("anna").await;
    let sessions = second.get("/me/credentials").await.ok()["sessions"].clone();
    let sessions = sessions.as_array().unwrap();
    let current = sessions.iter().find(|session| session["current"] == true).unwrap();
    first.post("/sign-out", json!({})).await.ok();
    cluster.sync().await;
    let anna = users::find(&cluster.b.replica, "anna").unwrap().id();
    let tomorrow = Timestamp::now().plus(Duration::from_secs(24 * 60 * 60));
    let id = current["id"].as_str().unwrap().to_owned();
    auth::end_session(&cluster.b.replica, anna, id, tomorrow, tomorrow).await.unwrap();
    cluster.sync().await;
    for server in cluster.servers() {
        for browser in [&first, &second] {
            browser.through(server).get("/me").await.problem("unauthenticated");
        }
    }
}

/// `compromised-stream`: a member signs itself a session for an admin, and opens a terminal through
/// B. Then A removes the member as compromised.
#[tokio::test]
async fn compromised_stream() {
    let cluster = Cluster::start().await;
    let space = create_space(&cluster).await;
    let (compromised, _linked) = cluster.join("gamma").await;
    let forged = Client { cookies: forge_session(&compromised), ..cluster.b.anonymous() };
    let connections = Connections::open(&cluster.b, &forged, &space).await;
    remove(&compromised, &cluster.a, true).await;
    connections.ended().await;
    forged.get("/me").await.problem("unauthenticated");
}

/// `removed-disk-signs`: an attacker signs credentials with a copy of a removed server's disk.
#[tokio::test]
#[ignore = "slow, often"]
async fn removed_disk_signs() {
    let cluster = Cluster::start().await;
    cluster.a.create_user("anna").await;
    let (removed, linked) = cluster.join("gamma").await;
    let anna = cluster.b.sign_in_browser("anna").await;
    linked.disconnect().await;
    remove(&removed, &cluster.a, false).await;
    cluster.sync().await;

    let admin = users::find(&removed.replica, "root").unwrap();
    let new = NewToken { scopes: ["all".to_owned()].into(), ..NewToken::default() };
    let Server { app, replica, .. } = &removed;
    let token = auth::create_token(&app.keys, replica, &admin, new, removed.author()).await;
    let forged = [
        Client { cookies: forge_session(&removed), ..removed.anonymous() },
        Client { token: Some(token.unwrap().0), ..removed.anonymous() },
    ];
    for server in cluster.servers() {
        for forged in &forged {
            let response = forged.through(server).get("/me").await;
            assert!(!response.status.is_success(), "{}", response.text);
            forged.through(server).post("/sign-out", json!({})).await.ok();
        }
        let root = users::find(&server.replica, "root").unwrap();
        assert!(root.ended_sessions.is_empty(), "a forged session must change nothing");
        assert_eq!(anna.through(server).get("/me").await.ok()["name"], "anna");
    }
}

/// `admin-kept-out`: an attacker tries wrong passwords for an admin through every server.
#[tokio::test]
async fn admin_kept_out() {
    let cluster = Cluster::start().await;
    let browser = cluster.a.sign_in_browser("root").await;
    let wrong = json!({"user": "root", "password": "wrong"});
    for server in cluster.servers() {
        let attacker = server.anonymous();
        for _ in 0..20 {
            attacker.post("/sign-in", wrong.clone()).await;
        }
        // The same address, with a browser that the admin has not used before.
        sign_in(server, "root", PASSWORD).await.problem("too_many_attempts");
        let right = json!({"user": "root", "password": PASSWORD});
        browser.through(server).post("/sign-in", right).await.ok();
    }
}

/// Returns the cookie of a session for `root` that a server has signed without any sign-in.
fn forge_session(server: &Server) -> String {
    let admin = users::find(&server.replica, "root").unwrap();
    let (keys, now) = (&server.app.keys, Timestamp::now());
    let session = auth::start_session(keys, &admin, Factors::Two, now).unwrap();
    format!("knot_session={session}")
}

async fn remove(removed: &Server, by: &Server, compromised: bool) {
    let id = Id::from_uuid(removed.replica.me().0);
    remove_server(by.app.keys.sessions(), id, compromised, by.author()).await.unwrap();
}

/// Creates a space of `root`, and returns its id once both servers know it.
async fn create_space(cluster: &Cluster) -> String {
    let root = cluster.a.root().await;
    root.create_template("rust").await;
    let space = root.create_space("web", "rust").await;
    cluster.sync().await;
    space
}
