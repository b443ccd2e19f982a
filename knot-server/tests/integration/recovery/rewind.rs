//! Going back to a time.

use std::collections::BTreeMap;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Space, Token},
    record::Tombstone,
    sync::Updates,
};
use knot_server_operations::control::{self, DataReply, DataRequest, Reply, Request};
use knot_server_rules::undo::{Outcome, RewindOptions, Rewound, rewind};
use knot_test_support::{cluster::TestCluster, files::path, wait::eventually};
use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    accounts::{KEY, scim::Directory},
    api::fixture::{Client, PASSWORD, start_server},
};

/// Returns a time that lies before all further changes.
pub(crate) fn moment() -> Timestamp {
    let time = Timestamp::now();
    eventually("the clock to advance", || (Timestamp::now() > time).then_some(time))
}

pub(crate) fn rewind_alpha(cluster: &TestCluster, time: Timestamp) -> Rewound {
    let request = Request::Data(DataRequest::Rewind {
        time,
        heads: None,
        dry_run: false,
        delete_newer: false,
    });
    match cluster.block_on(control::request(&cluster.servers[0].data, &request)).unwrap() {
        Reply::Data(DataReply::Rewound(report)) if report.is_complete() => report,
        other => panic!("{other:?}"),
    }
}

fn edit(cluster: &TestCluster, n: usize, space: &str, fields: Value) {
    cluster.try_request(n, Method::PATCH, &format!("/spaces/{space}"), Some(fields)).unwrap().ok();
}

/// `as-of-access`: after the time, a space moves to beta, and anna loses her key and her share.
#[test]
#[ignore = "slow"]
fn as_of_access() {
    let cluster = TestCluster::start_custom(2, |_, _| ());
    let id = cluster.create_running_space("dev", 0);
    let link = cluster.post(0, "/users", json!({"name": "anna"})).ok();
    let visitor = Client { token: None, ..Client::admin(&cluster, 0) };
    let cookies = cluster.block_on(visitor.choose_password(&link, PASSWORD, "once")).cookies();
    let anna = Client { cookies, ..visitor };
    cluster.block_on(anna.post("/me/keys", json!({"key": KEY}))).ok();
    cluster.post(0, "/spaces/dev/shares", json!({"user": "anna"})).ok();
    let time = moment();

    edit(&cluster, 0, &id, json!({"note": "a mistake"}));
    cluster.post(0, "/spaces/dev/unshare", json!({"user": "anna"})).ok();
    cluster.block_on(anna.delete("/me/keys/laptop")).ok();
    cluster.post(0, "/spaces/dev/move", json!({"server": "beta", "volumes": "empty"})).ok();
    cluster.wait_for(1, &id, "home", "beta");
    cluster.wait_for(1, &id, "observed", "running");
    let at_beta = cluster.instances(&id);

    let report = rewind_alpha(&cluster, time);
    assert_eq!(report.lines(Outcome::Reverted), [format!("space/{id} `dev`  note")]);
    // Nor does a revert of the move itself bring the space back.
    let changes = cluster.servers[0].succeed(&["changes", "alpha"]);
    let moved = changes.lines().find(|line| line.contains("placement")).unwrap();
    let hash = moved.split_whitespace().nth(3).unwrap();
    cluster.wait_for(1, &id, "note", "");
    cluster.servers[0].succeed(&["revert", &format!("space/{id}"), "--before", hash]);
    assert_eq!(cluster.wait_for(1, &id, "note", "a mistake")["home"], "beta");
    assert_eq!((at_beta.len(), cluster.instances(&id)), (1, at_beta));
    cluster.block_on(anna.get("/spaces/dev")).problem("not_found");
    assert_eq!(cluster.block_on(anna.get("/me/keys")).ok()["keys"], json!([]));
}

