//! The invitations of servers: their list, their end, and their entries in the activity log.

use std::time::Duration;

use knot_core::{clock::Timestamp, id::Id, model::Server};
use knot_server_rules::cluster::invitations::{LIFETIME, check};
use serde_json::{Value, json};

use crate::api::{
    command::knot,
    fixture::{Client, fetch, http, start_server},
};

/// Invites a server, and returns the id of its invitation.
async fn invite(client: &Client, name: &str) -> Id<Server> {
    client.post("/servers/tokens", json!({"name": name})).await.ok();
    let all = list(client).await;
    let newest = all.iter().rfind(|one| one["name"] == name).unwrap();
    newest["id"].as_str().unwrap().parse().unwrap()
}

async fn list(client: &Client) -> Vec<Value> {
    client.get("/servers/tokens").await.ok()["invitations"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_invitation_is_listed_and_revoked() {
    let (server, home) = (start_server().await, tempfile::tempdir().unwrap());
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    let id = invite(&root, "knot-5").await;
    root.post("/servers/tokens", json!({"name": "knot-5"})).await.problem("name_taken");
    anna.get("/servers/tokens").await.problem("forbidden");
    anna.delete("/servers/tokens/knot-5").await.problem("forbidden");
    root.delete("/servers/tokens/alpha").await.problem("not_found");

    let token = root.token.as_deref().unwrap();
    for (client, is_shown) in [(&root, true), (&anna, false)] {
        let page = http().get(server.url("/servers")).bearer_auth(client.token.as_ref().unwrap());
        let page = fetch(page).await.text;
        assert_eq!(page.contains(&format!("/api/v1/servers/tokens/{id}")), is_shown, "{page}");
    }
    let listed = knot(&server, home.path(), &["--token", token, "server", "invitations"], "").await;
    let row =
        Vec::from_iter(listed.output.lines().nth(1).expect(&listed.errors).split_whitespace());
    assert_eq!(row[..4], [&id.to_string(), "knot-5", "open", "root"]);
    let revoke = ["--token", token, "server", "revoke", "knot-5"];
    assert_eq!(knot(&server, home.path(), &revoke, "").await.code, Some(0));
    assert!(server.replica.tombstone(id).is_some());

    invite(&root, "knot-5").await;
    root.delete("/servers/knot-5").await.ok();
    assert!(list(&root).await.is_empty());
}

#[tokio::test]
async fn an_invitation_expires() {
    let server = start_server().await;
    let id = invite(&server.root().await, "beta").await;
    let (now, hour) = (Timestamp::now(), Duration::from_secs(3_600));
    assert_eq!(check(&server.replica, id, now.plus(LIFETIME - hour)).await, Ok(()));
    for time in [now.plus(LIFETIME + hour), now.minus(LIFETIME + hour)] {
        assert!(check(&server.replica, id, time).await.unwrap_err().contains("has expired"));
    }
}

#[tokio::test]
async fn an_invitation_ends_with_the_right_of_its_inviter() {
    let server = start_server().await;
    let root = server.root().await;
    for name in ["disabled", "demoted", "deleted"] {
        let id = invite(&server.create_user_with(name, &["admin"]).await, "beta").await;
        assert_eq!(check(&server.replica, id, Timestamp::now()).await, Ok(()));
        let user = format!("/users/{name}");
        match name {
            "disabled" => root.post(&format!("{user}/disable"), json!({})).await.ok(),
            "demoted" => root.patch(&user, json!({"roles": ["user"]})).await.ok(),
            _ => root.delete(&user).await.ok(),
        };
        assert!(check(&server.replica, id, Timestamp::now()).await.unwrap_err().contains("void"));
    }
    let states = Vec::from_iter(list(&root).await.iter().map(|one| one["state"].clone()));
    assert_eq!(states, ["void"; 3]);
    root.delete("/servers/tokens/beta").await.problem("ambiguous_name");
}

#[tokio::test]
async fn an_invitation_takes_no_name_from_a_member() {
    let server = start_server().await;
    let root = server.root().await;
    let invitation = invite(&root, "beta").await;
    let member = server.replica.create::<Server, _>(server.author(), |server| {
        server.set(Server::name, "beta".to_owned());
        server.set(Server::key, Some(knot_core::net::KeyPair::generate().unwrap().public()));
        Ok(())
    });
    let member = member.await.unwrap().id;
    assert_eq!(root.get("/servers").await.ok()["servers"][1]["name"], "beta");
    root.delete("/servers/tokens/beta").await.ok();
    assert!(server.replica.get(invitation).is_none() && server.replica.get(member).is_some());
}
