//! Benchmarks of knot. Each compares knot with a similar system, in the same run on the same
//! machine.
//!
//! `cargo run --release -p knot-benches` runs all parts, or only those that you name, and prints
//! medians and ratios. With `gossip 200`, it simulates that number of servers. With `move 50`, the
//! space has that number of megabytes.
//! `observers 50` connects that number of observers.
//! `starts` runs only the beginning of `spaces`: the time until a command has run in a new space.
//! `api`, `growth`, `repositories`, `routes` and `running` take less than a minute each if `quick` follows.
//! `volumes [MEGABYTES FILES]` measures backups of a space; it needs 13 GB of disk by default.
//! `systems [MEGABYTES FILES]` stops, starts, backs up and copies a space with `persist: all`.
//! `restores [FILES]` restores a space with small files from a distant store; it needs `.ci/tools`.
//!
//! Compare the ratios, not the absolute figures, which mostly describe the machine: the disk's
//! `fsync` takes most of the time of each write.

mod api;
mod backups;
mod catch_up;
mod chromium;
mod cluster;
mod dev;
mod editor;
mod etcd;
mod failover;
mod figures;
mod files;
mod frozen;
mod gossip;
mod history;
mod indexes;
mod keys;
mod lists;
mod local;
mod loss;
mod many;
mod moves;
mod nested;
mod observers;
mod outages;
mod partitions;
mod repositories;
mod restores;
mod running;
mod sign_ins;
mod sockets;
mod spaces;
mod ssh;
mod stores;
mod systems;
mod terminals;
mod tombstones;
mod usage;
mod volumes;

use std::{env, error::Error};

/// The result of any step of a benchmark.
type BenchResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

const PARTS: &[&str] = &[
    "local",
    "stores",
    "cluster",
    "history",
    "keys",
    "catch-up",
    "many",
    "tombstones",
    "nested",
    "indexes",
    "observers",
    "spaces",
    "repositories",
    "editor",
    "move",
    "api",
    "long-load",
    "growth",
    "routes",
    "running",
    "lists",
    "sign-ins",
    "ssh",
    "loss",
    "terminals",
    "failover",
    "outages",
    "frozen",
    "partitions",
    "backups",
    "files",
];

#[tokio::main]
async fn main() -> BenchResult<()> {
    if cfg!(debug_assertions) {
        eprintln!("built without --release: the figures are meaningless");
    }
    // For the HTTP client. Fails only if a provider is already installed.
    rustls::crypto::ring::default_provider().install_default().ok();
    let named: Vec<String> = env::args().skip(1).collect();
    match named.as_slice() {
        [part, path] if part == "start" => return many::start(path.as_ref()).await,
        [part, servers] if part == "gossip" => return gossip::measure(servers.parse()?, 199),
        [part, quick] if quick == "quick" => {
            return match part.as_str() {
                "api" => api::measure(api::Sizes::QUICK).await,
                "growth" => api::growth::measure(api::Sizes::QUICK).await,
                "routes" => api::routes::measure(api::Sizes::QUICK).await,
                "running" => running::measure(running::QUICK).await,
                "repositories" => repositories::measure(repositories::QUICK),
                _ => Err("only api, growth, repositories, routes and running have a quick variant"
                    .into()),
            };
        }
        [part, count, ticket, etcd @ ..] if part == "observe" => {
            return observers::observe(count.parse()?, ticket, etcd.first().map(String::as_str))
                .await;
        }
        [part, count]
            if part == "observers"
                && let Ok(count) = count.parse() =>
        {
            return observers::measure(count).await;
        }
        [part] if part == "starts" => return spaces::starts().map(drop),
        [part] if part == "restores" => return restores::measure(restores::FILES),
        [part, files] if part == "restores" => return restores::measure(files.parse()?),
        [part] if part == "systems" => return systems::measure(systems::DEFAULT).await,
        [part, size, files] if part == "systems" => {
            return systems::measure((size.parse()?, files.parse()?)).await;
        }
        [part] if part == "volumes" => return volumes::measure(volumes::DEFAULT).await,
        [part, size, files] if part == "volumes" => {
            return volumes::measure((size.parse()?, files.parse()?)).await;
        }
        [part, size]
            if part == "move"
                && let Ok(size) = size.parse() =>
        {
            return moves::measure(size).await;
        }
        _ => {}
    }
    if let Some(unknown) = named.iter().find(|name| !PARTS.contains(&name.as_str())) {
        return Err(
            format!("unknown part `{unknown}`: expected one of {}", PARTS.join(", ")).into()
        );
    }
    for &part in PARTS {
        if !named.is_empty() && !named.iter().any(|name| name == part) {
            continue;
        }
        match part {
            "local" => local::measure().await?,
            "stores" => stores::measure().await?,
            "cluster" => cluster::measure().await?,
            "history" => history::measure().await?,
            "keys" => keys::measure().await?,
            "catch-up" => catch_up::measure().await?,
            "many" => many::measure().await?,
            "tombstones" => tombstones::measure().await?,
            "nested" => nested::measure().await?,
            "indexes" => indexes::measure().await?,
            "observers" => observers::measure(observers::COUNT).await?,
            "spaces" => spaces::measure().await?,
            "repositories" => repositories::measure(repositories::FULL)?,
            "editor" => editor::measure().await?,
            "move" => moves::measure(moves::MEGABYTES).await?,
            "api" => api::measure(api::Sizes::FULL).await?,
            "long-load" => api::long_load(api::Sizes::FULL).await?,
            "growth" => api::growth::measure(api::Sizes::FULL).await?,
            "routes" => api::routes::measure(api::Sizes::FULL).await?,
            "running" => running::measure(running::FULL).await?,
            "lists" => lists::measure().await?,
            "sign-ins" => sign_ins::measure().await?,
            "ssh" => ssh::measure()?,
            "loss" => loss::measure()?,
            "terminals" => terminals::measure().await?,
            "backups" => backups::measure().await?,
            "files" => files::measure().await?,
            "frozen" => frozen::measure().await?,
            "outages" => outages::measure().await?,
            "partitions" => partitions::measure()?,
            _ => failover::measure().await?,
        }
        println!();
    }
    Ok(())
}
