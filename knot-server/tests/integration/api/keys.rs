//! SSH keys of users, and certificate authorities.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use knot_core::{clock::Timestamp, model::User};
use knot_server_state::auth::Credential;
use reqwest::StatusCode;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::api::fixture::{Client, Cluster, Server, start_server};

const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFG9GJA5ZIS1UXnJFjlmaDKRrRvJEEKjlpXYVSOeVw2x one@laptop";

fn relabelled(label: &str) -> String {
    KEY.replace("one@laptop", label)
}

#[tokio::test]
async fn a_key_belongs_to_one_user() {
    let server = start_server().await;
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    let added = anna.post("/me/keys", json!({"key": KEY})).await.ok();
    assert_eq!((&added["label"], &added["kind"]), (&json!("one@laptop"), &json!("ssh-ed25519")));
    let fingerprint = added["fingerprint"].as_str().unwrap().to_owned();
    assert!(fingerprint.starts_with("SHA256:"));
    bert.post("/me/keys", json!({"key": KEY})).await.problem("key_taken");

    // Adding the key again only changes its label.
    anna.post("/me/keys", json!({"key": relabelled("desk")})).await.ok();
    let listed = anna.get("/me/keys").await.ok();
    assert_eq!(listed["keys"].as_array().unwrap().len(), 1);
    assert_eq!(listed["keys"][0]["label"], "desk");

    bert.delete("/me/keys/desk").await.problem("not_found");
    let deleted = anna.delete("/me/keys/desk").await;
    assert_eq!(deleted.status, StatusCode::NO_CONTENT);
    assert_eq!(anna.get("/me/keys").await.ok()["keys"], json!([]));
    anna.delete(&format!("/me/keys/{}", fingerprint.replace('/', "%2F")))
        .await
        .problem("not_found");
}

#[tokio::test]
async fn only_admins_can_manage_certificate_authorities() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    let line = format!("cert-authority {KEY}");
    let rejected = anna.post("/me/keys", json!({"key": line})).await.problem("invalid_value");
    assert!(rejected["detail"].as_str().unwrap().contains("only admins"), "{rejected}");
    anna.post("/authorities", json!({"key": KEY})).await.problem("forbidden");
    let added = root.post("/authorities", json!({"key": KEY})).await.ok();
    assert_eq!(added["label"], "one@laptop");
    let path = added["fingerprint"].as_str().unwrap().replace('/', "%2F");
    let path = format!("/authorities/{path}");
    anna.get("/authorities").await.problem("forbidden");
    anna.delete(&path).await.problem("forbidden");
    assert_eq!(root.get("/authorities").await.ok()["keys"], json!([added]));
    root.delete(&path).await.ok();
    assert_eq!(root.get("/authorities").await.ok()["keys"], json!([]));
    // A removed authority can be added again.
    root.post("/authorities", json!({"key": KEY})).await.ok();
    assert_eq!(root.get("/authorities").await.ok()["keys"], json!([added]));
}

#[tokio::test]
async fn invalid_keys_are_rejected_with_the_reason() {
    let server = start_server().await;
    let anna = server.create_user("anna").await;
    for (key, reason) in [
        ("-----BEGIN OPENSSH PRIVATE KEY-----\n", "private key"),
        ("hello", "invalid public key"),
        ("ssh-dss AAAA x", "ssh-dss"),
        ("ssh-ed25519-cert-v01@openssh.com AAAA x", "certificate"),
        (&format!("command=\"id\" {KEY}"), "`command`"),
        (&format!("{KEY}\nmore words"), "line 2"),
    ] {
        let rejected = anna.post("/me/keys", json!({"key": key})).await.problem("invalid_value");
        let detail = rejected["detail"].as_str().unwrap();
        assert!(detail.contains(reason), "{key}: {detail}");
    }
    assert_eq!(anna.get("/me/keys").await.ok()["keys"], json!([]));
}

/// `revoke-against-relabel`: alpha removes a key, while beta changes its label.
#[tokio::test]
async fn a_removed_key_stays_removed_despite_a_concurrent_relabel() {
    let mut cluster = Cluster::start().await;
    let anna = cluster.a.create_user("anna").await;
    anna.post("/me/keys", json!({"key": KEY})).await.ok();
    let [at_alpha, at_beta] = cluster.clients(&anna).await;
    let lines = |server: &Server| -> Vec<String> {
        let users = server.replica.list::<User>();
        users.iter().flat_map(|user| user.keys.values().map(|key| key.line.clone())).collect()
    };
    cluster.partition().await;
    assert_eq!(at_alpha.delete("/me/keys/one@laptop").await.status, StatusCode::NO_CONTENT);
    at_beta.post("/me/keys", json!({"key": relabelled("desk")})).await.ok();
    assert_eq!((lines(&cluster.a).len(), lines(&cluster.b)), (0, vec![relabelled("desk")]));
    cluster.heal().await;
    for (server, client) in [(&cluster.a, &at_alpha), (&cluster.b, &at_beta)] {
        assert_eq!(lines(server), Vec::<String>::new());
        assert_eq!(client.get("/me/keys").await.ok()["keys"], json!([]));
    }
}

