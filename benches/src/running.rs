//! One server with running local spaces: what they cost while they are idle, how long they take to
//! start, and how long until all can be reached after the server has restarted.

use std::time::{Duration, Instant};

use reqwest::Client;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    BenchResult,
    dev::Cluster,
    table::{self, Aim, Figure},
    usage,
};

/// The smaller number of spaces, and how long the idle server is watched.
pub(crate) const FULL: (usize, Duration) = (20, Duration::from_secs(30));
pub(crate) const QUICK: (usize, Duration) = (2, Duration::from_secs(5));

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for every wait. Nothing slower is worth measuring.
const TIMEOUT: Duration = Duration::from_secs(600);

const ROWS: [&str; 5] = [
    "starting all, in seconds",
    "idle CPU time, in % of a core",
    "memory, in MB",
    "the same with mapped files",
    "until all are reachable after a restart, in seconds",
];

pub(crate) async fn measure((few, idle): (usize, Duration)) -> BenchResult<()> {
    let many = few * 10;
    println!("One server with 0, {few} and {many} running local spaces");
    let [none, small, large] =
        [costs(0, idle).await?, costs(few, idle).await?, costs(many, idle).await?];
    for (((label, none), small), large) in ROWS.into_iter().zip(none).zip(small).zip(large) {
        let (ratio, each) = (large / small, (large - none) / many as f64);
        println!(
            "  {label:52} {none:7.2} {small:7.2} {large:7.2}  ×{ratio:.1}; {each:.4} for each space"
        );
    }
    let ([_, none_busy, none_memory, ..], [_, busy, memory, ..]) = (none, large);
    let idle_aim = Aim::Below(Figure::Amount(2.0, "%"));
    for (label, unit, ours, theirs, aim) in [
        (
            format!("An idle server with {many} running spaces"),
            "% of a core",
            busy,
            none_busy,
            idle_aim,
        ),
        ("Its own memory".to_owned(), "MB", memory, none_memory, Aim::None),
    ] {
        table::row(
            &label,
            Figure::Amount(ours, unit),
            ("Without spaces", Figure::Amount(theirs, unit)),
            aim,
        );
    }
    Ok(())
}

/// Returns the figures of [`ROWS`].
async fn costs(spaces: usize, idle: Duration) -> BenchResult<[f64; 5]> {
    let (mut cluster, http) = (Cluster::with_servers(1)?, Client::new());
    cluster.apply("plain", "platform: local\n")?;
    cluster.leave_dev();
    wait_until_reachable(&cluster, 0).await?;
    let began = Instant::now();
    for n in 0..spaces {
        let space = json!({"name": format!("space-{n}"), "template": "plain", "start": true});
        let request = http.post(cluster.url(0)).bearer_auth(&cluster.token).json(&space);
        request.send().await?.error_for_status()?;
    }
    wait_until_reachable(&cluster, spaces).await?;
    let starting = began.elapsed();

    sleep(idle / 5).await;
    let pid = cluster.pid(0);
    let before = usage::cpu_time_of(&pid)?;
    sleep(idle).await;
    let busy = (usage::cpu_time_of(&pid)? - before).div_duration_f64(idle);
    let memory = usage::Memory::of(&pid)?;
    let [own, resident] = [memory.own, memory.resident].map(|bytes| bytes as f64 / 1e6);

    // A server of `dev` that stops in order also stops its spaces.
    cluster.kill(0);
    let began = Instant::now();
    cluster.restart(0);
    wait_until_reachable(&cluster, spaces).await?;
    Ok([starting.as_secs_f64(), busy * 100.0, own, resident, began.elapsed().as_secs_f64()])
}

/// Waits until the server responds, and has a route to this many running spaces.
async fn wait_until_reachable(cluster: &Cluster, spaces: usize) -> BenchResult<()> {
    let is_reachable = |space: &&Value| {
        space.get("observed").is_some_and(|state| state == "running")
            && space.get("route").is_some_and(|route| !route.is_null())
    };
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        let list = cluster.get(0, "/spaces?fields=observed,route").await.unwrap_or_default();
        let all = list.get("spaces").and_then(Value::as_array);
        if all.is_some_and(|all| all.iter().filter(is_reachable).count() == spaces) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!("not all of {spaces} spaces became reachable").into())
}
