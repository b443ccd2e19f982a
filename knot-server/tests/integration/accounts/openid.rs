//! Signing in at a real identity provider.

mod dialects;
pub(super) mod provider;

use knot_server_monitoring::health::{Contact, Overview};
use serde_json::json;

use self::provider::{Callback, Provider};
use super::{
    scim::{Directory, user_names},
    second_factor::{Phone, require_for_users},
};
use crate::{
    api::fixture::{Client, PASSWORD, start_server},
    e2e::browser::Browser,
};

#[track_caller]
pub(super) fn assert_refused(sign_in: Result<Client, String>, reason: &str) {
    let page = sign_in.err().expect("the user was signed in");
    assert!(page.contains(reason), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, often"]
async fn an_admin_adds_a_provider_and_a_user_signs_in_there_in_the_browser() {
    let server = start_server().await;
    let Some(provider) = Provider::start(&[&server]) else { return };
    let Some(mut browser) = Browser::start().await else { return };
    browser.sign_in_as(&server.url("/"), "root", PASSWORD).await;
    browser.open(&server.url("/providers")).await;
    browser.loaded("#providers").await;
    browser.click(".heading .primary").await;
    for (field, text) in [
        ("#name", "acme"),
        ("#issuer", &provider.issuer),
        ("#client-id", "knot"),
        ("#client-secret", "s3cret"),
    ] {
        browser.fill(field, text).await;
    }
    browser.click("#new-provider [name=new_users]").await;
    browser.click("#new-provider .primary").await;
    browser.loaded("#provider-acme").await;
    browser.fill("#audiences-acme", "project other").await;
    browser.press_enter().await;
    browser
        .until("document.querySelector('#audiences-acme').defaultValue === 'other project'")
        .await;
    let (phone, _) = Phone::set_up(&provider.sign_in(&server, "login=anna").await.unwrap()).await;

    browser.clear_cookies().await;
    browser.open(&server.url("/account")).await;
    browser.loaded("a[href*=acme]").await;
    browser.click("a[href*=acme]").await;
    browser.loaded("[name=login]").await;
    browser.fill("[name=login]", "anna").await;
    browser.press_enter().await;
    browser.loaded("#code").await;
    browser.fill("#code", &phone.code(1)).await;
    browser.press_enter().await;
    browser.until("location.pathname === '/account' && document.querySelector('h1')?.innerText === 'anna'").await;
}

#[tokio::test]
async fn a_provider_signs_nobody_in_to_an_account_of_the_same_name() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    let other = provider.sign_in(&cluster.a, "login=root").await.unwrap().get("/me").await.ok();
    assert_eq!((&other["name"], &other["roles"]), (&json!("root-2"), &json!(["user"])));

    root.patch("/providers/acme", json!({"new_users": false})).await.ok();
    assert_refused(provider.sign_in(&cluster.a, "login=bert").await, "you have no account");
    root.post("/providers/acme/users", json!({"external_id": "bert", "name": "bert"})).await.ok();
    provider.sign_in(&cluster.a, "login=bert").await.unwrap();
    root.post("/users/bert/disable", json!({})).await.ok();
    assert_refused(provider.sign_in(&cluster.a, "login=bert").await, "disabled");
}

#[tokio::test]
async fn each_sign_in_updates_the_groups_of_the_provider() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    root.patch("/providers/acme", json!({"groups_claim": "groups"})).await.ok();
    let source = json!({"provider": "acme", "external_id": "g7"});
    root.post("/groups", json!({"name": "ops", "source": source})).await.ok();
    root.post("/groups", json!({"name": "lab"})).await.ok();
    let anna = provider.sign_in(&cluster.a, "login=anna&group=g7&group=lab").await.unwrap();
    assert_eq!(anna.get("/me").await.ok()["groups"], json!(["ops"]));
    root.delete("/groups/ops/members/anna").await.problem("forbidden");
    // The claim is missing in all three sign-ins, but only the last one says that she has no group.
    assert_refused(provider.sign_in(&cluster.a, "login=anna&broken").await, "does not respond");
    provider.sign_in(&cluster.a, r#"login=anna&claims={"hasgroups":true}"#).await.unwrap();
    assert_eq!(anna.get("/me").await.ok()["groups"], json!(["ops"]));
    let is_warned = || {
        let findings = Overview::collect(&cluster.a.replica, |_| Contact::This).findings();
        findings.iter().any(|one| one.what.contains("cannot be refreshed from acme: anna"))
    };
    assert!(is_warned());
    provider.sign_in(&cluster.a, "login=anna").await.unwrap();
    assert!(!is_warned());
    assert_eq!(anna.get("/me").await.ok()["groups"], json!([]));
    let log = root.get("/activity?user=acme").await.ok();
    let actions = log["entries"].as_array().unwrap().iter().map(|entry| &entry["action"]);
    assert_eq!(actions.collect::<Vec<_>>(), ["remove-member", "add-member", "create-user"]);

    // Without the claim and without SCIM, only admins can still remove members.
    provider.sign_in(&cluster.a, "login=anna&group=g7").await.unwrap();
    root.patch("/providers/acme", json!({"groups_claim": ""})).await.ok();
    root.delete("/groups/ops/members/anna").await.ok();
}

#[tokio::test]
async fn an_unverified_address_identifies_nobody() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    root.patch("/providers/acme", json!({"id_claim": "email"})).await.ok();
    let sign_in = async |login: &str, verified: bool| {
        let claims = json!({"email": "anna@example.org", "email_verified": verified});
        provider.sign_in(&cluster.a, &format!("login={login}&claims={claims}")).await
    };
    sign_in("anna", true).await.unwrap();
    assert_refused(sign_in("bert", false).await, "has not verified");
    root.patch("/providers/acme", json!({"id_claim": "sub"})).await.ok();
    assert_eq!(sign_in("bert", false).await.unwrap().get("/me").await.ok()["name"], "anna-2");
}

