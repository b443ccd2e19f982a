//! Variables and other secrets: setting, listing, sealing, and references from templates.

use knot_core::{
    model::{Group, Role, Space, Template, Variable},
    secrets::SecretLocation,
};
use knot_server_rules::unseen_creations;
use reqwest::StatusCode;
use serde_json::json;

use crate::api::fixture::{
    Cluster, link, start_server, start_server_named, wait_for_sync, wait_until,
};

#[tokio::test]
async fn only_admins_can_set_list_and_delete_variables() {
    let server = start_server().await;
    let root = server.root().await;
    let set = root.put("/variables/proxy", json!({"value": "http://proxy"})).await.ok();
    assert_eq!((&set["value"], &set["secret"]), (&json!("http://proxy"), &json!(false)));
    let with_zone = json!({"value": "http://near", "zones": ["eu"]});
    let in_zone = root.put("/variables/proxy", with_zone.clone()).await.ok();
    assert_ne!(in_zone["id"], set["id"]);
    assert_eq!(root.put("/variables/proxy", with_zone).await.ok()["id"], in_zone["id"]);
    assert_eq!(root.get("/variables").await.ok()["variables"].as_array().unwrap().len(), 2);
    root.delete("/variables/proxy").await.problem("ambiguous_name");
    let path = format!("/variables/{}", in_zone["id"].as_str().unwrap());
    assert_eq!(root.delete(&path).await.status, StatusCode::NO_CONTENT);
    assert_eq!(root.delete("/variables/proxy").await.status, StatusCode::NO_CONTENT);
    root.delete("/variables/proxy").await.problem("not_found");
    // The name can be used again.
    let again = root.put("/variables/proxy", json!({"value": "x"})).await.ok();
    assert_ne!(again["id"], set["id"]);
    root.put("/variables/no-dash", json!({"value": "x"})).await.problem("invalid_name");
    let anna = server.create_user("anna").await;
    anna.get("/variables").await.problem("forbidden");
    anna.put("/variables/proxy", json!({"value": "x"})).await.problem("forbidden");
    anna.delete("/variables/proxy").await.problem("forbidden");
}

#[tokio::test]
async fn a_secret_variable_is_sealed_and_never_returned() {
    let server = start_server().await;
    let root = server.root().await;
    let set = root.put("/variables/key", json!({"value": "hunter2", "secret": true})).await;
    assert!(!set.text.contains("hunter2"));
    let list = root.get("/variables").await;
    assert!(!list.text.contains("hunter2") && !list.text.contains("sealed1"), "{}", list.text);
    assert_eq!(list.json()["variables"][0]["value"], json!(null));
    let stored = server.replica.list::<Variable>().pop().unwrap();
    assert!(stored.secret.is_some() && stored.value.is_empty());
    // Setting the same value again changes nothing.
    let heads = stored.heads().to_vec();
    root.put("/variables/key", json!({"value": "hunter2", "secret": true})).await.ok();
    assert_eq!(server.replica.list::<Variable>().pop().unwrap().heads(), heads);
}

#[tokio::test]
async fn a_template_can_name_only_existing_variables() {
    let server = start_server().await;
    let root = server.root().await;
    let file =
        "name: a\nplatform: docker\nimage: busybox\nenvironment:\n  PROXY: ${{ .var.proxy }}\n";
    let problem = root.apply(file).await.problem("invalid_template");
    assert_eq!((&problem["line"], &problem["field"]), (&json!(5), &json!("environment")));
    assert!(problem["detail"].as_str().unwrap().contains("proxy"));
    root.put("/variables/proxy", json!({"value": "http://proxy"})).await.ok();
    root.apply(file).await.ok();
    let id = root.create_space("web", "a").await;
    root.post(&format!("/spaces/{id}/start"), json!({})).await.ok();
    assert!(
        !server.space(&id).variables_seen.is_empty(),
        "the space names no changes for the home to wait for"
    );
}

#[tokio::test]
async fn a_registry_password_is_sealed_and_survives_an_export() {
    let server = start_server().await;
    let root = server.root().await;
    let file =
        "name: a\nplatform: docker\nimage: busybox\nregistry:\n  user: me\n  password: hunter2\n";
    root.apply(&file.replace("hunter2", "sealed")).await.problem("invalid_template");
    assert_eq!(root.apply(file).await.ok()["outcome"], "created");
    assert_eq!(root.apply(file).await.ok()["outcome"], "unchanged");
    let exported = root.get("/templates/a/file").await.text;
    assert!(exported.contains("sealed") && !exported.contains("hunter2"), "{exported}");
    assert_eq!(root.apply(&exported).await.ok()["outcome"], "unchanged");
    let changed = file.replace("hunter2", "hunter3");
    assert_eq!(root.apply(&changed).await.ok()["outcome"], "changed");
    let diff = root.get("/templates/a/diff").await.ok();
    let password = json!({
        "field": "registry_password", "from": "sealed", "to": "sealed (changed)", "text": null,
    });
    assert_eq!(diff["fields"], json!([password]), "the diff must show that the password changed");
    for path in ["/templates/a", "/templates", "/templates/a/revisions", "/templates/a/diff"] {
        let text = root.get(path).await.text;
        assert!(!text.contains("hunter") && !text.contains("sealed1"), "{path}: {text}");
    }
}

