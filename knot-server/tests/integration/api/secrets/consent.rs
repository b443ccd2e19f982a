//! The consent that a space may use its owner's secrets, and what ends it.

use knot_core::{
    agent::{
        credentials::{Reply, Wanted},
        workspace::Head,
    },
    model::Space,
    schema::Edit,
};
use knot_facts::{
    freshness::DataFreshness,
    secrets::{end_grants, end_lapsed_consents, remove_ended_consents},
};
use knot_records::{SpaceStatus, WorkspaceStatus};
use knot_server_rules::secrets::ssh_agent;
use serde_json::{Value, json};

use super::{
    APP, LIBRARY, TEMPLATE, add_secrets, anna_with_secrets, ask, at_start, both, create, key_names,
    token_when, twice,
};
use crate::api::fixture::{Cluster, start_server, wait_until};

#[tokio::test]
async fn gift_with_a_trap() {
    let mut cluster = Cluster::start().await;
    let anna = anna_with_secrets(&cluster.a).await;
    let bert = cluster.a.create_user("bert").await;
    add_secrets(&bert, "berts").await;
    let trap = create(&anna, "trap", json!({"url": APP})).await;
    anna.post("/spaces/trap/transfer", json!({"user": "bert"})).await.ok();
    cluster.partition().await;
    bert.post("/spaces/trap/accept", json!({})).await.ok();
    // The previous owner consents again, through a server that still takes her for the owner.
    let at_b = anna.through(&cluster.b);
    at_b.delete("/spaces/trap/consent").await.ok();
    at_b.put("/spaces/trap/consent", json!({})).await.ok();
    assert_eq!((both(&cluster.a, &trap), both(&cluster.b, &trap)), ([None, None], twice("annas")));
    cluster.heal().await;
    for server in cluster.servers() {
        assert_eq!(both(server, &trap), [None, None]);
        let why = token_when(server, &trap, APP, true).unwrap_err();
        assert!(why.contains("Allow secrets") && why.contains("knot space consent trap"), "{why}");
    }
    let root = cluster.a.root().await;
    root.put("/spaces/trap/consent", json!({})).await.problem("forbidden");
    assert_eq!(
        root.get("/spaces/trap/consent").await.ok(),
        json!({"state": "missing", "secrets": []})
    );
    let given = bert.put("/spaces/trap/consent", json!({})).await.ok();
    assert_eq!(given, json!({"state": "given", "secrets": ["NPM_TOKEN", "forge"]}));
    assert_eq!(both(&cluster.a, &trap), twice("berts"));
}

#[tokio::test]
async fn a_share_suspends_the_consent_until_the_owner_renews_it() {
    let mut cluster = Cluster::start().await;
    let anna = anna_with_secrets(&cluster.a).await;
    let app = create(&anna, "app", json!({"url": APP})).await;
    let (guest, consent) = (json!({"user": "root"}), "/spaces/app/consent");
    anna.post("/spaces/app/shares", guest.clone()).await.ok();
    assert_eq!(both(&cluster.a, &app), [None, None]);
    anna.put(consent, json!({})).await.ok();
    anna.post("/spaces/app/shares", guest.clone()).await.ok();
    assert_eq!(both(&cluster.a, &app), twice("annas"), "the owner knew of this guest");
    anna.post("/spaces/app/unshare", guest.clone()).await.ok();
    assert_eq!(both(&cluster.a, &app), [None, None], "the guest may have left a program behind");

    anna.delete(consent).await.ok();
    let [at_a, at_b] = cluster.clients(&anna).await;
    cluster.partition().await;
    at_a.put(consent, json!({})).await.ok();
    at_b.post("/spaces/app/shares", guest.clone()).await.ok();
    at_b.post("/spaces/app/unshare", guest).await.ok();
    cluster.heal().await;
    for server in cluster.servers() {
        assert_eq!(both(server, &app), [None, None], "the owner did not know of this guest");
    }
}

