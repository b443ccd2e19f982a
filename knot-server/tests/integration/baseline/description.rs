//! Compares the OpenAPI description of the baseline with today's, and calls each of its routes.

use reqwest::Method;
use serde_json::Value;

use super::{
    baseline, entries, items, read_json,
    schemas::{Comparison, Writer},
};
use crate::api::fixture::{fetch, start_server};

/// Returns each path and method of a description, with its operation.
fn operations(description: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    entries(&description["paths"]).flat_map(|(path, methods)| {
        entries(methods).map(move |(method, operation)| (path, method, operation))
    })
}

/// Returns what an operation has lost. `old` and `new` are the complete descriptions.
fn faults_of_operation(old: &Value, new: &Value, before: &Value, now: &Value) -> Vec<String> {
    let mut faults = Vec::new();
    let same = |a: &Value, b: &Value| a["name"] == b["name"] && a["in"] == b["in"];
    let request = Comparison { old, new, writer: Writer::Client };
    for parameter in items(&before["parameters"]) {
        let place = format!("parameter {}", parameter["name"]);
        match items(&now["parameters"]).find(|now| same(now, parameter)) {
            Some(now) => {
                faults.extend(request.faults(&place, &parameter["schema"], &now["schema"]))
            }
            None => faults.push(format!("{place} is gone")),
        }
    }
    for parameter in items(&now["parameters"]).filter(|one| one["required"] == true) {
        if !items(&before["parameters"]).any(|one| same(one, parameter) && one["required"] == true)
        {
            faults.push(format!("parameter {} is now required", parameter["name"]));
        }
    }
    if now["requestBody"]["required"] == true && before["requestBody"]["required"] != true {
        faults.push("a body is now required".to_owned());
    }
    faults.extend(faults_of_body(&request, "body", &before["requestBody"], &now["requestBody"]));
    let response = Comparison { writer: Writer::Server, ..request };
    for (status, before) in entries(&before["responses"]) {
        let place = format!("status {status}");
        match now["responses"].get(status) {
            Some(now) => faults.extend(faults_of_body(&response, &place, before, now)),
            None => faults.push(format!("{place} is gone")),
        }
    }
    faults
}

fn faults_of_body(of: &Comparison<'_>, place: &str, before: &Value, now: &Value) -> Vec<String> {
    let compare = |(kind, before): (&String, &Value)| match now["content"].get(kind) {
        None => vec![format!("{place} is no longer {kind}")],
        Some(now) if kind.ends_with("json") => of.faults(place, &before["schema"], &now["schema"]),
        Some(_) => Vec::new(),
    };
    entries(&before["content"]).flat_map(compare).collect()
}

#[test]
fn the_description_has_everything_that_the_baseline_described() {
    let new = &serde_json::to_value(knot_server_handlers::api::openapi()).unwrap();
    let file = baseline("openapi.json");
    let old = &read_json(&file);
    let mut faults = Vec::new();
    for (path, method, before) in operations(old) {
        let lost = match new["paths"][path].get(method) {
            Some(now) => faults_of_operation(old, new, before, now),
            None => vec!["the route is gone".to_owned()],
        };
        faults.extend(lost.iter().map(|fault| format!("{method} {path}: {fault}")));
    }
    // No route refers to the messages of WebSockets.
    let comparison = Comparison { old, new, writer: Writer::Either };
    for (name, schema) in entries(&old["components"]["schemas"]) {
        faults.extend(comparison.faults(name, schema, &new["components"]["schemas"][name]));
    }
    assert!(faults.is_empty(), "{}:\n{}", file.display(), faults.join("\n"));
}

#[tokio::test]
async fn every_route_of_the_baseline_is_served() {
    let server = start_server().await;
    let client = server.anonymous();
    let unknown = client.get("/no/such/path").await.problem("not_found");
    let file = baseline("openapi.json");
    for (path, method, _) in operations(&read_json(&file)) {
        let method: Method = method.to_uppercase().parse().unwrap();
        let path = path.strip_prefix("/api/v1").unwrap().replace(['{', '}'], "");
        let answer = fetch(client.request(method.clone(), &path)).await.json();
        let is_served = answer != unknown && answer["code"] != "method_not_allowed";
        assert!(is_served, "{}: {method} {path}: {answer}", file.display());
    }
}