/// `as-of-disk-returns`: alpha goes back to a time. Then the disk of beta turns up, with the undone edits
/// and with later ones.
#[test]
#[ignore = "slow"]
fn as_of_disk_returns() {
    let mut cluster = TestCluster::start_custom(2, |_, _| ());
    let created = cluster.post(0, "/spaces", json!({"name": "dev", "template": "shell"})).ok();
    let id = created["id"].as_str().unwrap();
    edit(&cluster, 0, id, json!({"note": "good", "description": "good"}));
    let time = moment();
    edit(&cluster, 0, id, json!({"note": "bad", "description": "bad"}));
    cluster.wait_for(1, id, "note", "bad");
    cluster.kill(0);
    edit(&cluster, 1, id, json!({"note": "unseen", "name": "renamed"}));
    cluster.kill(1);

    cluster.run(0);
    rewind_alpha(&cluster, time);
    cluster.servers[0].succeed(&["import", path(&cluster.servers[1].data)]);
    let space = cluster.space(0, id);
    assert_eq!([&space["description"], &space["name"]], ["good", "renamed"]);
    let conflicts = space["conflicts"].to_string();
    assert!(conflicts.contains("good") && conflicts.contains("unseen"), "{space}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rewind_undeletes_and_deletes_newer_documents_only_on_request() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.create_template("rust").await;
    anna.create_space("web", "rust").await;
    root.put("/variables/region", json!({"value": "east"})).await.ok();
    root.create_space("obsolete", "rust").await;
    root.delete("/spaces/obsolete").await.ok();
    let time = moment();
    anna.patch("/spaces/web", json!({"name": "vandalised"})).await.ok();
    for path in ["/spaces/vandalised", "/templates/rust", "/users/anna", "/variables/region"] {
        root.delete(path).await.ok();
    }
    root.create_template("miner").await;
    root.post("/banner", json!({"message": "Restoring"})).await.ok();
    let run = async |dry_run, delete_newer| {
        let options = RewindOptions { dry_run, delete_newer };
        let report = rewind(server.app.keys.keyring(), time, &BTreeMap::new(), options).await;
        assert!(report.is_complete(), "{report}");
        [Outcome::Reverted, Outcome::Undeleted, Outcome::Newer, Outcome::Deleted]
            .map(|outcome| report.lines(outcome).len())
    };

    let before = server.replica.root();
    assert_eq!(run(true, true).await, [0, 4, 0, 1]);
    assert_eq!(server.replica.root(), before);
    assert_eq!(run(false, false).await, [0, 4, 1, 0]);
    root.get("/templates/miner").await.ok();
    assert_eq!(run(false, true).await, [0, 0, 0, 1]);
    root.get("/templates/miner").await.problem("not_found");
    let web = root.get("/spaces/web").await.ok();
    assert_eq!(web["owner_id"], root.get("/users/anna").await.ok()["id"]);
    let credentials = json!({"user": "anna", "password": PASSWORD});
    server.anonymous().post("/sign-in", credentials).await.problem("forbidden");
    root.delete("/variables/region").await.ok();
}

#[tokio::test]
async fn a_rewind_names_each_permanent_deletion_and_keeps_the_links_to_providers() {
    let server = start_server().await;
    let root = server.root().await;
    let deleted = ["/groups/old", "/roles/old", "/providers/old", "/authorities/laptop"];
    root.post("/groups", json!({"name": "old"})).await.ok();
    root.put("/roles/old", json!({"permissions": ["own-spaces"]})).await.ok();
    root.post("/providers", json!({"name": "old"})).await.ok();
    root.post("/authorities", json!({"key": KEY})).await.ok();
    root.post("/providers/old/users", json!({"external_id": "1", "name": "anna"})).await.ok();
    let token = root.post("/me/tokens", json!({"name": "ci", "scopes": ["all"]})).await.ok();
    let time = moment();
    for path in deleted {
        root.delete(path).await.ok();
    }
    root.delete(&format!("/me/tokens/{}", token["id"].as_str().unwrap())).await.ok();
    // Of another token, only the tombstone is left.
    let doc = Id::<Token>::from_uuid(uuid::Uuid::now_v7()).into();
    let purged = Tombstone { doc, deleted_by: server.author(), deleted_at: Timestamp::now() };
    server.replica.merge(Updates { tombstones: vec![purged], ..Updates::default() }).await.unwrap();
    let directory = Directory::add(&root).await;
    root.put("/providers/acme/users/anna", json!({"external_id": "u17"})).await.ok();

    let options = RewindOptions { dry_run: false, delete_newer: true };
    let report = rewind(server.app.keys.keyring(), time, &BTreeMap::new(), options).await;
    let lines = report.lines(Outcome::Withheld).iter().filter(|line| line.ends_with("deleted"));
    let kinds: Vec<_> = lines.map(|line| line.split_once('/').unwrap().0).collect();
    assert_eq!(kinds, ["group", "role", "provider", "authority", "token"], "{report}");
    assert!(report.is_complete(), "{report}");
    let anna = directory.get("Users").await.ok()["Resources"][0].take();
    assert_eq!([&anna["externalId"], &anna["userName"]], ["u17", "u17"], "{report}");
}

#[tokio::test]
async fn the_heads_of_a_backup_count_instead_of_the_times_of_changes() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let id: Id<Space> = root.create_space("web", "rust").await.parse().unwrap();
    let heads = [(id.into(), server.replica.get(id).unwrap().heads().to_vec())].into();
    root.patch("/spaces/web", json!({"note": "by a slow clock"})).await.ok();
    rewind(server.app.keys.keyring(), moment(), &heads, RewindOptions::default()).await;
    assert_eq!(server.replica.get(id).unwrap().note, "");
}