#[tokio::test]
async fn the_consent_ends_with_the_right_of_a_guest_whom_it_names() {
    for end in ["disable", "delete", "reset", "role", "maker", "template"] {
        let server = start_server().await;
        let (anna, root) = (anna_with_secrets(&server).await, server.root().await);
        let (app, consent) =
            (create(&anna, "app", json!({"url": APP})).await, "/spaces/app/consent");
        let bert = server.create_user("bert").await;
        let carl = server.create_user("carl").await;
        root.patch("/users/carl", json!({"roles": ["admin"]})).await.ok();
        let key = json!({"name": "deploy", "kind": "ssh-key", "scope": ["*"]});
        root.post("/templates/dev/secrets", key).await.ok();
        carl.post(&format!("/spaces/{app}/shares"), json!({"user": "bert"})).await.ok();
        anna.put(consent, json!({})).await.ok();
        let refuses_agent = || {
            let space = server.space(&app);
            ssh_agent::refusal(&server.replica, space.owner(), app.parse().unwrap()).is_some()
        };
        assert_eq!((both(&server, &app), refuses_agent()), (twice("annas"), false), "{end}");

        match end {
            "disable" => root.post("/users/bert/disable", json!({})).await,
            "delete" => root.delete("/users/bert").await,
            "reset" => root.post("/users/bert/reset", json!({})).await,
            "role" => root.patch("/users/bert", json!({"roles": []})).await,
            "maker" => root.patch("/users/carl", json!({"roles": ["user"]})).await,
            _ => {
                root.post("/groups", json!({"name": "team"})).await.ok();
                root.put("/groups/team/members/anna", json!({})).await.ok();
                let file = format!("{TEMPLATE}groups: [team]\n");
                let check =
                    root.post("/template-checks", json!({"file": file, "apply": true})).await;
                assert!(check.text.contains("loses access to 1 space (app)"), "{}", check.text);
                root.apply(&file).await
            }
        }
        .ok();
        assert_eq!((both(&server, &app), refuses_agent()), ([None, None], true), "{end}");
        let freshness = DataFreshness::new(tempfile::tempdir().unwrap().path());
        let watcher = tokio::spawn(end_lapsed_consents(server.replica.clone(), freshness));
        end_grants(&server.replica, app.parse().unwrap()).await.unwrap();
        wait_until(&server.replica, || server.space(&app).is_apart()).await;
        if end == "template" {
            let refused = bert.post(&format!("/spaces/{app}/start"), json!({})).await;
            assert!(refused.text.contains("you may not use its template"), "{}", refused.text);
        }

        if !["delete", "reset"].contains(&end) {
            let resting = anna.get("/spaces/app").await.ok()["resting"].to_string();
            assert!(resting.contains("the share with bert does not count"), "{end}: {resting}");
            let refused = anna.put(consent, json!({})).await;
            assert!(
                refused.text.contains("`knot space unshare app bert`"),
                "{end}: {}",
                refused.text
            );
            anna.post("/spaces/app/unshare", json!({"user": "bert"})).await.ok();
        }
        anna.put(consent, json!({})).await.ok();
        assert_eq!(both(&server, &app), twice("annas"), "{end}");
        if ["disable", "role", "template"].contains(&end) {
            let refused = anna.post("/spaces/app/shares", json!({"user": "bert"})).await;
            assert!(refused.text.contains("ask an admin"), "{end}: {}", refused.text);
        }
        assert_eq!(server.space(&app).shared_with().count(), 0, "{end}");
        watcher.abort();
    }
}

#[tokio::test]
async fn a_reset_of_a_guest_ends_a_share_that_its_server_did_not_know() {
    let mut cluster = Cluster::start().await;
    let (anna, root) = (anna_with_secrets(&cluster.a).await, cluster.a.root().await);
    cluster.a.create_user("bert").await;
    let (app, bert) = (create(&anna, "app", json!({"url": APP})).await, json!({"user": "bert"}));
    let [_, at_b] = cluster.clients(&anna).await;
    let watcher = tokio::spawn(remove_ended_consents(cluster.a.replica.clone()));
    cluster.partition().await;
    root.post("/users/bert/reset", json!({})).await.ok();
    at_b.post("/spaces/app/shares", bert.clone()).await.ok();
    at_b.put("/spaces/app/consent", json!({})).await.ok();
    cluster.heal().await;
    wait_until(&cluster.a.replica, || cluster.a.space(&app).shared_with().count() == 0).await;
    assert!(cluster.a.space(&app).is_apart());

    anna.post("/spaces/app/shares", bert).await.ok();
    anna.put("/spaces/app/consent", json!({})).await.ok();
    assert_eq!(both(&cluster.a, &app), twice("annas"), "a later share counts");
    watcher.abort();
}

#[tokio::test]
async fn a_server_removes_no_consent_until_it_has_caught_up() {
    let cluster = Cluster::start().await;
    let (server, anna) = (&cluster.a, anna_with_secrets(&cluster.a).await);
    server.create_user("bert").await;
    let app = create(&anna, "app", json!({"url": APP})).await;
    anna.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
    anna.put("/spaces/app/consent", json!({})).await.ok();
    let root = server.root().await;
    root.patch("/users/bert", json!({"roles": []})).await.ok();
    let directory = tempfile::tempdir().unwrap();
    let freshness = DataFreshness::new(directory.path());
    assert!(!freshness.is_certain(&server.replica));
    let mut watcher = Box::pin(end_lapsed_consents(server.replica.clone(), freshness.clone()));
    // Without its wait, this poll would queue the removal before the next edit.
    assert!(futures_util::poll!(&mut watcher).is_pending());
    let watcher = tokio::spawn(watcher);
    anna.patch("/spaces/app", json!({"description": "later"})).await.ok();
    assert!(server.space(&app).trusts_guests());

    freshness.confirm().unwrap();
    wait_until(&server.replica, || server.space(&app).is_apart()).await;
    watcher.abort();
}

