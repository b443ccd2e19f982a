//! Requests pages, the routes that read, and those of a story: in turns in a large cluster, and in one with a
//! tenth of everything. Lists the routes of the API that it has not measured.

mod guest;
mod history;
mod walk;

use std::{iter::repeat, process::Command};

use reqwest::Method;
use serde_json::{Value, json};

use self::walk::{Costs, route_of, walk};
use super::{Sizes, population::Population, wrk::Request};
use crate::{
    BenchResult, backups,
    dev::{Cluster, program, run},
    figures::format_ms,
};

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
    /volumes?owner=admin /deleted?q=other-77 /spaces/{space}/review";
/// Queries in addition to the routes of the API's description.
const QUERIES: &str = "spaces?limit=50&sort=-created spaces?limit=50&filter=owner:owner-1 \
    spaces?limit=50&filter=template:plain spaces?filter=name:space-1 \
    spaces?limit=50&filter=observed:running deleted?limit=50&filter=kind:template \
    volumes?limit=50&filter=name:other-77 activity?object=space-1 \
    activity?user=admin&action=create-group activity?action=change-space&refused=true";
/// The writes, and the reads that depend on them. The file describes its format.
const STORY: &str = include_str!("routes/story.txt");
/// The requests that need backups. They come last, since backups keep the servers busy.
const WITH_BACKUPS: &str = include_str!("routes/backups.txt");

pub(crate) async fn measure(sizes: Sizes) -> BenchResult<()> {
    let Sizes { spaces, users, entries, .. } = sizes;
    println!(
        "Routes and pages with {} spaces, {users} users and {entries} entries of activity, and with a tenth",
        spaces * 10
    );
    let small = populate(spaces, users / 10, entries / 10).await?;
    let large = populate(spaces * 10, users, entries).await?;
    let (populations, mut costs) = ([&small, &large], [Costs::new(), Costs::new()]);
    let described = described_reads()?;
    let reads = described.iter().cloned().chain(other_reads()).collect();
    // The story edits a template and a server, after which the next reader rebuilds all rows that show them.
    let without_backups: Vec<_> = [reads].into_iter().chain(chapters(STORY)).collect();
    walk_in_turns(populations, &without_backups, &mut costs).await?;
    for population in populations {
        set_up_backups(population).await?;
    }
    let with_backups: Vec<_> = chapters(WITH_BACKUPS).collect();
    walk_in_turns(populations, &with_backups, &mut costs).await?;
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
    let (measured, failed): (Vec<_>, Vec<_>) =
        without_backups.iter().chain(&with_backups).flatten().partition(|line| has_succeeded(line));
    // Those of the description are missing below, unless the story has prepared and requested them.
    for line in failed.into_iter().filter(|line| !described.contains(line)) {
        println!("  failed for both users: {line}");
    }
    print_missing(&measured)
}

/// Returns the requests in each chapter of a story.
fn chapters(story: &str) -> impl Iterator<Item = Vec<String>> {
    story.split("\n---\n").map(|chapter| {
        let lines = chapter.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(str::to_owned).collect()
    })
}

async fn walk_in_turns(
    populations: [&Population; 2],
    chapters: &[Vec<String>],
    costs: &mut [Costs; 2],
) -> BenchResult<()> {
    for (lines, round) in chapters.iter().flat_map(|lines| repeat(lines).zip(0..ROUNDS)) {
        for (population, costs) in populations.into_iter().zip(&mut *costs) {
            for user in USERS.into_iter().enumerate() {
                walk(population, lines, user, round, costs).await?;
            }
        }
    }
    Ok(())
}

async fn set_up_backups(population: &Population) -> BenchResult<()> {
    let cluster = &population.cluster;
    backups::set_up(cluster)?;
    run(cluster.knot(0).args(["space", "exec", "running", "--", "touch", "note"]))?;
    run(cluster.knot(0).args(["backup", "now", "running"]))?;
    population.settle().await
}

/// Prints the routes of the API's description that none of these lines has requested.
fn print_missing(lines: &[&String]) -> BenchResult<()> {
    let requested = lines.iter().map(|line| route_of(line)).collect::<BenchResult<Vec<_>>>()?;
    let mut routes = operations()?;
    let total = routes.len();
    routes.retain(|(method, route, _)| {
        !requested.iter().any(|(other, path)| other == method && is_of_route(path, route))
    });
    println!("  {} of the API's {total} routes were not measured:", routes.len());
    for (method, route, _) in routes {
        println!("    {method} {route}");
    }
    Ok(())
}

fn is_of_route(path: &str, route: &str) -> bool {
    let (path, route) = (path.split('/'), route.split('/'));
    path.clone().count() == route.clone().count()
        && path.zip(route).all(|(given, wanted)| given == wanted || wanted.starts_with('{'))
}

