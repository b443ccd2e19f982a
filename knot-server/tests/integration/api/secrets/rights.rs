//! Rights that end after a space was created, and credentials that lack a right.

use knot_facts::secrets::remove_ended_consents;
use serde_json::json;

use super::{APP, TEMPLATE, add_secrets, anna_with_secrets, at_start, both, create, token};
use crate::api::fixture::{Client, Cluster, PASSWORD, start_server, wait_until};

const DOTFILES: &str = "https://git.example/thief/dotfiles";

#[tokio::test]
async fn deploy_keys_need_the_right_to_the_template_at_each_use() {
    let server = start_server().await;
    let root = server.root().await;
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    root.post("/groups", json!({"name": "backend"})).await.ok();
    root.put("/groups/backend/members/anna", json!({})).await.ok();
    root.apply(&format!("{TEMPLATE}groups: [backend]\n")).await.ok();
    let key = json!({"name": "deploy", "kind": "token", "value": "team", "scope": ["git.example"]});
    root.post("/templates/dev/secrets", key).await.ok();
    let app = create(&anna, "app", json!({"url": APP})).await;
    assert_eq!(token(&server, &app, APP).as_deref(), Some("team"));

    root.delete("/groups/backend/members/anna").await.ok();
    assert_eq!(token(&server, &app, APP), None);
    anna.post("/spaces/app/transfer", json!({"user": "bert"})).await.ok();
    bert.post(&format!("/spaces/{app}/accept"), json!({})).await.ok();
    assert_eq!(token(&server, &app, APP), None);
    root.put("/groups/backend/members/bert", json!({})).await.ok();
    assert_eq!(token(&server, &app, APP).as_deref(), Some("team"));
}

#[tokio::test]
async fn a_reset_ends_what_a_thief_has_set_up_on_either_side() {
    let mut cluster = Cluster::start().await;
    let (thief, root) = (anna_with_secrets(&cluster.a).await, cluster.a.root().await);
    let accomplice = cluster.a.create_user("bert").await;
    let known = create(&thief, "known", json!({"url": APP})).await;
    thief.post("/spaces/known/transfer", json!({"user": "bert"})).await.ok();

    cluster.partition().await;
    let link = root.post("/users/anna/reset", json!({})).await.ok();
    cluster.a.anonymous().choose_password(&link, PASSWORD, "key").await.ok();
    let anna = cluster.a.sign_in("anna").await;
    add_secrets(&anna, "new").await;
    let thief = thief.through(&cluster.b);
    thief.patch("/me", json!({"dotfiles": DOTFILES})).await.ok();
    let on_beta = json!({"name": "unknown", "template": "dev", "repository": {"url": APP}});
    let unknown = thief.post("/spaces", on_beta).await.ok()["id"].as_str().unwrap().to_owned();
    for space in [&known, &unknown] {
        thief.post(&format!("/spaces/{space}/shares"), json!({"user": "bert"})).await.ok();
        thief.put(&format!("/spaces/{space}/consent"), json!({})).await.ok();
    }

    cluster.heal().await;
    for space in [&known, &unknown] {
        assert_eq!(both(&cluster.a, space), [None, None]);
        assert_eq!(at_start(&cluster.a, space).dotfiles, None);
    }
    let repairs = tokio::spawn(remove_ended_consents(cluster.a.replica.clone()));
    wait_until(&cluster.a.replica, || !cluster.a.space(&unknown).predates(1)).await;
    repairs.abort();
    assert_eq!(accomplice.get("/spaces").await.ok()["spaces"], json!([]));
    let accepted = accomplice.post(&format!("/spaces/{known}/accept"), json!({})).await;
    assert!(accepted.status.is_client_error(), "{}", accepted.text);

    anna.patch("/me", json!({"dotfiles": APP})).await.ok();
    assert_eq!(at_start(&cluster.a, &known).dotfiles.as_deref(), Some(APP));
}

#[tokio::test]
async fn a_token_for_the_account_changes_nothing_that_runs_in_spaces() {
    let server = start_server().await;
    let anna = anna_with_secrets(&server).await;
    let created = anna.post("/me/tokens", json!({"name": "ci", "scopes": ["account"]})).await.ok();
    let narrow = Client { token: created["secret"].as_str().map(str::to_owned), ..anna };
    let variable = json!({"name": "BASH_ENV", "kind": "variable", "value": "x", "scope": ["*"]});
    narrow.post("/me/secrets", variable).await.problem("forbidden");
    narrow.patch("/me/secrets/NPM_TOKEN", json!({"scope": ["*"]})).await.problem("forbidden");
    narrow.patch("/me", json!({"dotfiles": DOTFILES})).await.problem("forbidden");
    narrow.patch("/me", json!({"git_name": "Anna", "dotfiles": ""})).await.ok();
}