#[tokio::test]
async fn a_sign_in_counts_as_two_factors_only_if_the_provider_is_trusted_with_that() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    require_for_users(&cluster.a).await;
    root.create_template("base").await;
    let space = json!({"name": "dev", "template": "base"});
    let anna = provider.sign_in(&cluster.a, "login=anna").await.unwrap();
    anna.post("/spaces", space.clone()).await.problem("forbidden");
    root.patch("/providers/acme", json!({"second_factor": true})).await.ok();
    provider.sign_in(&cluster.a, "login=anna").await.unwrap().post("/spaces", space).await.ok();
}

/// The disk of a removed server opens the secrets of authenticator apps. So it must not be able to
/// claim that a provider has identified a user.
#[tokio::test]
async fn a_removed_server_cannot_confirm_the_first_factor() {
    let Some((provider, mut cluster, root)) = Provider::with_cluster().await else { return };
    let (phone, _) =
        Phone::set_up(&provider.sign_in(&cluster.a, "login=anna").await.unwrap()).await;
    cluster.partition().await;
    root.delete("/servers/beta").await.ok();
    let thief = provider.sign_in(&cluster.b, "login=anna").await.unwrap();
    thief.get("/me").await.problem("unauthenticated");
    let code = json!({"code": phone.code(1)});
    thief.through(&cluster.a).post("/sign-in/code", code).await.problem("invalid_link");
}

/// `callback-elsewhere`: A begins a sign-in and stops; B receives the callback.
#[tokio::test]
async fn callback_elsewhere() {
    let Some((provider, mut cluster, _)) = Provider::with_cluster().await else { return };
    cluster.partition().await;
    let callback = provider.visit(&cluster.a, "login=anna").await;
    cluster.a.stop.cancel();
    let anna = callback.open(&cluster.b).await.unwrap();
    assert_eq!(anna.get("/me").await.ok()["name"], "anna");
    assert_refused(callback.open(&cluster.b).await, "did not confirm");
}

/// `planted-callback`: a thief sends anna the callback of the thief's own sign-in.
#[tokio::test]
async fn planted_callback() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    let Callback { query, .. } = provider.visit(&cluster.a, "login=thief").await;
    let planted = Callback { query, ..provider.visit(&cluster.a, "login=anna").await };
    assert_refused(planted.open(&cluster.a).await, "did not begin in this browser");
    assert_eq!(user_names(&root).await, ["root"]);
}

/// `scim-and-first-sign-in`: A receives anna through SCIM, while she first signs in at B.
#[tokio::test]
async fn scim_and_first_sign_in() {
    let Some((provider, mut cluster, root)) = Provider::with_cluster().await else { return };
    let directory = Directory::connect(&root).await;
    cluster.partition().await;
    directory.create_group("Staff", &[&directory.create_user("anna").await]).await;
    let anna = provider.sign_in(&cluster.b, "login=anna").await.unwrap();
    cluster.heal().await;
    assert_eq!(user_names(&root).await, ["anna", "root"]);
    assert_eq!(anna.get("/me").await.ok()["groups"], json!(["staff"]));
}

/// `leaver-signs-in`: SCIM deletes anna at A, while she signs in at B.
#[tokio::test]
async fn leaver_signs_in() {
    let Some((provider, mut cluster, root)) = Provider::with_cluster().await else { return };
    let directory = Directory::connect(&root).await;
    let id = directory.create_user("anna").await;
    cluster.partition().await;
    directory.delete(&format!("Users/{id}")).await.ok();
    let anna = provider.sign_in(&cluster.b, "login=anna").await.unwrap();
    cluster.heal().await;
    anna.get("/me").await.problem("unauthenticated");
    assert_refused(provider.sign_in(&cluster.b, "login=anna").await, "was deleted");
    assert_eq!(user_names(&root.through(&cluster.b)).await, ["root"]);
}

#[tokio::test]
async fn a_sign_in_finds_the_account_after_scim_has_corrected_its_id() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    let directory = Directory::connect(&root).await;
    let id = directory.create_user("anna").await;
    let correction = json!([{"op": "Replace", "path": "externalId", "value": "u17"}]);
    directory.patch(&format!("Users/{id}"), correction).await.ok();
    let anna = provider.sign_in(&cluster.a, "login=u17").await.unwrap();
    assert_eq!(anna.get("/me").await.ok()["id"], id);
    assert!(provider.sign_in(&cluster.a, "login=anna").await.is_err());
    directory.delete(&format!("Users/{id}")).await.ok();
    assert_refused(provider.sign_in(&cluster.a, "login=u17").await, "was deleted");
}
