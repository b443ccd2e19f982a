//! The life of a user and a group, in the forms of request that Microsoft Entra ID and Okta send.
//! Neither service runs on a developer's machine, so the tests play their part.

use reqwest::Method;
use serde_json::json;

use super::Directory;
use crate::api::fixture::start_server;

const USER: &str = "urn:ietf:params:scim:schemas:core:2.0:User";
const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";

#[tokio::test]
async fn each_filter_finds_its_users_once() {
    let server = start_server().await;
    let entra = Directory::add(&server.root().await).await;
    let mut ids = Vec::new();
    for (name, shown, email) in
        [("a", "A@example.org", "a@example.org"), ("b", "Bo", "b@example.org")]
    {
        let emails = json!([{"type": "work", "value": email}]);
        let user = json!({"userName": name, "displayName": shown, "emails": emails});
        ids.push(entra.create("Users", user).await);
    }
    for (filter, expected) in [
        (r#"emails eq "A@example.org""#, "a"),
        (r#"emails.value eq "b@example.org""#, "b"),
        (r#"emails[type eq "home"].value eq "b@example.org""#, ""),
        (r#"emails.type eq "work""#, "ab"),
        (r#"emails.type eq "work" and displayName eq "bo""#, "b"),
        (r#"displayName eq "b@example.org""#, ""),
        (&format!(r#"id eq "{}""#, ids[1]), "b"),
        (&format!(r#"id eq "{}" and userName eq "a""#, ids[1]), ""),
        (r#"id eq "b""#, ""),
    ] {
        let list = entra.get(&format!("Users?filter={filter}")).await.ok();
        let users = list["Resources"].as_array().unwrap().iter();
        let mut names: Vec<_> = users.map(|user| user["userName"].as_str().unwrap()).collect();
        names.sort_unstable();
        assert_eq!(names.concat(), expected, "{filter}");
    }
}

#[tokio::test]
async fn entra_manages_users_and_groups_with_patches() {
    let server = start_server().await;
    let root = server.root().await;
    let entra = Directory::add(&root).await;
    let by_name = r#"Users?aadOptscim062020&filter=userName+eq+"ANNA@example.org""#;
    assert_eq!(entra.get(by_name).await.ok()["totalResults"], 0);
    let anna = json!({
        "schemas": [USER, ENTERPRISE], "meta": {"resourceType": "User"}, "roles": [],
        "externalId": "6b1f", "userName": "anna@example.org", "active": true,
        "emails": [{"primary": true, "type": "work", "value": "anna@example.org"}],
        "name": {"formatted": "Anna B", "familyName": "B", "givenName": "Anna"},
        ENTERPRISE: {"department": "Tools"},
    });
    let id = entra.create("Users", anna).await;
    let user = format!("Users/{id}");
    assert_eq!(entra.get(by_name).await.ok()["Resources"][0]["id"], id);
    let changes = json!([
        {"op": "Replace", "path": r#"emails[type eq "work"].value"#, "value": "ac@example.org"},
        {"op": "Replace", "path": "name.familyName", "value": "C"},
        {"op": "Add", "path": format!("{ENTERPRISE}:manager"), "value": "19c2"},
        {"op": "Remove", "path": r#"phoneNumbers[type eq "mobile"].value"#},
    ]);
    assert_eq!(entra.patch(&user, changes).await.ok()["emails"][0]["value"], "ac@example.org");
    let by_email = r#"Users/?filter=emails[type eq "work"].value eq "ac@example.org""#;
    let name = json!({"formatted": "Anna B", "familyName": "C", "givenName": "Anna"});
    assert_eq!(entra.get(by_email).await.ok()["Resources"][0]["name"], name);

    let group = json!({"externalId": "8aa1", "displayName": "Tool Makers", "members": []});
    let group = format!("Groups/{}", entra.create("Groups", group).await);
    let found = r#"Groups?excludedAttributes=members&filter=displayName eq "Tool Makers""#;
    for (op, groups) in [("Add", json!(["tool-makers"])), ("Remove", json!([]))] {
        let change = json!([{"op": op, "path": "members", "value": [{"$ref": null, "value": id}]}]);
        entra.patch(&group, change).await.ok();
        assert_eq!(root.get("/users/anna").await.ok()["groups"], groups);
        let found = &entra.get(found).await.ok()["Resources"][0];
        assert_eq!((&found["externalId"], found.get("members")), (&json!("8aa1"), None));
    }

    entra.patch(&user, json!([{"op": "Replace", "path": "active", "value": "False"}])).await.ok();
    assert!(root.get("/users/anna").await.ok()["disabled"].is_string());
    for resource in [group, user] {
        assert_eq!(entra.delete(&resource).await.status, 204);
        assert_eq!(entra.get(&resource).await.status, 404);
    }
}

#[tokio::test]
async fn okta_replaces_complete_users() {
    let server = start_server().await;
    let root = server.root().await;
    let okta = Directory::add(&root).await;
    assert_eq!(okta.get("Users?startIndex=1&count=2").await.ok()["Resources"], json!([]));
    let mut anna = json!({
        "schemas": [USER], "externalId": "00u7", "userName": "anna@example.org", "active": true,
        "name": {"givenName": "Anna", "familyName": "B"}, "displayName": "Anna B",
        "emails": [{"primary": true, "value": "anna@example.org", "type": "work"}],
        "locale": "en-GB", "groups": [], "password": "chosen by Okta",
    });
    let id = okta.create("Users", anna.clone()).await;
    assert_eq!(okta.get(&format!("Users/{id}")).await.ok()["name"], anna["name"]);
    let again = okta.send(Method::POST, "Users", Some(anna.clone())).await;
    assert_eq!((again.status.as_u16(), &again.json()["scimType"]), (409, &json!("uniqueness")));
    crate::accounts::sign_in(&server, "anna", "chosen by Okta")
        .await
        .problem("invalid_credentials");

    let group = okta.create_group("Staff", &[]).await;
    let member = json!([{"value": id, "display": "anna@example.org"}]);
    for (change, groups) in [
        (json!({"op": "add", "path": "members", "value": member}), json!(["staff"])),
        (json!({"op": "replace", "value": {"id": group, "displayName": "Crew"}}), json!(["staff"])),
        (json!({"op": "remove", "path": format!(r#"members[value eq "{id}"]"#)}), json!([])),
    ] {
        okta.patch(&format!("Groups/{group}"), json!([change])).await.ok();
        assert_eq!(root.get("/users/anna").await.ok()["groups"], groups);
    }

    (anna["id"], anna["displayName"], anna["active"]) = (json!(id), json!("Anna C"), json!(false));
    anna.as_object_mut().unwrap().remove("externalId");
    let replaced = okta.send(Method::PUT, &format!("Users/{id}"), Some(anna)).await.ok();
    assert_eq!((&replaced["displayName"], &replaced["active"]), (&json!("Anna C"), &json!(false)));
    assert_eq!(replaced["externalId"], "00u7", "sign-ins no longer find the account");
    okta.set_active(&id, true).await;
    assert!(root.get("/users/anna").await.ok()["disabled"].is_null());
}