/// Returns whether [`KEY`] signs in the user `anna` on a server.
fn signs_in(server: &Server) -> bool {
    let user = server.replica.list::<User>().iter().find(|user| user.name == "anna").unwrap().id();
    let key =
        Sha256::digest(BASE64_STANDARD.decode(KEY.split(' ').nth(1).unwrap()).unwrap()).into();
    Credential::Key { user, key }.check(&server.replica, Timestamp::now()).is_ok()
}

#[tokio::test]
async fn a_key_ends_with_its_token_even_if_another_partition_deletes_that() {
    let mut cluster = Cluster::start().await;
    let anna = cluster.a.create_user("anna").await;
    let wanted = json!({"name": "laptop", "scopes": ["all"], "days": 3});
    let token = anna.post("/me/tokens", wanted).await.ok();
    let [at_alpha, at_beta] = cluster.clients(&anna).await;
    let laptop = Client { token: token["secret"].as_str().map(str::to_owned), ..at_beta };
    cluster.partition().await;

    at_alpha.delete(&format!("/me/tokens/{}", token["id"].as_str().unwrap())).await.ok();
    let added = laptop.post("/me/keys", json!({"key": KEY, "ends_with_token": true})).await.ok();
    assert_eq!((&added["token"], &added["expires"]), (&token["id"], &token["expires"]));
    let again = laptop.post("/me/keys", json!({"key": KEY, "days": 30})).await.ok();
    assert_eq!((&again["token"], &again["expires"]), (&token["id"], &token["expires"]));
    assert!(signs_in(&cluster.b));
    cluster.heal().await;
    assert!(!signs_in(&cluster.a) && !signs_in(&cluster.b));

    // Without the request, a key outlives the token that has added it.
    assert!(at_alpha.post("/me/keys", json!({"key": KEY})).await.ok()["token"].is_null());
    assert!(signs_in(&cluster.a));
}

#[tokio::test]
async fn a_key_cannot_end_with_a_session() {
    let server = start_server().await;
    let browser = server.sign_in_browser("root").await;
    let wanted = json!({"key": KEY, "ends_with_token": true});
    assert_eq!(
        browser.post("/me/keys", wanted).await.problem("invalid_value")["field"],
        "ends_with_token"
    );
}

#[tokio::test]
async fn an_undeleted_user_has_no_key_of_a_former_token() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    anna.post("/me/keys", json!({"key": KEY, "ends_with_token": true})).await.ok();
    root.delete("/users/anna").await.ok();
    root.post("/users/anna/undelete", json!({})).await.ok();
    assert!(server.replica.list::<User>().iter().all(|user| user.keys.is_empty()));
}

#[tokio::test]
async fn a_refusal_names_the_scope_if_only_the_token_lacks_it() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.create_template("rust").await;
    root.create_space("web", "rust").await;
    let with_scope = async |user: &Client, scope: &str| {
        let token = user.post("/me/tokens", json!({"name": scope, "scopes": [scope]})).await.ok();
        Client { token: token["secret"].as_str().map(str::to_owned), ..user.clone() }
    };
    let (reader, of_anna) =
        (with_scope(&root, "see-spaces").await, with_scope(&anna, "own-spaces").await);
    for (response, advice) in [
        (reader.get("/users").await, "use a token or key with the scope `users`"),
        (reader.delete("/spaces/web").await, "use a token or key with the scope `own-spaces`"),
        (of_anna.get("/users").await, "ask an admin for the permission `users`"),
    ] {
        let problem = response.problem("forbidden");
        assert!(problem["detail"].as_str().unwrap().ends_with(advice), "{problem}");
    }

    let blind = with_scope(&root, "account").await;
    let hidden = blind.get("/spaces/web").await.problem("not_found");
    assert!(
        hidden["detail"].as_str().unwrap().ends_with("`own-spaces` or `see-spaces`"),
        "{hidden}"
    );
    let wide = blind.post("/me/tokens", json!({"name": "wide", "scopes": ["all"]})).await;
    assert!(wide.problem("forbidden")["detail"].as_str().unwrap().ends_with("the scope `all`"));
    blind.post("/me/keys", json!({"key": KEY})).await.problem("forbidden");
    let key = blind.post("/me/keys", json!({"key": KEY, "ends_with_token": true})).await.ok();
    assert_eq!(key["scopes"], json!(["account"]));
}
