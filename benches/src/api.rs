//! The HTTP API under load: three servers beside three members of etcd, both loaded by `wrk`; and how
//! the cost of requests grows with the number of spaces.

mod population;
pub(crate) mod routes;
mod wrk;

use std::time::{Duration, Instant};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use reqwest::Method;
use serde_json::json;

use self::{
    population::{Credential, Population},
    wrk::{Request, Wrk},
};
use crate::{
    BenchResult,
    dev::Cluster,
    etcd::Etcd,
    figures::{Times, format_ms},
    usage::{self, megabytes},
};

/// The number of concurrent clients in the rows with many.
const CLIENTS: usize = 64;
/// The number of requests from which a median is taken.
const SAMPLES: usize = 200;
/// The list of the newest 50 spaces.
const NEWEST: &str = "/api/v1/spaces?sort=-created&limit=50";

/// The sizes of a run.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// The number of spaces at first. It grows tenfold.
    spaces: usize,
    /// The number of owners in the run with many.
    owners: usize,
    /// The duration of one load.
    seconds: u64,
    /// The numbers of users and of entries in the activity log, in a large cluster.
    users: usize,
    entries: u64,
}

impl Sizes {
    pub(crate) const FULL: Self =
        Self { spaces: 1_000, owners: 500, seconds: 10, users: 1_000, entries: 1_000_000 };
    pub(crate) const QUICK: Self =
        Self { spaces: 300, owners: 10, seconds: 1, users: 100, entries: 5_000 };
}

/// Compares the rates of knot and etcd.
pub(crate) async fn measure(sizes: Sizes) -> BenchResult<()> {
    let (Some(wrk), Some(etcd)) = (Wrk::find(sizes.seconds), Etcd::start().await?) else {
        return Ok(());
    };
    let mut by_etcd = None;
    for owners in [1, sizes.owners] {
        let mut population = Population::start().await?;
        population.add_owners(owners - 1).await?;
        population.grow_to(sizes.spaces).await?;
        let (spaces, url) = (sizes.spaces, population.url()?);
        println!(
            "{spaces} spaces, owners: {owners}; requests per second: knot, etcd, their ratio; knot's CPU time for one"
        );
        let [one, many, reads] = match by_etcd {
            Some(known) => known,
            None => *by_etcd.insert(load_etcd(&wrk, &etcd, spaces)?),
        };
        let row = |label: &str, requests: Vec<Request>, clients, of_etcd: f64| -> BenchResult<()> {
            let before = population.cpu_time()?;
            let load = wrk.run(url, &requests, clients)?;
            let each = (population.cpu_time()? - before).div_f64(load.requests as f64);
            let rate = load.rate();
            println!(
                "  {label:44} {rate:7.0} {of_etcd:7.0}  ×{:.2}  {}",
                rate / of_etcd,
                format_ms(each)
            );
            Ok(())
        };
        for (credential, name) in [(Credential::Token, "token"), (Credential::Cookie, "cookie")] {
            let edits = || population.edits(credential);
            row(&format!("1 writer, {name}"), edits(), 1, one)?;
            row(&format!("{CLIENTS} writers, {name}"), edits(), CLIENTS, many)?;
            row(
                &format!("{CLIENTS} readers, {name}"),
                population.reads(credential),
                CLIENTS,
                reads,
            )?;
        }
        let two_copies = || {
            let edits = population.edits(Credential::Token).into_iter();
            edits.map(|edit| edit.with_header("prefer", "knot-copies=2")).collect()
        };
        row("1 writer, token, waiting for two copies", two_copies(), 1, one)?;
        row(
            &format!("{CLIENTS} writers, token, waiting for two copies"),
            two_copies(),
            CLIENTS,
            many,
        )?;
    }
    Ok(())
}

