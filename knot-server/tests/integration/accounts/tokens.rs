//! API tokens: their scopes and their end.

use std::time::Duration;

use knot_core::clock::Timestamp;
use knot_server_state::auth::{Credential, read_token};
use serde_json::json;

use crate::api::fixture::{Client, PASSWORD, start_server};

/// Creates an API token with these scopes, and returns a client that uses it.
async fn create_token(client: &Client, scopes: &[&str]) -> Client {
    let created = client.post("/me/tokens", json!({"name": "ci", "scopes": scopes})).await.ok();
    let token = created["secret"].as_str().map(str::to_owned);
    Client { token, cookies: String::new(), ..client.clone() }
}

#[tokio::test]
async fn a_token_can_be_used_only_for_its_scopes() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    server.create_user("anna").await.create_space("web", "rust").await;
    let space = json!({"name": "own", "template": "rust"});

    let reader = create_token(&root, &["see-spaces"]).await;
    assert_eq!(reader.get("/spaces").await.ok()["spaces"][0]["name"], "web");
    reader.post("/spaces", space.clone()).await.problem("forbidden");
    reader.post("/spaces/web/start", json!(null)).await.problem("forbidden");
    let builder = create_token(&root, &["own-spaces"]).await;
    builder.post("/spaces", space).await.ok();
    builder.get("/spaces/web").await.problem("not_found");
    builder.get("/users").await.problem("forbidden");
    // A scope gives nothing that the user lacks.
    let anna = create_token(&server.sign_in("anna").await, &["all"]).await;
    anna.get("/users").await.problem("forbidden");
    assert_eq!(anna.get("/spaces").await.ok()["spaces"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn a_token_cannot_create_a_more_powerful_one() {
    let server = start_server().await;
    let root = server.root().await;
    let without_account = create_token(&root, &["users", "own-spaces"]).await;
    for (path, body) in [
        ("/me/tokens", json!({"name": "x", "scopes": ["own-spaces"]})),
        ("/me/keys", json!({"key": super::KEY})),
        ("/me/password", json!({"current": PASSWORD, "new": "another horse"})),
        ("/me/sign-out-everywhere", json!({})),
        // The other user could have more rights than the token.
        ("/users", json!({"name": "other"})),
        ("/users/root/reset", json!({})),
    ] {
        without_account.post(path, body).await.problem("forbidden");
    }
    let with_account = create_token(&root, &["account", "see-spaces"]).await;
    // SSH keys have no scopes, so this one could enter spaces.
    with_account.post("/me/keys", json!({"key": super::KEY})).await.problem("forbidden");
    create_token(&with_account, &["see-spaces"]).await.get("/spaces").await.ok();
    for scope in ["all", "users"] {
        let more = json!({"name": "x", "scopes": [scope]});
        with_account.post("/me/tokens", more).await.problem("forbidden");
    }
}

#[tokio::test]
async fn nothing_that_a_token_with_limited_scopes_creates_outlives_it() {
    let server = start_server().await;
    let root = server.root().await;
    let token = |days| json!({"name": "ci", "scopes": ["account"], "days": days});
    let short = root.post("/me/tokens", token(Some(1))).await.ok();
    let script = Client { token: short["secret"].as_str().map(str::to_owned), ..root.clone() };
    let key = json!({"key": super::KEY, "scopes": ["account"]});
    for (path, body) in
        [("/me/tokens", token(None)), ("/me/tokens", token(Some(9))), ("/me/keys", key.clone())]
    {
        assert_eq!(script.post(path, body).await.ok()["expires"], short["expires"]);
    }
    root.delete("/me/keys/laptop").await.ok();
    assert!(root.post("/me/keys", key).await.ok()["expires"].is_null());
}

#[tokio::test]
async fn a_token_ends_when_it_expires_or_is_revoked_or_the_password_changes() {
    let server = start_server().await;
    let browser = server.sign_in_browser("root").await;
    let revoked = create_token(&browser, &["all"]).await;
    let listed = browser.get("/me/credentials").await.ok()["tokens"].clone();
    browser.delete(&format!("/me/tokens/{}", listed[0]["id"].as_str().unwrap())).await.ok();
    revoked.get("/me").await.problem("unauthenticated");

    let short = json!({"name": "ci", "scopes": ["all"], "days": 1});
    let short = browser.post("/me/tokens", short).await.ok()["secret"].clone();
    let (token, _) =
        read_token(&server.app.keys, &server.replica, short.as_str().unwrap()).unwrap();
    let is_valid = |token: &Credential, hours: u64| {
        let at = Timestamp::now().plus(Duration::from_secs(hours * 60 * 60));
        token.check(&server.replica, at).is_ok()
    };
    assert!(is_valid(&token, 23) && !is_valid(&token, 25));

    let token = create_token(&browser, &["all"]).await;
    let change = json!({"current": PASSWORD, "new": "another horse"});
    let changed = browser.post("/me/password", change).await;
    assert!(changed.status.is_success(), "{}", changed.text);
    token.get("/me").await.problem("unauthenticated");
    browser.get("/me").await.problem("unauthenticated");
    // The browser that changed the password stays signed in.
    let browser = Client { cookies: changed.cookies(), ..browser };
    browser.get("/me").await.ok();
}

#[tokio::test]
async fn a_token_deletes_itself_and_no_other() {
    let server = start_server().await;
    let (laptop, other) = (server.create_user("anna").await, server.sign_in("anna").await);
    server.sign_in_browser("anna").await.delete("/me/tokens/current").await.problem("not_found");
    laptop.delete("/me/tokens/current").await.ok();
    laptop.get("/me").await.problem("unauthenticated");
    other.get("/me").await.ok();
}
