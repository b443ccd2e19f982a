//! Erasing a deleted user.

use std::fs;

use knot_core::model::{Secret, Token, User};
use reqwest::StatusCode;
use serde_json::json;

use super::KEY;
use crate::api::{
    command::knot,
    fixture::{Cluster, PASSWORD, Server, wait_until},
};

/// The user's name, the name of her secret, and the text of her SSH key.
fn personal() -> [&'static str; 3] {
    ["annabelle", "her-deploy-token", &KEY[40..70]]
}

/// Returns the personal texts that the files of a server's database contain.
fn stored(server: &Server) -> Vec<&'static str> {
    let read = |file| fs::read(server.directory.path().join(file)).unwrap_or_default();
    let bytes = ["knot.db", "knot.db-wal"].map(read).concat();
    let text = String::from_utf8_lossy(&bytes);
    personal().into_iter().filter(|personal| text.contains(personal)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_user_is_in_no_database_and_cannot_be_undeleted() {
    let mut cluster = Cluster::start().await;
    let [name, secret, _] = personal();
    let (anna, bert) = (cluster.a.create_user(name).await, cluster.a.create_user("bert").await);
    for (user, name) in [(&anna, secret), (&bert, "his")] {
        let secret = json!({"name": name, "kind": "token", "value": "x", "scope": ["git.example"]});
        user.post("/me/secrets", secret).await.ok();
    }
    anna.post("/me/keys", json!({"key": KEY})).await.ok();
    let [root, _] = cluster.admins().await;
    let (path, erase) = (format!("/users/{name}"), format!("/users/{name}/erase"));
    let refusal = root.post(&erase, json!({})).await.problem("not_found");
    assert!(refusal["detail"].as_str().unwrap().contains("delete the user first"), "{refusal}");

    // An undeleted account has a new id, and the old one has the same data.
    assert_eq!(root.delete(&path).await.status, StatusCode::NO_CONTENT);
    cluster.sync().await;
    root.post(&format!("{path}/undelete"), json!({})).await.ok();
    let id = root.get(&path).await.ok()["id"].as_str().unwrap().to_owned();
    assert_eq!(root.delete(&path).await.status, StatusCode::NO_CONTENT);
    cluster.sync().await;
    assert_eq!(cluster.servers().map(stored), [personal(); 2]);
    bert.post(&erase, json!({})).await.problem("forbidden");

    cluster.partition().await;
    let home = tempfile::tempdir().unwrap();
    let login = ["login", &cluster.a.url(""), "--user", "root", "--password-stdin"];
    for arguments in [&login[..], &["user", "erase", name], &["user", "erase", &id]] {
        let result = knot(&cluster.a, home.path(), arguments, &format!("{PASSWORD}\n")).await;
        assert_eq!(result.code, Some(0), "{arguments:?}: {}", result.errors);
    }
    assert_eq!(stored(&cluster.a), [""; 0]);
    cluster.heal().await;
    for server in cluster.servers() {
        let replica = &server.replica;
        wait_until(replica, || replica.all_deleted::<User>().is_empty()).await;
        root.through(server)
            .post(&format!("{path}/undelete"), json!({}))
            .await
            .problem("not_found");
        assert_eq!(stored(server), [""; 0]);
        assert!(replica.all_deleted::<Token>().is_empty());
        let secrets = replica.list::<Secret>().into_iter().chain(replica.all_deleted());
        assert_eq!(Vec::from_iter(secrets.map(|secret| secret.name.clone())), ["his"]);
    }
}
