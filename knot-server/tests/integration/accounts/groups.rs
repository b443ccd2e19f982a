//! Rights through groups and roles, which are taken away in one partition and changed in the other.

use serde_json::{Value, json};

use crate::api::fixture::{Client, Cluster, start_server};

fn template(groups: &str) -> String {
    format!("name: lab\nplatform: docker\nimage: busybox\ngroups: {groups}\n")
}

/// Returns the permissions of a client's user.
async fn permissions(client: &Client) -> Value {
    client.get("/me").await.ok()["permissions"].clone()
}

#[tokio::test]
async fn nobody_takes_a_permission_from_themselves() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.put("/roles/manager", json!({"permissions": ["users"]})).await.ok();
    for (group, role) in [("managers", "manager"), ("staff", "user")] {
        root.post("/groups", json!({"name": group, "roles": [role]})).await.ok();
        root.put(&format!("/groups/{group}/members/anna"), json!(null)).await.ok();
    }
    let before = permissions(&anna).await;
    for path in [
        "/groups/managers/members/anna",
        "/groups/managers/roles/manager",
        "/groups/managers",
        "/roles/manager",
    ] {
        let refused = anna.delete(path).await.problem("forbidden");
        assert!(refused["detail"].as_str().unwrap().contains("ask another admin"), "{refused}");
    }
    anna.put("/roles/manager", json!({"permissions": ["own-spaces"]})).await.problem("forbidden");
    // She has these permissions through her own role too.
    anna.delete("/groups/staff/members/anna").await.ok();
    anna.put("/roles/manager", json!({"permissions": ["users", "own-spaces"]})).await.ok();
    assert_eq!(permissions(&anna).await, before);
    root.delete("/groups/managers/members/anna").await.ok();
}

#[tokio::test]
async fn a_user_who_left_the_group_of_a_template_cannot_undelete_its_spaces() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.post("/groups", json!({"name": "red"})).await.ok();
    root.put("/groups/red/members/anna", json!(null)).await.ok();
    root.apply(&template("[red]")).await.ok();
    let space = format!("/spaces/{}", anna.create_space("web", "lab").await);
    root.delete("/groups/red/members/anna").await.ok();
    root.delete(&space).await.ok();
    anna.post(&format!("{space}/undelete"), json!({})).await.problem("forbidden");
    root.post(&format!("{space}/undelete"), json!({})).await.ok();
    anna.get("/spaces/web").await.ok();
}

/// `last-two-groups`: a template is restricted to two groups. A removes one, while B removes the
/// other.
#[tokio::test]
async fn last_two_groups() {
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    let anna = cluster.a.create_user("anna").await;
    for group in ["red", "blue"] {
        at_a.post("/groups", json!({"name": group})).await.ok();
        at_a.put(&format!("/groups/{group}/members/anna"), json!(null)).await.ok();
    }
    at_a.apply(&template("[red, blue]")).await.ok();
    anna.get("/templates/lab").await.ok();
    cluster.partition().await;
    at_a.apply(&template("[red]")).await.ok();
    at_b.apply(&template("[blue]")).await.ok();
    anna.get("/templates/lab").await.ok();
    cluster.heal().await;
    for (server, admin) in cluster.servers().into_iter().zip([&at_a, &at_b]) {
        let shown = admin.get("/templates/lab").await.ok();
        assert_eq!((&shown["everybody"], &shown["groups"]), (&json!(false), &json!([])));
        anna.through(server).get("/templates/lab").await.problem("not_found");
    }
}

/// `group-reborn`: A deletes a group and creates another one of the same name, while B adds a user
/// to the old one.
#[tokio::test]
async fn group_reborn() {
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    cluster.a.create_user("bert").await;
    at_a.post("/groups", json!({"name": "science"})).await.ok();
    cluster.partition().await;
    at_a.delete("/groups/science").await.ok();
    at_a.post("/groups", json!({"name": "science"})).await.ok();
    let added = at_b.put("/groups/science/members/bert", json!(null)).await.ok();
    assert_eq!(added["members"], json!(["bert"]));
    cluster.heal().await;
    for admin in [&at_a, &at_b] {
        let groups = admin.get("/groups").await.ok()["groups"].clone();
        assert_eq!(groups.as_array().unwrap().len(), 1, "{groups}");
        assert_eq!(groups[0]["members"], json!([]));
    }
}

/// `group-deleted-against-restrict`: A deletes a group, while B restricts a template to it.
#[tokio::test]
async fn group_deleted_against_restrict() {
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    let anna = cluster.a.create_user("anna").await;
    at_a.post("/groups", json!({"name": "science"})).await.ok();
    at_a.put("/groups/science/members/anna", json!(null)).await.ok();
    at_a.apply("name: lab\nplatform: docker\nimage: busybox\n").await.ok();
    cluster.partition().await;
    at_a.delete("/groups/science").await.ok();
    at_b.apply(&template("[science]")).await.ok();
    cluster.heal().await;
    for (server, admin) in cluster.servers().into_iter().zip([&at_a, &at_b]) {
        anna.through(server).get("/templates/lab").await.problem("not_found");
        let shown = admin.get("/templates/lab").await.ok();
        assert_eq!((&shown["everybody"], &shown["groups"]), (&json!(false), &json!([])));
        assert_eq!(shown["deleted_groups"], json!(["science"]), "it must say why");
    }
}

/// `role-edit-against-removal`: A takes a role from a user, while B adds a permission to the role.
#[tokio::test]
async fn role_edit_against_removal() {
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    at_a.put("/roles/support", json!({"permissions": ["see-spaces"]})).await.ok();
    let anna = cluster.a.create_user("anna").await;
    let before = permissions(&anna).await;
    at_a.patch("/users/anna", json!({"roles": ["user", "support"]})).await.ok();
    assert_ne!(permissions(&anna).await, before);
    cluster.partition().await;
    at_a.patch("/users/anna", json!({"roles": ["user"]})).await.ok();
    at_b.put("/roles/support", json!({"permissions": ["see-spaces", "enter-spaces"]})).await.ok();
    cluster.heal().await;
    for server in cluster.servers() {
        assert_eq!(permissions(&anna.through(server)).await, before);
    }
}
