//! Requests every page, every route that reads, and the writes of a story: in turns in a large cluster, and in
//! one with a tenth of everything.

use std::{
    collections::BTreeMap,
    iter::repeat,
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

/// The first two owners of a population.
const USERS: [&str; 2] = ["admin", "user"];

const PAGES: &str = "/ /?sort=name /?q=space-1 /?status=Running /search?q=space-1 /search?q= \
    /search?q=nothing /?q={new} /?q=space-99{round} /account \
    /account/second-factor /spaces/new /spaces/{space} /spaces/{space}/logs /spaces/{space}/activity \
    /spaces/{space}/sharing /spaces/{space}/settings /spaces/{space}/backups /spaces/{space}/terminal \
    /templates /templates/new /templates/{template} /templates/{template}/file \
    /templates/{template}/spaces /templates/{template}/history /deleted /volumes /backups /servers \
    /servers/{server} /write-policy /variables /activity /users /users/{user} /groups /groups/{group} \
    /roles /providers /health /account/secrets /templates/{template}/secrets /host-policy /manual \
    /search?q=user /users?q=user-77 /users?role=admin /users?status=Active /volumes?q=other-77 \
    /volumes?owner=admin /deleted?q=other-77";
/// Queries in addition to the routes of the API's description.
const QUERIES: &str = "spaces?limit=50&sort=-created spaces?limit=50&filter=owner:owner-1 \
    spaces?limit=50&filter=template:plain spaces?filter=name:space-1 \
    spaces?limit=50&filter=observed:running activity?object=space-1 \
    activity?user=admin&action=create-group activity?action=change-space&refused=true";
/// The writes. The file describes its format.
const STORY: &str = include_str!("routes/story.txt");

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
    let chapters = STORY.split("\n---\n").map(|chapter| {
        let lines = chapter.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(str::to_owned).collect()
    });
    // The story edits a template and a server, after which the next reader rebuilds all rows that show them.
    let walks: Vec<Vec<_>> = [reads()?].into_iter().chain(chapters).collect();
    for (lines, round) in walks.iter().flat_map(|lines| repeat(lines).zip(0..ROUNDS)) {
        for (population, costs) in [&small, &large].into_iter().zip(&mut costs) {
            for user in USERS.into_iter().enumerate() {
                walk(population, lines, user, round, costs).await?;
            }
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
    let has_succeeded =
        |line: &String| USERS.iter().any(|who| large.contains_key(&format!("{who}: {line}")));
    for line in walks.iter().flatten().filter(|line| !has_succeeded(line)) {
        println!("  not measured, since it failed: {line}");
    }
    Ok(())
}

/// Starts a cluster, and fills it.
async fn populate(wrk: &Wrk, spaces: usize, users: usize, entries: u64) -> BenchResult<Population> {
    let mut population = Population::start().await?;
    population.add_owners(1).await?;
    // Some requests ask the home of their space, which takes longer if that is another server.
    population.home = Some(population.cluster.field(0, "name")?.to_owned());
    population.grow_to(USERS.len()).await?;
    population.home = None;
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
    population.cluster.apply("local", "platform: local\nports: {web: 3000/http}\n")?;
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
    population.settle().await?;
    Ok(population)
}

/// Returns the requests that only read, in the format of the story.
fn reads() -> BenchResult<Vec<String>> {
    let description: Value = serde_json::from_str(DESCRIPTION)?;
    let paths = description.get("paths").and_then(Value::as_object).ok_or("no paths")?;
    let reads = paths.iter().filter_map(|(path, methods)| {
        let get = methods.get("get").filter(|get| get.pointer("/responses/101").is_none())?;
        let is_list = get.to_string().contains(r#""name":"limit""#);
        Some(if is_list { format!("{path}?limit=50") } else { path.clone() })
    });
    let reads = reads.chain(QUERIES.split_whitespace().map(|query| format!("/api/v1/{query}")));
    let reads = reads.chain(PAGES.split_whitespace().map(str::to_owned));
    Ok(reads.map(|path| format!("GET {path}")).collect())
}

/// Sends each request as the n-th user, and notes its cost if it succeeds. The fastest of several walks
/// counts, since the others may have built an index or met other work.
async fn walk(
    population: &Population,
    lines: &[String],
    (n, who): (usize, &str),
    round: usize,
    costs: &mut Costs,
) -> BenchResult<()> {
    let mut values = BTreeMap::from([
        ("space", format!("space-{n}")),
        ("new", format!("new-{who}-{round}")),
        ("round", round.to_string()),
        ("server", population.cluster.field(0, "name")?.to_owned()),
        ("template", "plain".to_owned()),
        ("user", "admin".to_owned()),
        ("group", "lab".to_owned()),
    ]);
    for line in lines {
        let filled = values
            .iter()
            .fold(line.clone(), |line, (name, value)| line.replace(&format!("{{{name}}}"), value));
        let request = population.by_owner(n, Credential::Cookie, parse(&filled)?);
        let began = Instant::now();
        let response = population.send(&request).await?;
        if !response.status().is_success() {
            continue;
        }
        let is_stream = request.path.ends_with("/events");
        let body = if is_stream { Default::default() } else { response.bytes().await? };
        let cost = (began.elapsed(), body.len().max(1));
        costs
            .entry(format!("{who}: {line}"))
            .and_modify(|least| *least = cost.min(*least))
            .or_insert(cost);
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        values.extend(body.get("id").and_then(Value::as_str).map(|id| ("id", id.to_owned())));
    }
    Ok(())
}

fn parse(line: &str) -> BenchResult<Request> {
    let (method, rest) = line.split_once(' ').ok_or_else(|| format!("no path in `{line}`"))?;
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let base = if path.starts_with('/') { "" } else { "/api/v1/" };
    let mut request = Request::new(method.parse()?, &format!("{base}{path}"), body.to_owned());
    if path == "templates" {
        request.headers = vec![("content-type", "application/yaml".to_owned())];
    }
    Ok(request)
}