/// Returns the method, path and description of each route of the API.
fn operations() -> BenchResult<Vec<(Method, String, Value)>> {
    let description: Value = serde_json::from_str(DESCRIPTION)?;
    let mut all = Vec::new();
    for (path, methods) in description.get("paths").and_then(Value::as_object).ok_or("no paths")? {
        for (method, operation) in methods.as_object().into_iter().flatten() {
            all.push((method.to_uppercase().parse()?, path.clone(), operation.clone()));
        }
    }
    Ok(all)
}

/// Starts a cluster, and fills it.
async fn populate(spaces: usize, users: usize, entries: usize) -> BenchResult<Population> {
    let mut server = Command::new(program("knot-server")?);
    server.env("KNOT_HTTP_URL", guest::ORIGIN);
    let mut population = Population::of(Cluster::run_by(server, 3)).await?;
    population.add_owners(1).await?;
    // Some requests ask the home of their space, which takes longer if that is another server.
    population.home = Some(population.cluster.field(0, "name").to_owned());
    population.grow_to(USERS.len()).await?;
    population.home = None;
    population.grow_to(2 * OWN_SPACES).await?;
    population.leave_the_rest_to_the_admin();
    population.grow_to(spaces).await?;
    history::fill(&mut population, entries).await?;
    provide_users(&population, users).await?;
    let create = |list: &str, body: Value| {
        population.carry_out(population.request(
            Method::POST,
            &format!("/api/v1/{list}"),
            &body.to_string(),
        ))
    };
    let local = "platform: local\nports: {web: 3000/http}\n";
    population
        .cluster
        .apply("local", &format!("{local}outgoing: any\nrepositories: ['{}']", population.url()))?;
    let command = "command: [python3, -m, http.server, --bind, 127.0.0.1, '3999']";
    population.cluster.apply("listening", &format!("{local}{command}"))?;
    population.cluster.start_space("running", "listening")?;
    archive_volumes(&population.cluster)?;
    create("groups", json!({"name": "lab"})).await?;
    for n in 0..spaces / SPACES_PER_VOLUME {
        let (name, server) = (format!("other-{n}"), population.cluster.field(n, "name"));
        create("volumes", json!({"name": name, "server": server, "platform": "local"})).await?;
        create("spaces", json!({"name": name, "template": "plain"})).await?;
        let delete = population.request(Method::DELETE, &format!("/api/v1/spaces/{name}"), "");
        population.carry_out(delete).await?;
    }
    population.settle().await?;
    Ok(population)
}

/// Creates a stopped space for each round. Each has an archived volume on its home, and one on the second server.
fn archive_volumes(cluster: &Cluster) -> BenchResult<()> {
    cluster.apply("stored", "platform: local\nvolumes: {data: /data}\n")?;
    for round in 0..ROUNDS {
        let space = format!("moved-{round}");
        cluster.start_space(&space, "stored")?;
        for to in [cluster.field(1, "name"), cluster.field(0, "name")] {
            run(cluster.knot(0).args([
                "space",
                "move",
                &space,
                "--with-empty-volumes",
                "--to",
                to,
            ]))?;
        }
        run(cluster.knot(0).args(["space", "stop", &space]))?;
    }
    Ok(())
}

/// Adds the identity provider `directory`, and its users.
async fn provide_users(population: &Population, users: usize) -> BenchResult<()> {
    let post = |path: &str, body: Value| population.request(Method::POST, path, &body.to_string());
    population.carry_out(post("/api/v1/providers", json!({"name": "directory"}))).await?;
    let token = post("/api/v1/providers/directory/tokens", json!({"label": "bench"}));
    let token: Value = population.send(&token).await?.error_for_status()?.json().await?;
    let token = token.get("secret").and_then(Value::as_str).ok_or("no token")?;
    for n in 0..users {
        let user = json!({
            "userName": format!("user-{n}"),
            "displayName": format!("User {n}"),
            "emails": [{"value": format!("user-{n}@example.org")}],
        });
        let create = Request::new(Method::POST, "/scim/v2/Users", user.to_string());
        population.carry_out(create.with_token(token)).await?;
    }
    Ok(())
}

/// Returns a request for each route of the API that only reads, in the format of the story.
fn described_reads() -> BenchResult<Vec<String>> {
    let reads = operations()?.into_iter().filter(|(method, _, operation)| {
        method == Method::GET && operation.pointer("/responses/101").is_none()
    });
    let reads = reads.map(|(_, path, operation)| {
        let is_list = operation.to_string().contains(r#""name":"limit""#);
        format!("GET {path}{}", if is_list { "?limit=50" } else { "" })
    });
    Ok(reads.collect())
}

fn other_reads() -> impl Iterator<Item = String> {
    let queries = QUERIES.split_whitespace().map(|query| format!("GET /api/v1/{query}"));
    queries.chain(PAGES.split_whitespace().map(|path| format!("GET {path}")))
}
