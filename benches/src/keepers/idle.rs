//! The cost of idle spaces with keepers, compared with the same spaces before.

use std::{
    collections::BTreeSet,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use knot_test_support::leftovers::processes_below;
use tokio::time::sleep;

use super::site::Site;
use crate::{
    BenchResult,
    dev::Cluster,
    table::{self, Aim, Figure},
    usage::cpu_time_of,
};

/// The time for the work that follows a start or a first copy.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// The aim for the additional CPU time, in % of a core.
const AIM: f64 = 2.0;

pub(super) async fn measure([count, files, seconds]: [usize; 3]) -> BenchResult<()> {
    println!("{count} idle spaces with {files} files each, for {seconds} s");
    let (site, time) = (Site::start()?, Duration::from_secs(seconds as u64));
    let spaces = site.add_spaces(count, files).await?;
    sleep(SETTLE_TIME).await;
    let theirs = busy(&site.0, time).await?;

    site.knot(&["keepers", "on"])?;
    site.wait_for_copies(&spaces).await?;
    // The first check after each copy.
    site.wait_for_copies(&spaces).await?;
    sleep(SETTLE_TIME).await;
    let before = objects(&site.0)?;
    let ours = busy(&site.0, time).await?;
    let added = objects(&site.0)?.difference(&before).count();
    println!("  keepers had {} objects, and got {added} new ones", before.len());
    let share = |percent| Figure::Amount(percent, "% of a core");
    table::row(
        &format!("Servers and agents of {count} idle spaces"),
        share(ours),
        ("Without keepers", share(theirs)),
        Aim::Below(share(theirs + AIM)),
    );
    Ok(())
}

/// Returns the CPU time that all servers and agents use, in % of a core.
async fn busy(cluster: &Cluster, time: Duration) -> BenchResult<f64> {
    let agents = processes_below(cluster.directory());
    let mut pids = BTreeSet::from_iter(agents.iter().map(|pid| pid.as_raw_nonzero().to_string()));
    pids.extend((0..cluster.size()).map(|n| cluster.pid(n)));
    let cpu_time = || pids.iter().map(|pid| cpu_time_of(pid)).sum::<BenchResult<Duration>>();
    let (before, began) = (cpu_time()?, Instant::now());
    sleep(time).await;
    Ok((cpu_time()? - before).div_duration_f64(began.elapsed()) * 100.0)
}

/// Returns the paths of the objects that keepers have.
fn objects(cluster: &Cluster) -> BenchResult<BTreeSet<String>> {
    let kept =
        (0..cluster.size()).map(|n| Path::new(cluster.field(n, "data")).join("kept/volumes"));
    let found = Command::new("find").args(kept).args(["-type", "f"]).output()?;
    Ok(String::from_utf8(found.stdout)?.lines().map(str::to_owned).collect())
}
