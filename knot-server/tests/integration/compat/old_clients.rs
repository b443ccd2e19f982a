//! Requests and responses with the names of release `0fe145f`.

use knot_core::{
    clock::Timestamp,
    generation::Generation,
    model::{ObservedState, SpaceHealth, SpaceStatus},
};
use knot_spaces::home_queries::{HomeReply, Start};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::api::fixture::{Client, HttpResponse, Server, fetch, start_server, within};

const TEMPLATE: &str = "name: rust\nplatform: docker\nimage: busybox\nfeatures: {ssh: false}\n\
                        parameters: {size: {type: number, min: 1, max: 9, default: 2}}\n";

/// Starts a server with the running space `web`, whose home has the logs of one generation.
async fn server_with_space() -> (Server, Client) {
    let server = start_server().await;
    let root = server.root().await;
    root.apply(TEMPLATE).await.ok();
    let id = root.create_space("web", "rust").await;
    let health = SpaceHealth { healthy: false, since: Timestamp::now(), message: "503".to_owned() };
    let generation = Generation { term: 1, n: 1 };
    let status = SpaceStatus {
        state: ObservedState::Running,
        generation,
        config_hash: "abc".to_owned(),
        health: Some(health),
        ..SpaceStatus::default()
    };
    server.publish_status(&id, status).await;
    let start = Start { generation, provision: true, container: false };
    server.agents.set_reply(HomeReply::Starts(vec![start]), "");
    (server, root)
}

/// Sends a request with a causality token under its old name.
async fn with_token(client: &Client, path: &str, token: &str) -> HttpResponse {
    fetch(client.request(Method::GET, path).header("knot-token", token)).await
}

fn fields<const N: usize>(object: &Value, names: [&str; N]) -> Value {
    names.map(|name| object.get(name).unwrap_or_else(|| panic!("{name}: {object}")).clone()).into()
}

#[tokio::test]
async fn responses_have_the_old_fields() {
    let (server, root) = server_with_space().await;
    let space = root.get("/spaces/web").await.ok();
    assert_eq!(fields(&space, ["revision", "without"]), json!(["abc", ["ssh"]]));
    assert_eq!(fields(&space["health"], ["well", "words"]), json!([false, "503"]));
    let template = root.get("/templates/rust").await.ok();
    assert_eq!(template["revision"].as_str().unwrap(), template["config_hash"]);
    assert_eq!(fields(&template["parameters"][0], ["least", "most"]), json!([1.0, 9.0]));
    let servers = root.get("/servers").await.ok();
    assert_eq!(fields(&servers["servers"][0], ["this", "clock_ahead"]), json!([true, null]));
    assert_eq!(root.get("/me").await.ok()["admin"], true);
    assert_eq!(server.create_user("anna").await.get("/me").await.ok()["admin"], false);

    let route = Some(knot_api::Route { direct: false, via: vec!["beta".to_owned()] });
    let relayed = json!(knot_api::Space { route, ..knot_api::Space::default() });
    assert_eq!(relayed["reached"], json!({"directly": false, "through": ["beta"]}));
}

#[tokio::test]
async fn old_routes_do_what_their_replacements_do() {
    let (server, root) = server_with_space().await;
    let start = json!({"generation": "1.1", "provision": true, "container": false});
    assert_eq!(root.get("/spaces/web/starts").await.ok(), json!({"starts": [start]}));
    server.create_user("anna").await.get("/spaces/web/starts").await.problem("not_found");

    let first = root.get("/templates/rust").await.ok()["heads"][0].as_str().unwrap().to_owned();
    root.apply(&format!("{TEMPLATE}description: new\n")).await.ok();
    let old = root.get(&format!("/templates/rust/difference?to={first}")).await.ok();
    assert_eq!(old, root.get(&format!("/templates/rust/diff?to={first}")).await.ok());
    assert_eq!(old["to"], json!([first]));

    server.agents.set_reply(HomeReply::Text(Generation { term: 1, n: 1 }), "the command");
    assert_eq!(root.get("/spaces/web/launch").await.text, "the command");
    // Only the last segment is an alias.
    root.create_space("starts", "rust").await;
    assert_eq!(root.get("/spaces/starts").await.ok()["name"], "starts");
}

#[tokio::test]
async fn the_old_header_carries_the_causality_token_and_selects_the_old_codes() {
    let (server, root) = server_with_space().await;
    let first = root.get("/spaces/web").await;
    assert_eq!(first.headers["knot-token"], first.causality());
    let later = with_token(&root, "/templates/rust", &first.causality()).await;
    assert!(later.headers["knot-token"].len() > first.causality().len(), "the token is extended");
    with_token(&root, "/me", "no token").await.problem("malformed_request");
    let current =
        root.request(Method::GET, "/me").header("knot-causality-token", first.causality());
    assert!(!fetch(current).await.headers.contains_key("knot-token"));

    with_token(&server.anonymous(), "/me", "").await.problem("not_signed_in");
    server.anonymous().get("/me").await.problem("unauthenticated");
}

#[tokio::test]
async fn a_transfer_is_refused_and_names_its_replacement() {
    let (server, root) = server_with_space().await;
    server.create_user("anna").await;
    let request = root.request(Method::POST, "/spaces/web/transfer").header("knot-token", "");
    let refused = fetch(request.json(&json!({"user": "anna"}))).await.problem("not_supported");
    assert!(refused["detail"].as_str().unwrap().contains("knot space give"), "{refused}");
    let errors = knot(&server, &root, "space transfer web anna").await.unwrap_err();
    assert!(errors.contains("`knot space give web anna`"), "{errors}");
    let space = root.get("/spaces/web").await.ok();
    assert_eq!(fields(&space, ["owner", "offered_to"]), json!(["root", []]));
}

#[tokio::test]
async fn the_old_command_for_generations_prints_the_old_json() {
    let (server, root) = server_with_space().await;
    let listed = knot(&server, &root, "space starts web --json --one-server").await.unwrap();
    assert_eq!(serde_json::from_str::<Value>(&listed).unwrap()["starts"][0]["generation"], "1.1");
    assert!(knot(&server, &root, "space starts web").await.unwrap().contains("1.1"));
}

/// Runs `knot`. Returns its stdout if it succeeds, and otherwise its stderr.
async fn knot(server: &Server, client: &Client, line: &str) -> Result<String, String> {
    let mut knot = Command::new(crate::knot());
    knot.args(line.split(' ')).env_clear().env("KNOT_URL", server.url(""));
    let output = within(knot.env("KNOT_TOKEN", client.token.as_ref().unwrap()).output()).await;
    let (output, text) = (output.unwrap(), |bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}