#[tokio::test]
async fn a_share_through_an_older_server_ends_the_consent_too() {
    let server = start_server().await;
    let anna = anna_with_secrets(&server).await;
    let app = create(&anna, "app", json!({"url": APP})).await;
    let watcher = tokio::spawn(remove_ended_consents(server.replica.clone()));
    let guest = server.root().await.get("/me").await.ok()["id"].as_str().unwrap().parse().unwrap();
    let share = move |edit: &mut Edit<'_, Space>| {
        edit.put(Space::shares, &guest, edit.ownership);
        Ok(())
    };
    server.replica.edit(app.parse().unwrap(), server.author(), share).await.unwrap();
    assert_eq!(both(&server, &app), [None, None]);
    wait_until(&server.replica, || server.space(&app).consent.is_none()).await;
    watcher.abort();
}

#[tokio::test]
async fn a_secret_for_all_spaces_reaches_an_unknown_repository_only_after_a_consent() {
    let server = start_server().await;
    let anna = anna_with_secrets(&server).await;
    for (name, scope) in [("ALL", "*"), ("OF_TEMPLATE", "template:dev")] {
        let secret = json!({"name": name, "kind": "variable", "value": "x", "scope": [scope]});
        anna.post("/me/secrets", secret).await.ok();
    }
    anna.post("/me/secrets", json!({"name": "key", "kind": "ssh-key", "scope": ["*"]})).await.ok();
    let gets = |space: &str| {
        let variables = at_start(&server, space).variables;
        let has_key = !key_names(&server, space).is_empty();
        [variables.contains_key("ALL"), variables.contains_key("OF_TEMPLATE"), has_key]
    };
    for (name, repository) in [("app", json!({"url": APP})), ("plain", Value::Null)] {
        assert_eq!(gets(&create(&anna, name, repository).await), [true; 3], "{name}");
    }

    let space = create(&anna, "tool", json!({"url": "https://git.example/stranger/tool"})).await;
    assert_eq!(gets(&space), [false; 3]);
    assert!(matches!(ask(&server, &space, Wanted::Keys {}, true), Reply::Keys { .. }), "the clone");
    let denied = ask(&server, &space, Wanted::Keys {}, false);
    assert!(
        matches!(&denied, Reply::Denied { why } if why.contains("space consent")),
        "{denied:?}"
    );
    let shown = anna.get("/spaces/tool/consent").await.ok();
    assert_eq!(
        (&shown["state"], &shown["secrets"]),
        (&json!("clone-only"), &json!(["ALL", "OF_TEMPLATE", "key"]))
    );
    assert_eq!(anna.put("/spaces/tool/consent", json!({})).await.ok()["state"], "given");
    assert_eq!(gets(&space), [true; 3]);

    // The consent is for this repository only.
    let mut other = server.space(&space).repository.unwrap();
    other.url = "https://git.example/stranger/other".to_owned();
    let correct = move |edit: &mut Edit<'_, Space>| {
        edit.set(Space::repository, Some(other));
        Ok(())
    };
    server.replica.edit(space.parse().unwrap(), server.author(), correct).await.unwrap();
    assert_eq!(gets(&space), [false; 3]);
    let team = TEMPLATE.replace("'*'", "git.example/stranger");
    server.root().await.apply(&team).await.ok();
    assert_eq!(gets(&space), [false, true, false]);
}

#[tokio::test]
async fn a_strangers_commit_gets_a_token_only_for_its_clone() {
    let server = start_server().await;
    let anna = anna_with_secrets(&server).await;
    for (name, reference) in [("pull", "refs/pull/7/head"), ("commit", "0a1b2c3d4e5f")] {
        let space = create(&anna, name, json!({"url": APP, "ref": reference})).await;
        assert_eq!(token_when(&server, &space, APP, true).as_deref(), Ok("annas"));
        assert!(token_when(&server, &space, LIBRARY, true).is_err(), "a submodule");
        assert_eq!(both(&server, &space), [None, None]);
        let cloned = WorkspaceStatus { head: Some(Head::default()), ..WorkspaceStatus::default() };
        let status = SpaceStatus { workspace: Some(Box::new(cloned)), ..SpaceStatus::default() };
        server.publish_status(&space, status).await;
        assert!(token_when(&server, &space, APP, true).is_err(), "the clone is over");
        let consent = format!("/spaces/{name}/consent");
        assert_eq!(anna.get(&consent).await.ok()["state"], "clone-only");
        anna.put(&consent, json!({})).await.ok();
        assert_eq!(both(&server, &space), twice("annas"));
    }
}