/// Does what each cluster does all day, and then stops it.
pub(crate) async fn exercise(cluster: Cluster, spaces: usize) -> BenchResult<()> {
    let wrk = Wrk::find(Sizes::FULL.seconds).ok_or("wrk is missing: install it")?;
    let mut population = Population::of(cluster).await?;
    population.add_owners(1).await?;
    population.grow_to(spaces).await?;
    let mut requests = Vec::new();
    for credential in [Credential::Token, Credential::Cookie] {
        requests.extend(population.edits(credential));
        requests.extend(population.reads(credential));
        let newest = Request::new(Method::GET, NEWEST, String::new());
        requests.push(population.by_owner(0, credential, newest));
    }
    for clients in [1, CLIENTS, CLIENTS] {
        wrk.run(population.url()?, &requests, clients)?;
    }
    Ok(())
}

/// Returns etcd's rates for one writer, many writers and many readers.
fn load_etcd(wrk: &Wrk, etcd: &Etcd, keys: usize) -> BenchResult<[f64; 3]> {
    let requests = |path: &str, field: &str, value: serde_json::Value| -> Vec<_> {
        let body =
            |key: usize| json!({"key": BASE64_STANDARD.encode(key.to_string()), field: value});
        (0..keys).map(|key| Request::new(Method::POST, path, body(key).to_string())).collect()
    };
    let puts = requests("/v3/kv/put", "value", BASE64_STANDARD.encode("note 1234567").into());
    let ranges = requests("/v3/kv/range", "serializable", true.into());
    let url = format!("http://{}", etcd.address());
    let rate = |requests, clients| wrk.run(&url, requests, clients).map(|load| load.rate());
    Ok([rate(&puts, 1)?, rate(&puts, CLIENTS)?, rate(&ranges, CLIENTS)?])
}

/// Compares the costs of requests before and after the number of spaces has grown tenfold.
pub(crate) async fn growth(sizes: Sizes) -> BenchResult<()> {
    let Some(wrk) = Wrk::find(sizes.seconds) else { return Ok(()) };
    let (few, many) = (sizes.spaces, sizes.spaces * 10);
    println!("From {few} to {many} spaces of one owner, on three servers");
    let mut population = Population::start().await?;
    let mut creating = [population.grow_to(36).await?, Duration::ZERO];
    print_memory("with 36 spaces", &population)?;
    let mut costs = Vec::new();
    for (spaces, took) in [few, many].into_iter().zip(&mut creating) {
        *took += population.grow_to(spaces).await?;
        let mut medians = Vec::new();
        let newest = population.request(Method::GET, NEWEST, "");
        let (reads, edits) =
            (population.reads(Credential::Token), population.edits(Credential::Token));
        for requests in [&[newest][..], &reads, &edits] {
            let mut times = Times::default();
            for request in
                requests.iter().step_by(requests.len().div_ceil(SAMPLES)).cycle().take(SAMPLES)
            {
                let began = Instant::now();
                population.send(request).await?.error_for_status()?.bytes().await?;
                times.add(began);
            }
            medians.push(times.median());
        }
        costs.push(medians);
        for requests in [edits, reads] {
            wrk.run(population.url()?, &requests, CLIENTS)?;
        }
        print_memory(&format!("with {spaces} spaces, after a load"), &population)?;
    }
    let (before, after) = (costs.first().ok_or("no costs")?, costs.last().ok_or("no costs")?);
    for ((label, before), after) in
        ["the newest 50", "reading one", "editing one"].iter().zip(before).zip(after)
    {
        println!(
            "  {label:44} {} to {}  ×{:.2}",
            format_ms(*before),
            format_ms(*after),
            after.div_duration_f64(*before)
        );
    }
    let [first, rest] = creating;
    let (first, rest) =
        (few as f64 / first.as_secs_f64(), (many - few) as f64 / rest.as_secs_f64());
    println!(
        "  {:44} {first:.0}/s for the first {few}, {rest:.0}/s for the rest",
        "creating, 8 at a time"
    );
    Ok(())
}

fn print_memory(when: &str, population: &Population) -> BenchResult<()> {
    let pid = population.cluster.pid(0)?;
    let (all, own) = (usage::resident_of(&pid)?, usage::anonymous_of(&pid)?);
    println!(
        "  resident memory {when}: {}, of which {} are not the program's file",
        megabytes(all),
        megabytes(own)
    );
    Ok(())
}
