//! Logs and resource usage. Every server forwards these requests to the home of the space.

use knot_core::{agent::Usage, clock::Timestamp, generation::Generation};
use knot_facts::{
    home_queries::{HomeQuery, HomeReply, Start},
    logs::Kind,
    usage::Sample,
};
use knot_server_state::app::ReachError;
use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::api::fixture::{Server, start_server, within};

const SECOND: Generation = Generation { term: 1, n: 2 };

async fn server_with_space() -> (Server, crate::api::fixture::Client) {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    root.create_space("web", "rust").await;
    (server, root)
}

#[tokio::test]
async fn the_home_returns_its_log_as_text() {
    let (server, root) = server_with_space().await;
    server.agents.set_reply(HomeReply::Text(SECOND), "pulling\nstarted\n");
    let log = root.get("/spaces/web/logs?kind=provision&generation=1.2&follow=true").await;
    assert_eq!(log.status, StatusCode::OK);
    assert_eq!(log.headers.get("knot-generation").unwrap(), "1.2");
    assert_eq!(log.text, "pulling\nstarted\n");
    let (home, query) = server.agents.queries.lock().pop().unwrap();
    let HomeQuery::Logs { generation, kind, follow, .. } = query else { panic!() };
    assert_eq!((generation, kind, follow), (Some(SECOND), Kind::Provision, true));
    assert_eq!(home, server.replica.me());
    root.get("/spaces/web/logs?generation=x").await.problem("malformed_request");
    root.get("/spaces/web/logs?kind=diary").await.problem("malformed_request");
    server.agents.set_reply(HomeReply::Missing("it was never started".to_owned()), "");
    root.get("/spaces/web/logs").await.problem("not_found");
}

#[tokio::test]
async fn losing_access_ends_a_followed_log_and_a_stopping_server_breaks_it() {
    let (server, root) = server_with_space().await;
    let anna = server.create_user("anna").await;
    root.post("/spaces/web/shares", json!({"user": "anna"})).await.ok();
    server.agents.set_reply(HomeReply::Text(SECOND), "started\n");
    server.agents.keep_replies_open();
    let path = "/spaces/web/logs?follow=true";
    let mut log = within(anna.request(Method::GET, path).send()).await.unwrap();
    assert_eq!(within(log.chunk()).await.unwrap().unwrap(), "started\n");
    root.post("/spaces/web/unshare", json!({"user": "anna"})).await.ok();
    assert_eq!(within(log.chunk()).await.unwrap(), None);

    server.agents.set_reply(HomeReply::Text(SECOND), "started\n");
    let mut log = within(root.request(Method::GET, path).send()).await.unwrap();
    assert_eq!(within(log.chunk()).await.unwrap().unwrap(), "started\n");
    server.app.drain.cancel();
    within(log.chunk()).await.unwrap_err();
}

#[tokio::test]
async fn usage_covers_the_present_and_the_last_day() {
    let (server, root) = server_with_space().await;
    let usage = Usage { millicpus: 250, memory: 1_024, ..Usage::default() };
    let day = vec![Sample { at: Timestamp(60_000), usage }];
    server.agents.set_reply(HomeReply::Usage(Some(usage), day), "");
    let response = root.get("/spaces/web/usage").await.ok();
    assert_eq!(response["now"]["millicpus"], 250);
    let sample = json!({
        "at": "1970-01-01T00:01:00.000Z", "millicpus": 250, "memory": 1_024, "disk": null,
    });
    assert_eq!(response["day"], json!([sample]));
}

#[tokio::test]
async fn the_home_lists_the_generations_that_have_logs() {
    let (server, root) = server_with_space().await;
    let start = |generation, container| Start { generation, provision: true, container };
    let first = Generation { term: 1, n: 1 };
    server.agents.set_reply(HomeReply::Starts(vec![start(SECOND, false), start(first, true)]), "");
    let response = root.get("/spaces/web/generations").await.ok();
    let expected = json!([
        {"generation": "1.2", "provision": true, "container": false},
        {"generation": "1.1", "provision": true, "container": true},
    ]);
    assert_eq!(response["generations"], expected);
    server.create_user("anna").await.get("/spaces/web/generations").await.problem("not_found");
}

#[tokio::test]
async fn logs_and_usage_need_access_and_a_reachable_home() {
    let (server, root) = server_with_space().await;
    let anna = server.create_user("anna").await;
    anna.get("/spaces/web/logs").await.problem("not_found");
    anna.get("/spaces/web/usage").await.problem("not_found");
    server.agents.fail_with(ReachError::NoAgent { why: "its home cannot be reached".to_owned() });
    root.get("/spaces/web/logs").await.problem("agent_unreachable");
    root.get("/spaces/web/usage").await.problem("agent_unreachable");
}
