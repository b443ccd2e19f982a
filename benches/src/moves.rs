//! Moving a running space with its files to another server, compared with `cp` on the same disk.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use serde_json::Value;
use tokio::time::sleep;

use crate::{
    BenchResult,
    dev::{Cluster, run},
    figures::{format_ms, print_ratio},
};

/// The size of the space in megabytes, unless the command line names another one.
pub(crate) const MEGABYTES: u64 = 1_000;
/// How long the files rest before the move. The agent sends files that have just changed again.
const REST: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) async fn measure(megabytes: u64) -> BenchResult<()> {
    println!(
        "Moving a running space of {megabytes} MB: a tenth in files of 10 kB, the rest in files of 10 MB"
    );
    let cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\nvolumes: {data: /data}\n")?;
    let create = [
        "space",
        "create",
        "dev",
        "--template",
        "plain",
        "--start",
        "--server",
        cluster.field(0, "name"),
    ];
    run(cluster.knot(0).args(create))?;
    let fill = format!(
        "cd data; head -c {megabytes}00kB /dev/urandom | split -b 10kB - small; \
         head -c {}00kB /dev/urandom | split -b 10MB - large; sync -f .",
        megabytes * 9
    );
    run(cluster.knot(0).args(["space", "exec", "dev", "--", "sh", "-ec", &fill]))?;
    let copied = copy(&Path::new(cluster.field(0, "data")).join("volumes"))?;
    sleep(REST).await;

    let began = Instant::now();
    let mut command =
        cluster.knot(0).args(["space", "move", "dev", "--to", cluster.field(1, "name")]).spawn()?;
    let mut last_running = began;
    while command.try_wait()?.is_none() {
        let space = cluster.get(0, "/spaces/dev").await?;
        let field = |name| space.get(name).and_then(Value::as_str);
        if (field("observed"), field("generation")) == (Some("running"), Some("1.1")) {
            last_running = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
    let (total, stopped) = (began.elapsed(), last_running.elapsed());
    if !command.wait()?.success() {
        return Err("the move failed".into());
    }
    println!(
        "  total: {}; stopped: {}; `cp -a` and `sync`: {}",
        format_ms(total),
        format_ms(stopped),
        format_ms(copied)
    );
    print_ratio("  move / `cp -a`", total, copied);
    Ok(())
}

fn copy(from: &Path) -> BenchResult<Duration> {
    let (to, began) = (tempfile::tempdir()?, Instant::now());
    run(Command::new("cp").args(["-a", "--reflink=never"]).args([from, to.path()]))?;
    run(Command::new("sync").arg("-f").arg(to.path()))?;
    Ok(began.elapsed())
}
