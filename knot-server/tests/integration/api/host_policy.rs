//! The host policy: who may change it, and templates that ask for more than it allows.

use serde_json::json;

use crate::api::fixture::start_server;

#[tokio::test]
async fn templates_may_ask_the_host_only_for_what_an_admin_allows() {
    let server = start_server().await;
    let root = server.root().await;
    let file = "name: a\nplatform: docker\nimage: busybox\nallow_sudo: true\nmounts:\n  /data: /srv/data\n";
    for (line, field, element, path) in
        [(4, "allow_sudo", "sudo", "sudo"), (6, "mounts", "mount:/srv/data", "mount:%2Fsrv%2Fdata")]
    {
        let problem = root.apply(file).await.problem("invalid_template");
        assert_eq!((&problem["line"], &problem["field"]), (&json!(line), &json!(field)));
        let command = format!(": run `knot host-policy allow {element}`");
        assert!(problem["detail"].as_str().unwrap().contains(&command), "{problem}");
        root.put(&format!("/host-policy/{path}"), json!(null)).await.ok();
    }
    root.apply(file).await.ok();
    let policy = root.get("/host-policy").await.ok();
    assert_eq!(policy, json!({"allowed": ["mount:/srv/data", "sudo"]}));
    // Each start checks the values of expressions.
    let file = "name: b\nplatform: docker\nimage: busybox\nnetwork: ${{ .space.name }}\n";
    root.apply(file).await.ok();
}

#[tokio::test]
async fn only_users_with_the_permission_can_change_the_host_policy() {
    let server = start_server().await;
    let root = server.root().await;
    root.put("/host-policy/everything", json!(null)).await.problem("invalid_value");
    root.put("/host-policy/network:lab", json!(null)).await.ok();
    let author = server.create_user_with("tim", &["template-author"]).await;
    author.get("/host-policy").await.problem("forbidden");
    author.put("/host-policy/any", json!(null)).await.problem("forbidden");
    author.delete("/host-policy/network:lab").await.problem("forbidden");
    assert_eq!(root.delete("/host-policy/network:lab").await.json(), json!({"allowed": []}));
    root.delete("/host-policy/network:lab").await.problem("not_found");
}

#[tokio::test]
async fn uses_of_engines_are_elements_of_the_same_list() {
    let server = start_server().await;
    let root = server.root().await;
    let file = "name: a\nplatform: docker\nimage: busybox\nruntime: kata\n";
    let problem = root.apply(file).await.problem("invalid_template");
    assert!(problem["detail"].as_str().unwrap().contains("allow runtime:kata`"), "{problem}");
    for element in ["Runtime:kata", "BUILD", "registry:https:%2F%2FImages.Example:5000%2F", "sudo"]
    {
        root.put(&format!("/host-policy/{element}"), json!(null)).await.ok();
    }
    root.put("/host-policy/registry:images.example%2Fteam", json!(null))
        .await
        .problem("invalid_value");
    assert_eq!(root.apply(file).await.ok()["template"]["runtime"], "kata");
    let problem =
        root.apply(&format!("{file}privileged: true\n")).await.problem("invalid_template");
    assert!(problem["detail"].as_str().unwrap().contains("allow any`"), "{problem}");
    let left = root.delete("/host-policy/build").await.ok();
    assert_eq!(left["allowed"], json!(["registry:images.example:5000", "runtime:kata", "sudo"]));
    root.delete("/host-policy/build").await.problem("not_found");
}
