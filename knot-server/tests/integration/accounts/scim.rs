//! Identity providers manage accounts and groups over SCIM.

mod dialects;
mod directory;

use futures_util::future::join_all;
use knot_server_rules::accounts::users;
use knot_test_support::{commands::describe, tools::tool, wait::TIMEOUT};
use reqwest::Method;
use serde_json::json;
use tokio::{process::Command, time::timeout};

pub(crate) use self::directory::Directory;
use super::{KEY, choose_password};
use crate::api::fixture::{Client, Cluster, PASSWORD, start_server};

/// Returns the names of all users, sorted.
pub(super) async fn user_names(admin: &Client) -> Vec<String> {
    let list = admin.get("/users?sort=name").await.ok();
    let users = list["users"].as_array().unwrap().iter();
    users.map(|user| user["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
#[ignore = "slow, often"]
async fn all_checks_of_scim2_tester_pass() {
    let Some(python) = tool("bin/python") else { return };
    let server = start_server().await;
    let token = Directory::add(&server.root().await).await.0.token.unwrap();
    let mut check = Command::new(python);
    check.args(["-c", include_str!("scim/check.py"), &server.url("/scim/v2"), &token]);
    let output = timeout(TIMEOUT, check.kill_on_drop(true).output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{}", describe(&output));
}

#[tokio::test]
async fn a_provider_manages_only_its_own_users_and_only_with_its_token() {
    let server = start_server().await;
    let root = server.root().await;
    let directory = Directory::add(&root).await;
    let admin = root.get("/me").await.ok()["id"].as_str().unwrap().to_owned();
    assert_eq!(directory.get("Users").await.ok()["totalResults"], 0);
    assert_eq!(directory.delete(&format!("Users/{admin}")).await.status, 404);
    let group = format!("Groups/{}", directory.create_group("Staff", &[]).await);
    let add = json!([{"op": "add", "path": "members", "value": [{"value": admin}]}]);
    assert_eq!(directory.patch(&group, add).await.status, 400);

    directory.0.get("/me").await.problem("unauthenticated");
    assert_eq!(Directory(root.clone()).get("Users").await.status, 401);
    root.delete("/providers/acme/tokens/sync").await.ok();
    assert_eq!(directory.get("Users").await.status, 401);
}

#[tokio::test]
async fn a_search_of_all_resources_finds_users_and_groups() {
    let server = start_server().await;
    let directory = Directory::add(&server.root().await).await;
    let anna = directory.create("Users", json!({"userName": "anna", "displayName": "Lab"})).await;
    directory.create_user("bert").await;
    let lab = directory.create_group("Lab", &[]).await;
    directory.create_group("Staff", &[]).await;
    let search = async |path: &str, query| {
        let list = directory.send(Method::POST, path, Some(query)).await.ok();
        let found = list["Resources"].as_array().unwrap().iter();
        let ids = Vec::from_iter(found.map(|one| one["id"].as_str().unwrap().to_owned()));
        (list["totalResults"].as_u64().unwrap(), ids)
    };
    let (_, users) = search("Users/.search", json!({})).await;
    let all = [users, search("Groups/.search", json!({})).await.1].concat();
    for (first, count, part) in
        [(1, 9, 0..4), (2, 2, 1..3), (1, 1, 0..1), (4, 9, 3..4), (9, 9, 0..0)]
    {
        let page = search(".search", json!({"startIndex": first, "count": count})).await;
        assert_eq!(page, (4, all[part].to_vec()), "{count} from {first}");
    }
    for (filter, expected) in [
        ("displayName eq \"lab\"", vec![anna.clone(), lab.clone()]),
        ("userName eq \"anna\"", vec![anna]),
        (&format!("id eq \"{lab}\""), vec![lab]),
        ("userName eq \"Staff\"", vec![]),
    ] {
        assert_eq!(search(".search", json!({"filter": filter})).await.1, expected, "{filter}");
    }
}

#[tokio::test]
async fn neither_provider_nor_operator_lifts_a_disabling_by_an_admin() {
    let server = start_server().await;
    let root = server.root().await;
    let directory = Directory::add(&root).await;
    let anna = directory.create_user("anna").await;
    root.post("/users/anna/disable", json!({"reason": "lost laptop"})).await.ok();
    directory.set_active(&anna, true).await;
    users::ensure_admin(&server.replica, "anna", PASSWORD).await.unwrap_err();
    assert_eq!(root.get("/users/anna").await.ok()["disabled"], "lost laptop");
}

#[tokio::test]
async fn a_deactivation_survives_an_activation_in_another_partition() {
    let mut cluster = Cluster::start().await;
    let at_a = Directory::add(&cluster.a.root().await).await;
    let anna = at_a.create_user("anna").await;
    at_a.set_active(&anna, false).await;
    cluster.partition().await;
    at_a.set_active(&anna, true).await;
    Directory(at_a.0.through(&cluster.b)).set_active(&anna, false).await;
    cluster.heal().await;
    assert_eq!(at_a.get(&format!("Users/{anna}")).await.ok()["active"], false);
}

#[tokio::test]
async fn simultaneous_patches_of_a_group_all_take_effect() {
    let server = start_server().await;
    let directory = Directory::add(&server.root().await).await;
    let group = format!("Groups/{}", directory.create_group("Staff", &[]).await);
    let users = join_all(["a", "b", "c", "d", "e"].map(|name| directory.create_user(name))).await;
    let add = |id| json!([{"op": "add", "path": "members", "value": [{"value": id}]}]);
    join_all(users.iter().map(|id| directory.patch(&group, add(id)))).await;
    assert_eq!(directory.get(&group).await.ok()["members"].as_array().unwrap().len(), 5);
}

#[tokio::test]
async fn a_deleted_member_does_not_prevent_the_removal_of_others() {
    let server = start_server().await;
    let root = server.root().await;
    let directory = Directory::add(&root).await;
    let [anna, bert, carl] = <[String; 3]>::try_from(
        join_all(["anna", "bert", "carl"].map(|name| directory.create_user(name))).await,
    )
    .unwrap();
    let group = format!("Groups/{}", directory.create_group("Staff", &[&anna, &bert, &carl]).await);
    root.delete("/users/anna").await.ok();
    let without_bert =
        json!({"displayName": "Staff", "members": [{"value": anna}, {"value": carl}]});
    directory.send(Method::PUT, &group, Some(without_bert)).await.ok();
    assert_eq!(root.get("/groups").await.ok()["groups"][0]["members"], json!(["carl"]));
}

#[tokio::test]
async fn the_operator_can_make_a_user_of_a_deleted_provider_an_admin() {
    let server = start_server().await;
    let root = server.root().await;
    let directory = Directory::add(&root).await;
    directory.set_active(&directory.create_user("anna").await, false).await;
    root.delete("/providers/acme").await.ok();
    users::ensure_admin(&server.replica, "anna", PASSWORD).await.unwrap();
    server.sign_in("anna").await.get("/users").await.ok();
}

/// `rehired`: both sides delete anna, and SCIM creates her again at A.
#[tokio::test]
async fn rehired() {
    let mut cluster = Cluster::start().await;
    let root = cluster.a.root().await;
    let directory = Directory::add(&root).await;
    let old = directory.create_user("anna").await;
    root.patch("/users/anna", json!({"roles": ["operator"]})).await.ok();
    root.create_template("base").await;
    let space = format!("/spaces/{}", root.create_space("dev", "base").await);
    root.post(&format!("{space}/shares"), json!({"user": "anna"})).await.ok();
    let sign_in = async |cluster: &Cluster, id: &str| {
        let link = root.post(&format!("/users/{id}/reset"), json!({"keep_keys": true})).await.ok();
        let cookies = choose_password(&cluster.a, &link, PASSWORD).await.cookies();
        Client { cookies, ..cluster.a.anonymous() }
    };
    sign_in(&cluster, &old).await.post("/me/keys", json!({"key": KEY})).await.ok();

    cluster.partition().await;
    root.through(&cluster.b).delete("/users/anna").await.ok();
    directory.delete(&format!("Users/{old}")).await.ok();
    let new = directory.create_user("anna").await;
    cluster.heal().await;

    assert_eq!(user_names(&root.through(&cluster.b)).await.len(), 2);
    let anna = sign_in(&cluster, &new).await;
    assert_eq!(anna.get("/me").await.ok()["roles"], json!(["user"]));
    assert_eq!(anna.get("/me/credentials").await.ok()["keys"], json!([]));
    anna.get(&space).await.problem("not_found");
}

/// `scim-patch-without-members`: a `replace` without a path changes only the name of a group.
#[tokio::test]
async fn scim_patch_without_members() {
    let server = start_server().await;
    let directory = Directory::add(&server.root().await).await;
    let anna = directory.create_user("anna").await;
    let group = format!("Groups/{}", directory.create_group("Staff", &[&anna]).await);
    directory
        .patch(&group, json!([{"op": "replace", "value": {"displayName": "Crew"}}]))
        .await
        .ok();
    let shown = directory.get(&group).await.ok();
    assert_eq!(
        (&shown["displayName"], &shown["members"][0]["value"]),
        (&json!("Crew"), &json!(anna))
    );
    // The old name is free again.
    assert!(!group.ends_with(&directory.create_group("Staff", &[]).await));
}
