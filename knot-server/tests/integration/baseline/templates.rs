//! The template files and fields of the baseline.

use std::fs;

use serde_json::json;

use super::{
    baseline, read_json,
    schemas::{Comparison, Writer},
};
use crate::api::fixture::start_server;

#[tokio::test]
async fn the_schema_accepts_what_that_of_the_baseline_did() {
    let new = &start_server().await.anonymous().get("/templates/schema.json").await.ok();
    let file = baseline("template.schema.json");
    let old = &read_json(&file);
    let faults = Comparison { old, new, writer: Writer::Client }.faults("", old, new);
    assert!(faults.is_empty(), "{}:\n{}", file.display(), faults.join("\n"));
}

#[tokio::test]
async fn the_template_files_apply() {
    let server = start_server().await;
    let root = server.root().await;
    // The examples in the book refer to these.
    root.put("/host-policy/any", json!(null)).await.ok();
    root.post("/groups", json!({"name": "backend"})).await.ok();
    root.put("/variables/registry", json!({"value": "registry.example"})).await.ok();
    let directory = baseline("templates");
    for file in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        // `sealed` keeps a stored password, and there is none yet.
        let text = fs::read_to_string(&file).unwrap().replace("password: sealed", "password: a");
        let applied = root.apply(&text).await;
        assert!(applied.status.is_success(), "{}: {}", file.display(), applied.text);
    }
}

#[tokio::test]
async fn a_field_that_is_gone_is_refused_with_its_line() {
    let server = start_server().await;
    let refused = server.root().await.apply("name: old\nplatform: local\nidle_stop: 2h\n").await;
    assert_eq!(refused.problem("invalid_template")["line"], 3);
}
