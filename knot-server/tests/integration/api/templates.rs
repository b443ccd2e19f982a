//! Template files: applying, errors, exporting, conflicts and deleting.

use knot_core::model::Template;
use reqwest::{StatusCode, header};
use serde_json::json;

use crate::api::fixture::{
    fetch, link, start_server, start_server_named, wait_for_sync, wait_until,
};

const FILE: &str = "name: rust\nplatform: docker\nimage: rust:1.95\nmemory: 2g\ncpus: 1.5\n";

#[tokio::test]
async fn applying_a_file_creates_changes_or_keeps_a_template() {
    let server = start_server().await;
    let root = server.root().await;
    let created = root.apply(FILE).await.ok();
    assert_eq!(created["outcome"], "created");
    let template = &created["template"];
    assert_eq!(template["memory"], 2_u64 << 30);
    assert_eq!(template["cpus"], 1.5);
    assert_eq!(root.apply(FILE).await.ok()["outcome"], "unchanged");
    let changed = root.apply(&FILE.replace("1.95", "1.96")).await.ok();
    assert_eq!(changed["outcome"], "changed");
    assert_eq!(changed["template"]["id"], template["id"]);
    assert_ne!(changed["template"]["config_hash"], template["config_hash"]);
    // Fields that a file omits become empty.
    let minimal = root.apply("name: rust\nplatform: local\n").await.ok();
    assert_eq!(
        (&minimal["template"]["memory"], &minimal["template"]["image"]),
        (&json!(null), &json!(""))
    );
    assert_eq!(root.get("/templates").await.ok()["templates"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn applying_an_exported_file_changes_nothing() {
    let server = start_server().await;
    let root = server.root().await;
    root.apply(FILE).await.ok();
    let file = root.get("/templates/rust/file").await;
    assert!(file.headers[header::CONTENT_TYPE].to_str().unwrap().starts_with("text/yaml"));
    assert_eq!(root.apply(&file.text).await.ok()["outcome"], "unchanged", "{}", file.text);
}

#[tokio::test]
async fn an_invalid_file_is_rejected_with_line_and_field() {
    let server = start_server().await;
    let root = server.root().await;
    let rejected = root.apply("name: rust\nplatform: docker\nimage: x\ncolour: red\n").await;
    assert_eq!(rejected.status, StatusCode::UNPROCESSABLE_ENTITY);
    let problem = rejected.problem("invalid_template");
    assert_eq!((&problem["line"], &problem["field"]), (&json!(4), &json!("colour")));
    assert!(problem["column"].as_u64().unwrap() > 0);
    assert!(problem["detail"].as_str().unwrap().starts_with("line 4"), "{problem}");
    assert!(root.get("/templates").await.ok()["templates"].as_array().unwrap().is_empty());
    root.patch("/templates", json!({})).await.problem("method_not_allowed");
    let put = root.request(reqwest::Method::PUT, "/templates").json(&json!({}));
    fetch(put).await.problem("unsupported_type");
}

#[tokio::test]
async fn all_users_can_read_templates_but_only_admins_can_edit_them() {
    let server = start_server().await;
    let root = server.root().await;
    root.apply(FILE).await.ok();
    let anna = server.create_user("anna").await;
    assert_eq!(anna.get("/templates/rust").await.ok()["name"], "rust");
    anna.apply(FILE).await.problem("forbidden");
    anna.delete("/templates/rust").await.problem("forbidden");
}

#[tokio::test]
async fn a_template_in_use_is_not_deleted() {
    let server = start_server().await;
    let root = server.root().await;
    let template = root.create_template("rust").await;
    let space = root.create_space("web", "rust").await;
    let rejected = root.delete("/templates/rust").await.problem("template_in_use");
    assert!(rejected["detail"].as_str().unwrap().contains("web"));
    root.delete(&format!("/spaces/{space}")).await.ok();
    assert_eq!(root.delete("/templates/rust").await.status, StatusCode::NO_CONTENT);
    root.get(&format!("/templates/{template}")).await.problem("not_found");
}

#[tokio::test]
async fn concurrent_edits_of_one_field_conflict_until_a_file_resolves_them() {
    let (alpha, beta) = (start_server().await, start_server_named("beta", &["docker"]).await);
    let linked = link(&alpha, &beta).await;
    let at_alpha = alpha.root().await;
    let id = at_alpha.apply(FILE).await.ok()["template"]["id"].as_str().unwrap().to_owned();
    wait_for_sync(&alpha, &beta).await;
    let at_beta = beta.root().await;
    linked.disconnect().await;
    at_alpha.apply(&FILE.replace("1.95", "1.96")).await.ok();
    at_beta.apply(&FILE.replace("1.95", "1.97")).await.ok();
    let _linked = link(&alpha, &beta).await;
    let has_conflict = || {
        let template = alpha.replica.get::<Template>(id.parse().unwrap()).unwrap();
        template.conflicts().count() == 1
    };
    wait_until(&alpha.replica, has_conflict).await;

    let merged = at_alpha.get("/templates/rust").await.ok();
    let conflict = &merged["conflicts"][0];
    assert_eq!(conflict["field"], "image");
    let mut values: Vec<_> = conflict["values"]
        .as_array()
        .unwrap()
        .iter()
        .map(|value| (value["value"].as_str().unwrap(), value["author"].as_str().unwrap()))
        .collect();
    assert_eq!(values[0].0, merged["image"].as_str().unwrap(), "the current value must come first");
    values.sort_unstable();
    assert_eq!(values, [("rust:1.96", "root"), ("rust:1.97", "root")]);

    let file = at_alpha.get("/templates/rust/file").await.text;
    assert_eq!(at_alpha.apply(&file).await.ok()["outcome"], "changed");
    let resolved = at_alpha.get("/templates/rust").await.ok();
    assert_eq!(resolved["conflicts"], json!([]));
    assert_eq!(resolved["image"], merged["image"]);
}
