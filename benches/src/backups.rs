//! Backups of cluster data in a directory: their cost with many documents, and the work that is
//! lost if all servers fail at once.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use knot_core::{
    id::ServerId,
    model::{self, Group},
    replica::{Replica, Service},
    store::sqlite::SqliteStore,
};
use reqwest::Client;
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    BenchResult,
    dev::{Cluster, program, run},
    figures::Times,
    many,
    usage::{Memory, megabytes},
};

const DOCUMENTS: usize = 100_000;
/// The pause between two writes of the load.
const WRITE_PAUSE: Duration = Duration::from_millis(10);
/// The servers are killed shortly before the third backup of the changes, which is the worst time.
const TIME_TO_KILL: Duration = Duration::from_secs(89);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn measure() -> BenchResult<()> {
    many_documents().await?;
    total_loss().await
}

async fn many_documents() -> BenchResult<()> {
    println!("Backups of {DOCUMENTS} documents, on one server");
    let mut cluster = Cluster::start()?;
    (0..3).for_each(|n| cluster.kill(n));
    sleep(Duration::from_secs(1)).await;
    let (service, replica) = open(cluster.field(0, "data").as_ref())?;
    many::create(&replica, DOCUMENTS).await?;
    service.stop().await;
    cluster.restart(0);
    while cluster.get(0, "/me").await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    let pid = cluster.pid(0);
    let (idle, ()) = under_load(&cluster, 1, sleep(Duration::from_secs(10))).await?;
    let (before, mut peak, began) = (Memory::of(&pid)?, Memory::default(), Instant::now());
    set_up(&cluster)?;
    let base = async {
        while cluster.get(0, "/backups").await?.pointer("/points/0").is_none() {
            peak = peak.max(Memory::of(&pid)?);
            sleep(POLL_INTERVAL).await;
        }
        BenchResult::Ok(began.elapsed())
    };
    let (busy, time) = under_load(&cluster, 1, base).await?;
    let size = megabytes(sizes(&cluster, "base-*")?.iter().sum());
    println!("  everything: {:.1?}, {size}; memory {} before, {} at most", time?, before, peak);
    idle.times.print("  a write through the API, before");
    busy.times.print("  a write through the API, during the backup");
    println!(
        "  the slowest write: {:.1?} before, {:.1?} during",
        idle.times.max(),
        busy.times.max()
    );
    let (logged, ()) = under_load(&cluster, 1, sleep(Duration::from_secs(32))).await?;
    logged.times.print("  a write through the API, around a backup of the changes");
    println!("  the slowest write: {:.1?}", logged.times.max());

    cluster.kill(0);
    let (time, peak) = restore(&cluster).await?;
    println!("  restore: {time:.1?}, {} of memory at most", peak);
    Ok(())
}

async fn total_loss() -> BenchResult<()> {
    println!("Three servers under load, killed at once");
    let mut cluster = Cluster::start()?;
    set_up(&cluster)?;
    let (load, ()) = under_load(&cluster, 3, sleep(TIME_TO_KILL)).await?;
    (0..3).for_each(|n| cluster.kill(n));
    let killed = Instant::now();
    println!("  backups of the changes, in bytes: {:?}", sizes(&cluster, "log-*")?);
    restore(&cluster).await?;
    let (_service, replica) = open(&cluster.directory().join("restored"))?;
    let is_lost = |(name, _): &&(String, Instant)| replica.get(Group::id_of(name, 0)).is_none();
    let ages: Vec<_> =
        load.written.iter().filter(is_lost).map(|(_, time)| killed - *time).collect();
    let (oldest, all) = (ages.iter().max().copied().unwrap_or_default(), load.written.len());
    println!("  {} of {all} acknowledged writes lost; the oldest was {oldest:.1?} old", ages.len());
    Ok(())
}

#[derive(Default)]
struct Load {
    times: Times,
    written: Vec<(String, Instant)>,
}

/// Creates groups through some servers in turn, until `work` ends.
async fn under_load<T>(
    cluster: &Cluster,
    servers: usize,
    work: impl Future<Output = T>,
) -> BenchResult<(Load, T)> {
    let (client, done) = (Client::new(), AtomicBool::new(false));
    let write = async {
        let mut load = Load::default();
        for n in (0..servers).cycle().take_while(|_| !done.load(Relaxed)) {
            let (name, began) = (format!("g{:x}", rand::random::<u64>()), Instant::now());
            let request = client.post(format!("{}/api/v1/groups", cluster.field(n, "http")));
            request
                .bearer_auth(&cluster.token)
                .json(&json!({"name": name}))
                .send()
                .await?
                .error_for_status()?;
            load.times.add(began);
            load.written.push((name, Instant::now()));
            sleep(WRITE_PAUSE).await;
        }
        BenchResult::Ok(load)
    };
    let (load, (result, ())) =
        tokio::join!(write, async { (work.await, done.store(true, Relaxed)) });
    Ok((load?, result))
}

pub(crate) fn server(cluster: &Cluster, arguments: &[&str]) -> BenchResult<Command> {
    let mut command = Command::new(program("knot-server")?);
    command
        .args(arguments)
        .env("KNOT_DATA", cluster.field(0, "data"))
        .current_dir(cluster.directory());
    Ok(command)
}

pub(crate) fn set_up(cluster: &Cluster) -> BenchResult<()> {
    let store = cluster.directory().join("store");
    fs::create_dir(&store)?;
    run(server(cluster, &["backup", "setup", "--kit", "kit.toml"])?.arg(store))
}

/// Returns the time and the most memory that a restore takes.
async fn restore(cluster: &Cluster) -> BenchResult<(Duration, Memory)> {
    let arguments = [
        "restore",
        "kit.toml",
        "--all-lost",
        "--data",
        "restored",
        "--server",
        cluster.field(0, "name"),
    ];
    let (began, mut child, mut peak) =
        (Instant::now(), server(cluster, &arguments)?.spawn()?, Memory::default());
    while child.try_wait()?.is_none() {
        peak = peak.max(Memory::of(&child.id().to_string()).unwrap_or_default());
        sleep(POLL_INTERVAL).await;
    }
    if child.wait()?.success() {
        Ok((began.elapsed(), peak))
    } else {
        Err("the restore failed".into())
    }
}

fn open(data: &Path) -> BenchResult<(Service, Replica)> {
    let store = Box::new(SqliteStore::open(&data.join("knot.db"))?);
    Ok(Service::start(ServerId(Uuid::nil()), model::schema(), store)?)
}

/// Returns the sizes of the objects whose names match a pattern.
pub(crate) fn sizes(cluster: &Cluster, pattern: &str) -> BenchResult<Vec<u64>> {
    let mut find = Command::new("find");
    find.arg(cluster.directory().join("store")).args(["-name", pattern, "-printf", "%s\n"]);
    String::from_utf8(find.output()?.stdout)?.lines().map(|size| Ok(size.parse()?)).collect()
}
