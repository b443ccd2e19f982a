//! Backups of changed files with the default settings: their cost while nothing changes, and the
//! files that are lost if all disks fail at once.

use std::{
    fs,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use knot_core::clock::Timestamp;
use knot_test_support::leftovers::{Leftovers, kill_all_below, processes_below};
use tokio::time::sleep;

use crate::{
    BenchResult,
    backups::{server, set_up, sizes},
    dev::{Cluster, run},
    usage::cpu_time_of,
};

const FILES: usize = 1_000;
/// Three checks for changes.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// The time from a backup of cluster data to the failure, which is just before a later one.
const TIME_TO_KILL: Duration = Duration::from_secs(88);
const TIMEOUT: Duration = Duration::from_secs(300);
/// Writes five files a second, each named after its time in milliseconds.
const LOAD: &str = "mkdir load; trap '' HUP; \
    while head -c 4k /dev/urandom > load/$(date +%s%3N); do sleep 0.2; done > /dev/null 2>&1 &";

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Backups of a running space with {FILES} files, with the default settings");
    let mut cluster = Cluster::start()?;
    let _leftovers = Leftovers::below(cluster.directory());
    cluster.apply("plain", "platform: local\n")?;
    let create = ["space", "create", "dev", "--template", "plain", "--start", "--server"];
    run(cluster.knot(0).args(create).arg(cluster.field(1, "name")))?;
    let fill = format!("mkdir old; head -c {FILES}kB /dev/urandom | split -b 1kB - old/");
    run(&mut shell(&cluster, &fill)?)?;
    idle(&cluster, "without backups").await?;

    set_up(&cluster)?;
    let began = Instant::now();
    while cluster.get(0, "/spaces/dev/backups").await?.pointer("/backups/0").is_none() {
        pause(began).await?;
    }
    idle(&cluster, "with backups").await?;
    run(&mut shell(&cluster, LOAD)?)?;
    let logs = sizes(&cluster, "log-*")?.len();
    while sizes(&cluster, "log-*")?.len() == logs {
        pause(began).await?;
    }
    sleep(TIME_TO_KILL).await;
    (0..3).for_each(|n| cluster.kill(n));
    let killed = Timestamp::now();
    for n in 0..3 {
        kill_all_below(cluster.field(n, "data").as_ref());
        fs::remove_dir_all(cluster.field(n, "data"))?;
    }
    restore(&cluster, killed).await
}

/// Prints the CPU time of the home and the agent while no file changes.
async fn idle(cluster: &Cluster, label: &str) -> BenchResult<()> {
    let agents = processes_below(cluster.field(1, "data").as_ref());
    let mut pids = Vec::from_iter(agents.iter().map(|pid| pid.as_raw_nonzero().to_string()));
    pids.push(cluster.pid(1));
    let cpu_time = || pids.iter().map(|pid| cpu_time_of(pid)).sum::<BenchResult<Duration>>();
    // restic names each object after its SHA-256.
    let objects = || sizes(cluster, &"?".repeat(64)).map(|all| all.len());
    let before = (cpu_time()?, objects()?);
    sleep(IDLE_TIME).await;
    let (used, added) = (cpu_time()? - before.0, objects()? - before.1);
    println!("  {IDLE_TIME:?} without a change, {label}: {used:?} of CPU, {added} new objects");
    Ok(())
}

async fn restore(cluster: &Cluster, killed: Timestamp) -> BenchResult<()> {
    let arguments = ["restore", "kit.toml", "--all-lost", "--all-spaces", "--run", "--server"];
    let mut restore = server(cluster, &arguments)?;
    restore.arg(cluster.field(0, "name")).stdout(Stdio::null()).stderr(Stdio::null());
    let (began, mut restored) = (Instant::now(), restore.spawn()?);
    let newest = newest_file(cluster, began).await;
    restored.kill()?;
    restored.wait()?;
    let lost = Duration::from_millis((killed.0 - newest?.0).try_into()?);
    println!("  all disks deleted: the files of the last {lost:.1?} are lost");
    println!("  the space ran on another server after {:.1?}", began.elapsed());
    Ok(())
}

/// Waits until the space runs with all its old files, and returns the time of its newest file.
async fn newest_file(cluster: &Cluster, began: Instant) -> BenchResult<Timestamp> {
    let script = format!("test $(ls old | wc -l) = {FILES}; ls load | tail -1");
    loop {
        let output = shell(cluster, &script)?.output()?;
        if output.status.success() {
            return Ok(Timestamp(String::from_utf8(output.stdout)?.trim().parse()?));
        }
        pause(began).await?;
    }
}

async fn pause(began: Instant) -> BenchResult<()> {
    sleep(Duration::from_millis(500)).await;
    if began.elapsed() < TIMEOUT { Ok(()) } else { Err("timed out".into()) }
}

fn shell(cluster: &Cluster, script: &str) -> BenchResult<Command> {
    let mut knot = cluster.knot(0);
    knot.args(["space", "exec", "dev", "--", "sh", "-ec", script]);
    Ok(knot)
}
