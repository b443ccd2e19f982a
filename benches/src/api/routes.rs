//! Requests every page, every route that reads, and the usual writes: first in a small cluster, then
//! with ten times the spaces and users, and a long activity log.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use reqwest::Method;
use serde_json::Value;

use super::{
    CLIENTS, Sizes,
    population::{Credential, Population},
    wrk::{Request, Wrk},
};
use crate::{
    BenchResult,
    figures::{Times, format_ms},
};

const DESCRIPTION: &str = include_str!("../../../docs/src/openapi.json");
/// How often each request is sent.
const ROUNDS: usize = 9;
/// The number of spaces of the ordinary user.
const OWN_SPACES: usize = 50;
/// The growth from which a request is listed.
const NOTABLE: f64 = 2.0;

const PAGES: &str = "/ /?sort=name /?q=space-1 /?status=Running /search?q=space-1 /account \
    /account/second-factor /spaces/new /spaces/{space} /spaces/{space}/logs /spaces/{space}/activity \
    /spaces/{space}/sharing /spaces/{space}/settings /spaces/{space}/backups /spaces/{space}/terminal \
    /templates /templates/new /templates/{template} /templates/{template}/file \
    /templates/{template}/spaces /templates/{template}/history /deleted /volumes /backups /servers \
    /servers/{server} /write-policy /variables /activity /users /users/{user} /groups /groups/{group} \
    /roles /providers /health";
/// Queries in addition to the routes of the API's description.
const QUERIES: &str = "spaces?limit=50&sort=-created spaces?limit=50&filter=owner:owner-1 \
    spaces?limit=50&filter=template:plain spaces?filter=name:space-1 \
    spaces?limit=50&filter=observed:running activity?object=space-1 \
    activity?user=admin&action=create-group activity?action=change-space&refused=true";
/// Requests that undo each other, so that they can be repeated.
const WRITES: [(Method, &str, &str); 8] = [
    (Method::POST, "spaces", r#"{"name": "walked", "template": "plain"}"#),
    (Method::PATCH, "spaces/walked", r#"{"name": "renamed-UNIQUE"}"#),
    (Method::PATCH, "spaces/{space}", r#"{"note": "UNIQUE"}"#),
    (Method::POST, "spaces/{space}/shares", r#"{"user": "user-0"}"#),
    (Method::POST, "spaces/{space}/unshare", r#"{"user": "user-0"}"#),
    (Method::POST, "spaces/{space}/transfer", r#"{"user": "user-0"}"#),
    (Method::DELETE, "spaces/{space}/transfer/user-0", ""),
    (Method::POST, "spaces/{space}/stop", ""),
];

/// The time of each request and the size of its response, by its user, method and path.
type Costs = BTreeMap<String, (Duration, usize)>;

pub(crate) async fn measure(sizes: Sizes) -> BenchResult<()> {
    let Some(wrk) = Wrk::find(sizes.seconds) else { return Ok(()) };
    let Sizes { spaces, users, entries, .. } = sizes;
    println!(
        "Routes and pages, from {spaces} spaces and {} users to ten times as many, and {entries} entries of activity",
        users / 10
    );
    let mut population = Population::start().await?;
    population.add_owners(1).await?;
    population.grow_to(2 * OWN_SPACES).await?;
    let requests = requests(&population)?;
    population.leave_the_rest_to_the_admin();
    let group = population.request(Method::POST, "/api/v1/groups", r#"{"name": "lab"}"#);
    population.send(&group).await?.error_for_status()?;
    let mut costs = Vec::new();
    for (spaces, users, entries) in
        [(spaces, 0..users / 10, 0), (spaces * 10, users / 10..users, entries)]
    {
        population.grow_to(spaces).await?;
        for n in users {
            population.invite(&format!("user-{n}")).await?;
        }
        let (edits, mut written) = (population.edits(Credential::Token), 0);
        while written < entries {
            written += wrk.run(population.url()?, &edits, CLIENTS)?.requests;
        }
        costs.push(walk(&population, &requests).await?);
    }
    let (small, large) = (costs.first().ok_or("no costs")?, costs.last().ok_or("no costs")?);
    let both = small.iter().filter_map(|(label, before)| Some((label, before, large.get(label)?)));
    let mut notable = 0;
    for (label, (before, size), (after, size_after)) in both {
        let (growth, answer) = (after.div_duration_f64(*before), *size_after as f64 / *size as f64);
        if growth >= NOTABLE {
            notable += 1;
            println!(
                "  {label:64} {} to {}  ×{growth:.1}; its answer ×{answer:.1}",
                format_ms(*before),
                format_ms(*after)
            );
        }
    }
    println!("  the other {} requests grew less than ×{NOTABLE}", small.len() - notable);
    Ok(())
}

/// Returns each request for the admin and for another user, with its label.
fn requests(population: &Population) -> BenchResult<Vec<(String, Request)>> {
    let description: Value = serde_json::from_str(DESCRIPTION)?;
    let paths = description.get("paths").and_then(Value::as_object).ok_or("no paths")?;
    let reads = paths.iter().filter_map(|(path, methods)| {
        let get = methods.get("get").filter(|get| get.pointer("/responses/101").is_none())?;
        let is_list = get.to_string().contains(r#""name":"limit""#);
        Some(if is_list { format!("{path}?limit=50") } else { path.clone() })
    });
    let reads = reads.chain(QUERIES.split_whitespace().map(|query| format!("/api/v1/{query}")));
    let reads = reads.chain(PAGES.split_whitespace().map(str::to_owned));
    let writes = WRITES.map(|(method, path, body)| (method, format!("/api/v1/{path}"), body));
    let all: Vec<_> = reads.map(|path| (Method::GET, path, "")).chain(writes).collect();
    let mut requests = Vec::new();
    for (n, who) in ["admin", "user"].into_iter().enumerate() {
        let (space, server) = (format!("space-{n}"), population.cluster.field(0, "name")?);
        let values = [
            ("space", &*space),
            ("server", server),
            ("template", "plain"),
            ("user", "admin"),
            ("group", "lab"),
        ];
        for (method, route, body) in &all {
            let path = values.iter().fold(route.clone(), |path, (name, value)| {
                path.replace(&format!("{{{name}}}"), value)
            });
            if !path.contains('{') {
                let request = Request::new(method.clone(), &path, (*body).to_owned());
                requests.push((
                    format!("{who}: {method} {route}"),
                    population.by_owner(n, Credential::Cookie, request),
                ));
            }
        }
    }
    Ok(requests)
}

/// Returns the costs of the requests that succeed. The fastest of several counts, since the others may
/// have built an index or met other work.
async fn walk(population: &Population, requests: &[(String, Request)]) -> BenchResult<Costs> {
    let mut all = BTreeMap::<_, (Times, usize)>::new();
    for (label, request) in requests.iter().cycle().take(ROUNDS * requests.len()) {
        let began = Instant::now();
        let response = population.send(request).await?;
        if response.status().is_success() {
            let is_stream = request.path.ends_with("/events");
            let size = if is_stream { 0 } else { response.bytes().await?.len() };
            let (times, last_size) = all.entry(label.clone()).or_default();
            times.add(began);
            *last_size = size.max(1);
        }
    }
    Ok(all.into_iter().map(|(label, (times, size))| (label, (times.percentile(0), size))).collect())
}
