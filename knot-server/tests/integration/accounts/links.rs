//! Accounts that outlast a change of their identity provider, and accounts that get one later.

use serde_json::json;

use super::{
    openid::{assert_refused, provider::Provider},
    scim::{Directory, user_names},
};
use crate::{
    api::{
        command::knot,
        fixture::{PASSWORD, start_server},
    },
    e2e::browser::Browser,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, often"]
async fn accounts_outlast_a_new_client_a_new_issuer_and_a_new_provider() {
    let Some((first, cluster, root)) = Provider::with_cluster().await else { return };
    let (server, home) = (&cluster.a, tempfile::tempdir().unwrap());
    let run = async |line: &str, input: &str| {
        let result = knot(server, home.path(), &Vec::from_iter(line.split(' ')), input).await;
        assert_eq!(result.code, Some(0), "{line}: {}", result.errors);
        result.output
    };
    let id_at = async |provider: &Provider| {
        provider.sign_in(server, "login=bert").await.unwrap().get("/me").await.ok()["id"].take()
    };
    run(&format!("login {} --user root --password-stdin", server.url("")), PASSWORD).await;
    let bert = id_at(&first).await;

    // A client can send back what it has read.
    let shown = root.get("/providers").await.ok()["providers"][0].take();
    assert_eq!(root.patch("/providers/acme", shown.clone()).await.ok(), shown);
    let second = Provider::start(&[server]).unwrap();
    for (change, field) in [
        (json!({"name": "other"}), "name"),
        (json!({"scim_tokens": ["sync"]}), "scim_tokens"),
        (json!({"client_id": ""}), "client_id"),
        (json!({"issuer": second.issuer}), "client_secret"),
        (json!({"issuer": server.url("/nothing"), "client_secret": ""}), "issuer"),
    ] {
        assert_eq!(
            root.patch("/providers/acme", change).await.problem("invalid_value")["field"],
            field
        );
    }
    assert!(run("provider set acme --client-id knot-2 --json", "").await.contains("knot-2"));
    assert_eq!(id_at(&first).await, bert);
    let move_to = format!("acme --issuer {} --client-id knot --client-secret-stdin", second.issuer);
    run(&format!("provider set {move_to}"), "s3cret").await;
    assert_eq!(id_at(&second).await, bert);

    run("provider delete acme", "").await;
    run(&format!("provider add {move_to} --new-users"), "s3cret").await;
    run("provider link-user acme bert bert", "").await;
    assert_eq!(id_at(&second).await, bert);
    let taken = root.put("/providers/acme/users/root", json!({"external_id": "bert"})).await;
    taken.problem("name_taken");
    assert!(run("user reset bert", "").await.contains("without acme"));

    let (directory, bert) = (Directory::connect(&root).await, bert.as_str().unwrap());
    let group = format!("Groups/{}", directory.create_group("Staff", &[bert]).await);
    directory.set_active(bert, false).await;
    let refused = root.post("/users/bert/enable", json!({})).await.problem("forbidden");
    assert!(refused["detail"].as_str().unwrap().contains("acme has deactivated bert"), "{refused}");
    run("provider unlink-user acme bert", "").await;
    assert_eq!(root.post("/users/bert/enable", json!({})).await.ok()["groups"], json!([]));
    directory
        .patch(&group, json!([{"op": "add", "path": "members", "value": [{"value": bert}]}]))
        .await
        .ok();
    assert_eq!(root.get("/users/bert").await.ok()["groups"], json!([]));
    assert_refused(second.sign_in(server, "login=bert").await, "unlinked");
    assert_eq!(user_names(&root).await, ["bert", "root"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_links_an_account_with_a_password_in_the_browser() {
    let Some(mut browser) = Browser::start().await else { return };
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    let directory = Directory::add(&root).await;
    browser.sign_in_as(&server.url("/"), "root", PASSWORD).await;
    browser.open(&server.url("/providers")).await;
    browser.loaded("#link-user-acme").await;
    browser.fill("#link-user-acme", "anna").await;
    browser.fill("#link-id-acme", "u17").await;
    browser.press_enter().await;
    browser.until("document.body.innerText.includes('Account linked.')").await;

    let listed = directory.get("Users").await.ok()["Resources"][0].take();
    assert_eq!(listed["externalId"], "u17");
    let id = listed["id"].as_str().unwrap();
    directory.set_active(id, false).await;
    anna.get("/me").await.problem("unauthenticated");
    browser.open(&server.url(&format!("/users/{id}"))).await;
    browser.loaded("#unlink").await;
    browser.click("#unlink").await;
    browser.click("#ask-unlink .danger").await;
    browser.until("!document.querySelector('#unlink')").await;
    assert_eq!(directory.get("Users").await.ok()["totalResults"], 0);
}
