//! Concurrent requests to one server: each name is given out once, and no limit is exceeded.

use futures_util::future::{join, join_all};
use serde_json::{Value, json};

use crate::api::fixture::{HttpResponse, start_server};

/// The number of requests of each kind.
const RIVALS: usize = 12;

/// Returns how many requests have succeeded. The others must have failed with this code.
fn successes(responses: impl IntoIterator<Item = HttpResponse>, code: &str) -> usize {
    let (succeeded, failed): (Vec<_>, Vec<_>) =
        responses.into_iter().partition(|response| response.status.is_success());
    for response in failed {
        response.problem(code);
    }
    succeeded.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn creations_renames_and_alternative_names_share_out_a_name_once() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let mut paths = Vec::new();
    for n in 0..RIVALS {
        paths.push(format!("/spaces/{}", root.create_space(&format!("old-{n}"), "rust").await));
    }
    for name in ["web", "db", "cache"] {
        let edits = [json!({"name": name}), json!({"alt_names": {name: 80}})];
        let edits = paths
            .iter()
            .zip(edits.iter().cycle())
            .map(|(path, edit)| root.patch(path, edit.clone()));
        let creations =
            (0..RIVALS).map(|_| root.post("/spaces", json!({"name": name, "template": "rust"})));
        let (edited, created) = join(join_all(edits), join_all(creations)).await;
        assert_eq!(successes(edited.into_iter().chain(created), "name_taken"), 1, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creations_and_starts_keep_to_each_users_limits() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    root.patch("/limits", json!({"spaces": "8", "running": "3"})).await.ok();
    let users = [server.create_user("anna").await, server.create_user("bert").await];
    let requests = users.iter().map(|user| async move {
        let create =
            |n| user.post("/spaces", json!({"name": format!("space-{n}"), "template": "rust"}));
        assert_eq!(successes(join_all((0..RIVALS).map(create)).await, "quota_exceeded"), 8);
        let list = user.get("/spaces").await.ok();
        let start = |space: &Value| format!("/spaces/{}/start", space["id"].as_str().unwrap());
        let paths: Vec<_> = list["spaces"].as_array().unwrap().iter().map(start).collect();
        let starts = paths.iter().map(|path| user.post(path, json!({})));
        assert_eq!(successes(join_all(starts).await, "quota_exceeded"), 3);
    });
    join_all(requests).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_dependencies_form_no_cycle() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let mut edits = Vec::new();
    for n in 0..RIVALS {
        root.create_space(&format!("space-{n}"), "rust").await;
        edits.push((
            format!("/spaces/space-{n}"),
            json!({"depends_on": [format!("space-{}", (n + 1) % RIVALS)]}),
        ));
    }
    let edited = join_all(edits.iter().map(|(path, edit)| root.patch(path, edit.clone()))).await;
    assert_eq!(successes(edited, "invalid_value"), RIVALS - 1);
}

#[tokio::test]
async fn a_user_who_is_deleted_at_the_same_moment_gets_no_space() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    for name in ["anna", "bert", "carl", "dora", "emil"] {
        let (user, path) = (server.create_user(name).await, format!("/users/{name}"));
        let create = user.post("/spaces", json!({"name": "web", "template": "rust"}));
        let (deleted, created) = tokio::join!(root.delete(&path), create);
        assert_ne!(deleted.status.is_success(), created.status.is_success(), "{}", created.text);
    }
}
