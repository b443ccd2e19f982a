//! Requests every page, every route that reads, and the usual writes: in turns in a large cluster, and in
//! one with a tenth of everything.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use reqwest::Method;
use serde_json::{Value, json};

use super::{
    CLIENTS, Sizes,
    population::{Credential, Population},
    wrk::{Request, Wrk},
};
use crate::{BenchResult, figures::format_ms};

const DESCRIPTION: &str = include_str!("../../../docs/src/openapi.json");
/// How often each request is sent.
const ROUNDS: usize = 9;
/// The number of spaces of the ordinary user.
const OWN_SPACES: usize = 50;
/// There is a volume and a deleted space for this many spaces.
const SPACES_PER_VOLUME: usize = 5;
/// The growth from which a request is listed.
const NOTABLE: f64 = 2.0;

const PAGES: &str = "/ /?sort=name /?q=space-1 /?status=Running /search?q=space-1 /search?q= \
    /search?q=nothing /account \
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
    let Some(wrk) = Wrk::find(1) else { return Ok(()) };
    let Sizes { spaces, users, entries, .. } = sizes;
    println!(
        "Routes and pages with {} spaces, {users} users and {entries} entries of activity, and with a tenth",
        spaces * 10
    );
    let small = populate(&wrk, spaces, users / 10, entries / 10).await?;
    let large = populate(&wrk, spaces * 10, users, entries).await?;
    let mut costs = [Costs::new(), Costs::new()];
    for _ in 0..ROUNDS {
        for (population, costs) in [&small, &large].into_iter().zip(&mut costs) {
            walk(population, costs).await?;
        }
    }
    let [small, large] = costs;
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

/// Starts a cluster, and fills it.
async fn populate(wrk: &Wrk, spaces: usize, users: usize, entries: u64) -> BenchResult<Population> {
    let mut population = Population::start().await?;
    population.add_owners(1).await?;
    population.grow_to(2 * OWN_SPACES).await?;
    population.leave_the_rest_to_the_admin();
    population.grow_to(spaces).await?;
    for n in 0..users {
        population.invite(&format!("user-{n}")).await?;
    }
    let create = |list: &str, body: Value| {
        population.carry_out(population.request(
            Method::POST,
            &format!("/api/v1/{list}"),
            &body.to_string(),
        ))
    };
    create("groups", json!({"name": "lab"})).await?;
    for n in 0..spaces / SPACES_PER_VOLUME {
        let (name, server) = (format!("other-{n}"), population.cluster.field(n, "name")?);
        create("volumes", json!({"name": name, "server": server, "platform": "local"})).await?;
        create("spaces", json!({"name": name, "template": "plain"})).await?;
        let delete = population.request(Method::DELETE, &format!("/api/v1/spaces/{name}"), "");
        population.carry_out(delete).await?;
    }
    let (mut edits, mut written) = (population.edits(Credential::Token), 0);
    while written < entries {
        let sent = wrk.run(population.url()?, &edits, CLIENTS)?.requests;
        // The next run continues with the next space, so that all get equally long histories.
        edits.rotate_left(usize::try_from(sent)? % spaces);
        written += sent;
    }
    Ok(population)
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

/// Sends each request, and notes its cost if it succeeds. The fastest of several walks counts, since the
/// others may have built an index or met other work.
async fn walk(population: &Population, costs: &mut Costs) -> BenchResult<()> {
    for (label, request) in requests(population)? {
        let began = Instant::now();
        let response = population.send(&request).await?;
        if response.status().is_success() {
            let is_stream = request.path.ends_with("/events");
            let size = if is_stream { 0 } else { response.bytes().await?.len() };
            let cost = (began.elapsed(), size.max(1));
            costs.entry(label).and_modify(|least| *least = cost.min(*least)).or_insert(cost);
        }
    }
    Ok(())
}
