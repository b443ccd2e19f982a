//! The entries that requests write to the activity log.

use serde_json::{Value, json};

use crate::api::fixture::{Client, PASSWORD, fetch, http, start_server};

/// Returns the newest entries that a query selects.
async fn entries(client: &Client, query: &str) -> Vec<Value> {
    let activity = client.get(&format!("/activity?{query}")).await.ok();
    activity["entries"].as_array().unwrap().clone()
}

#[tokio::test]
async fn a_change_is_recorded_with_its_fields_before_the_response() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.create_template("rust").await;
    let space = anna.create_space("web", "rust").await;
    let change = json!({"description": "for tests"});
    let changed = anna.patch(&format!("/spaces/{space}"), change).await;
    let request = changed.headers["knot-request-id"].to_str().unwrap().to_owned();
    changed.ok();
    let found = entries(&root, "object=web&action=change-space&fields=true").await;
    let [entry] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!(entry["user"]["name"], "anna");
    assert_eq!(entry["credential"], "token");
    assert_eq!(entry["server"]["name"], "alpha");
    assert_eq!(entry["request"], request);
    assert_eq!(entry["address"], "127.0.0.1");
    let fields = entry["objects"][0]["fields"].as_array().unwrap();
    let description = fields.iter().find(|field| field["field"] == "description");
    assert_eq!(description.unwrap()["to"], "for tests", "{fields:?}");
}

#[tokio::test]
async fn sign_ins_are_recorded_without_what_was_typed() {
    let server = start_server().await;
    let root = server.root().await;
    let typed = "my-secret-password";
    let wrong = json!({"user": typed, "password": typed});
    server.anonymous().post("/sign-in", wrong).await.problem("invalid_credentials");
    let right = json!({"user": "root", "password": PASSWORD});
    server.anonymous().post("/sign-in", right).await.ok();
    let found = entries(&root, "action=sign-in").await;
    assert_eq!(found[0]["outcome"], "done");
    assert_eq!(found[0]["user"]["name"], "root");
    assert_eq!(found[1]["outcome"], "refused");
    assert!(!Value::from(found).to_string().contains(typed));
}

#[tokio::test]
async fn refused_requests_name_their_user() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    anna.delete("/users/root").await.problem("forbidden");
    anna.get("/activity").await.problem("forbidden");
    let found = entries(&root, "refused=true").await;
    // The second one is only counted.
    let [entry] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!((&entry["user"]["name"], &entry["action"]), (&json!("anna"), &json!("delete-user")));
    assert_eq!(entry["objects"][0]["name"], "root");
}

#[tokio::test]
async fn entering_the_space_of_another_user_is_recorded() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.create_template("rust").await;
    let space = anna.create_space("web", "rust").await;
    for client in [&anna, &root] {
        drop(client.socket(&format!("/spaces/{space}/exec")).await);
    }
    let found = entries(&root, "action=run-command").await;
    let [entry] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!(entry["user"]["name"], "root");
    assert_eq!(entry["objects"][0]["name"], "web");
    assert_eq!(entry["objects"][1]["name"], "anna");
}

#[tokio::test]
async fn fields_of_a_new_space_are_names() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    root.create_space("web", "rust").await;
    let found = entries(&root, "action=create-space&fields=true").await;
    let fields = found[0]["objects"][0]["fields"].as_array().unwrap();
    let shown: Vec<_> = fields.iter().map(|field| [&field["field"], &field["to"]]).collect();
    assert_eq!(json!(shown), json!([["home", "alpha"], ["template", "rust"]]));
}

#[tokio::test]
async fn refused_requests_name_an_object_that_the_path_identifies_by_id() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    let template = root.create_template("rust").await;
    anna.delete(&format!("/templates/{template}")).await.problem("forbidden");
    let found = entries(&root, "refused=true").await;
    let [entry] = found.as_slice() else { panic!("{found:?}") };
    let object = &entry["objects"][0];
    assert_eq!((&object["id"], &object["name"]), (&json!(template), &json!("rust")));
}

#[tokio::test]
async fn an_entry_names_nothing_that_others_have_changed() {
    let server = start_server().await;
    let (root, cara) = (server.root().await, server.create_user_with("cara", &["admin"]).await);
    root.post("/servers/tokens", json!({"name": "knot-6"})).await.ok();
    cara.post("/servers/tokens", json!({"name": "knot-7"})).await.ok();
    root.post("/groups", json!({"name": "lab"})).await.ok();
    root.create_template("rust").await;
    cara.create_space("web", "rust").await;
    root.patch("/users/cara/limits", json!({"running": "3"})).await.ok();
    for (object, action) in
        [("knot-6", "invite-server"), ("lab", "create-group"), ("web", "create-space")]
    {
        let found = entries(&root, &format!("object={object}")).await;
        assert_eq!(Vec::from_iter(found.iter().map(|entry| &entry["action"])), [action]);
    }
}

#[tokio::test]
async fn credentials_appear_in_no_entry() {
    let server = start_server().await;
    let root = server.root().await;
    let link = root.post("/users", json!({"name": "anna"})).await.ok();
    let accepted = server.anonymous().choose_password(&link, PASSWORD, "once").await;
    let anna = Client { cookies: accepted.cookies(), ..server.anonymous() };
    anna.post("/me/password", json!({"current": PASSWORD, "new": "another horse"})).await.ok();
    let hash = server.replica.list::<knot_core::model::User>();
    let hash = hash.iter().find(|user| user.name == "anna").unwrap().password().unwrap().to_owned();
    let log = Value::from(entries(&root, "user=anna&fields=true").await).to_string();
    assert!(log.contains("change-password") && !log.contains(&hash), "{log}");
    let page = http().get(server.url("/activity")).bearer_auth(root.token.unwrap());
    let page = fetch(page).await;
    assert!(
        page.status.is_success() && page.text.contains("changed the password"),
        "{}",
        page.text
    );
    assert!(!page.text.contains(&hash));
}
