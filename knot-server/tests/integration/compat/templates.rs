//! The template files and fields of each release.

use std::fs;

use serde_json::json;

use super::{
    of_each_release, read_json,
    schemas::{Comparison, Writer},
};
use crate::api::fixture::start_server;

#[tokio::test]
async fn the_schema_accepts_what_that_of_a_release_did() {
    let new = &start_server().await.anonymous().get("/templates/schema.json").await.ok();
    for file in of_each_release("template.schema.json") {
        let old = &read_json(&file);
        let faults = Comparison { old, new, writer: Writer::Client }.faults("", old, new);
        assert!(faults.is_empty(), "{}:\n{}", file.display(), faults.join("\n"));
    }
}

#[tokio::test]
async fn the_template_files_of_each_release_apply() {
    let server = start_server().await;
    let root = server.root().await;
    // The examples in the book refer to these.
    root.put("/host-policy/any", json!(null)).await.ok();
    root.post("/groups", json!({"name": "backend"})).await.ok();
    root.put("/variables/registry", json!({"value": "registry.example"})).await.ok();
    for directory in of_each_release("templates") {
        for file in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            // `sealed` keeps a stored password, and there is none yet.
            let text =
                fs::read_to_string(&file).unwrap().replace("password: sealed", "password: a");
            let applied = root.apply(&text).await;
            assert!(applied.status.is_success(), "{}: {}", file.display(), applied.text);
        }
    }
}

#[tokio::test]
async fn old_fields_are_stored_and_exported_under_their_current_names() {
    let server = start_server().await;
    let root = server.root().await;
    let file = |[idle, links, min, max]: [&str; 4]| {
        format!(
            "name: old\nplatform: local\n# Saves memory.\n{idle}: 2h\n{links}: 3\n\
             parameters:\n  size: {{type: number, {min}: 1, {max}: 9}}\n"
        )
    };
    let old = file(["idle_stop", "links", "least", "most"]);
    let template = root.apply(&old).await.ok()["template"].clone();
    assert_eq!(template["file"]["agent_links"], 3);
    let size = &template["parameters"][0];
    assert_eq!(json!([size["min"], size["max"]]), json!([1.0, 9.0]));
    let current = file(["idle_timeout", "agent_links", "min", "max"]);
    assert_eq!(root.apply(&current).await.ok()["outcome"], "unchanged");
    let exported = root.get("/templates/old/file").await.text;
    assert!(exported.contains("# Saves memory.\nidle_timeout: 2h\n"), "{exported}");

    let invalid = root.apply(&old.replace("links: 3", "links: 99")).await;
    assert_eq!(invalid.problem("invalid_template")["line"], 5);
    root.apply(&format!("{old}idle_timeout: 1h\n")).await.problem("invalid_template");
}