#[tokio::test]
async fn responses_never_contain_conflicting_secrets() {
    let (alpha, beta) = (start_server().await, start_server_named("beta", &["docker"]).await);
    let root = alpha.root().await;
    let file = |password: &str| {
        let registry = format!("registry: {{user: me, password: {password}}}\n");
        format!(
            "name: a\nplatform: docker\nimage: busybox\n{registry}parameters: {{key: {{type: secret}}}}\n"
        )
    };
    let id = root.apply(&file("hunter1")).await.ok()["template"]["id"].clone();
    let id = id.as_str().unwrap().parse().unwrap();
    let space = root.create_space("web", "a").await;
    let key = |value: &str| json!({"parameters": {"key": value}});
    root.put("/spaces/web/parameters", key("hunter1")).await.ok();
    root.put("/variables/key", json!({"value": "hunter1", "secret": true})).await.ok();
    let linked = link(&alpha, &beta).await;
    wait_for_sync(&alpha, &beta).await;
    wait_until(&beta.replica, || beta.replica.list::<Variable>().len() == 1).await;
    wait_until(&beta.replica, || beta.space(&space).parameters.contains_key("key")).await;
    let at_beta = beta.root().await;
    linked.disconnect().await;
    for (client, secret) in [(&root, "hunter2"), (&at_beta, "hunter3")] {
        client.apply(&file(secret)).await.ok();
        client.put("/spaces/web/parameters", key(secret)).await.ok();
        client.put("/variables/key", json!({"value": secret, "secret": true})).await.ok();
    }
    let _linked = link(&alpha, &beta).await;
    let replica = &alpha.replica;
    wait_until(replica, || {
        let variable = replica.list::<Variable>().pop();
        replica.get::<Template>(id).is_some_and(|document| document.conflicts().count() == 1)
            && replica
                .get::<Space>(space.parse().unwrap())
                .is_some_and(|document| document.conflicts().count() == 1)
            && variable.is_some_and(|document| document.conflicts().count() == 1)
    })
    .await;
    for path in ["/templates/a", "/spaces/web", "/variables"] {
        let text = root.get(path).await.text;
        assert!(!text.contains("hunter") && !text.contains("sealed1"), "{path}: {text}");
        assert!(text.contains(r#""value":"sealed""#), "{path}: {text}");
    }
}

#[tokio::test]
async fn a_deletion_beats_only_the_variable_that_it_has_seen() {
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    let app = cluster.a.app.clone();
    let _task = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(unseen_creations::follow(
        app.clone(),
    )));
    at_a.put("/variables/seen", json!({"value": "old"})).await.ok();
    wait_until(&cluster.b.app.replica, || cluster.b.app.replica.list::<Variable>().len() == 1)
        .await;
    cluster.partition().await;
    for name in ["seen", "token", "again"] {
        let path = format!("/variables/{name}");
        at_a.put(&path, json!({"value": "of a"})).await.ok();
        assert_eq!(at_a.delete(&path).await.status, StatusCode::NO_CONTENT);
        at_b.put(&path, json!({"value": "of b", "secret": name == "token"})).await.ok();
    }
    at_a.put("/variables/again", json!({"value": "new"})).await.ok();
    cluster.heal().await;

    let named = |name| app.replica.list::<Variable>().into_iter().find(|one| one.name == name);
    let has_conflict = || named("again").is_some_and(|one| one.conflicts().count() == 1);
    wait_until(&app.replica, || named("token").is_some() && has_conflict()).await;
    let token = named("token").unwrap();
    let location = SecretLocation { doc: token.id().into(), field: "secret" };
    let opened = app.keys.keyring().open(location, token.secret.as_ref().unwrap()).unwrap();
    assert_eq!(opened.expose(), b"of b");

    assert_eq!(at_a.delete("/variables/token").await.status, StatusCode::NO_CONTENT);
    let again = named("again").unwrap();
    for deleted in app.replica.all_deleted::<Variable>() {
        unseen_creations::keep(&app, &deleted).await.unwrap();
    }
    let left = app.replica.list::<Variable>();
    assert_eq!(Vec::from_iter(left.iter().map(|one| one.heads())), [again.heads()]);
}

#[tokio::test]
async fn a_deletion_beats_only_the_group_or_role_that_it_has_seen() {
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    let app = cluster.a.app.clone();
    let _task = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(unseen_creations::follow(
        app.clone(),
    )));
    cluster.a.create_user("anna").await;
    cluster.partition().await;
    for (admin, permission) in [(&at_a, "users"), (&at_b, "templates")] {
        admin.post("/groups", json!({"name": "team"})).await.ok();
        admin.put("/roles/helper", json!({"permissions": [permission]})).await.ok();
    }
    at_a.patch("/users/anna", json!({"roles": ["helper"]})).await.ok();
    at_b.put("/groups/team/members/anna", json!({})).await.ok();
    at_a.delete("/groups/team").await.ok();
    at_a.delete("/roles/helper").await.ok();
    cluster.heal().await;

    let (groups, roles) = (|| app.replica.list::<Group>(), || app.replica.list::<Role>());
    wait_until(&app.replica, || groups().len() == 1 && roles().len() == 1).await;
    assert_eq!(groups()[0].members.len(), 1);
    assert_eq!(Vec::from_iter(&roles()[0].permissions), ["templates"]);
    let anna = at_a.get("/users/anna").await.ok();
    assert_eq!(anna["roles"], json!([]), "she had the deleted role");
}
