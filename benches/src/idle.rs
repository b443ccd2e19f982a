//! The CPU time of three idle servers, next to three of another release. That shows what new probes cost.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use knot_test_support::{dev::DevCluster, engine::have_docker};
use tokio::time::sleep;

use crate::{
    BenchResult,
    dev::{program, run},
    table::{self, Aim, Figure},
    usage::ThreadTimes,
};

const SERVERS: usize = 3;
/// The time for the work that follows a start.
const SETTLE_TIME: Duration = Duration::from_secs(20);
const IDLE_TIME: Duration = Duration::from_secs(90);
/// The time between two samples. A thread is idle for longer before it ends, so no time is lost.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The aim for the additional CPU time of one server, in % of a core.
const AIM: f64 = 0.2;

pub(crate) async fn measure(other: &Path) -> BenchResult<()> {
    if !have_docker() {
        return Ok(());
    }
    println!("{SERVERS} idle servers with the engines local and docker, in % of a core");
    let directory = tempfile::tempdir()?;
    let authority = directory.path().join("ca.pem");
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=idle".split(' '));
    run(openssl.arg("-keyout").arg(directory.path().join("ca.key")).arg("-out").arg(&authority))?;
    let (ours, theirs) = (start(&program("knot-server")?, &authority), start(other, &authority));
    sleep(SETTLE_TIME).await;

    let (mut our_times, mut their_times) = (watch(&ours)?, watch(&theirs)?);
    let began = Instant::now();
    while began.elapsed() < IDLE_TIME {
        sleep(SAMPLE_INTERVAL).await;
        our_times.iter_mut().chain(&mut their_times).try_for_each(ThreadTimes::sample)?;
    }
    let time = began.elapsed();
    let ours = report("this build", &our_times, time);
    let theirs = report("the other", &their_times, time);
    println!("  added for each server: {:.3}", ours - theirs);
    let share = |percent| Figure::Amount(percent, "% of a core");
    table::row(
        "One of three idle servers",
        share(ours),
        ("The other release", share(theirs)),
        Aim::Below(share(theirs + AIM)),
    );
    Ok(())
}

/// Starts servers with keepers, a name to resolve and a certificate to watch.
fn start(server: &Path, authority: &Path) -> DevCluster {
    let mut command = Command::new(server);
    command.env_remove("KNOT_NO_KEEPERS").env("KNOT_QUIC_ADVERTISE", "localhost");
    // Otherwise the second cluster would keep trying the ports of the first.
    command.env("KNOT_METRICS_LISTEN", "127.0.0.1:0").env("KNOT_OUTBOUND_CA_FILE", authority);
    let cluster = DevCluster::run_by(command, SERVERS);
    cluster.wait_for_platform("docker");
    cluster
}

fn watch(cluster: &DevCluster) -> BenchResult<Vec<ThreadTimes>> {
    (1..=SERVERS).map(|n| ThreadTimes::of(&cluster.pid(n).as_raw_nonzero().to_string())).collect()
}

/// Prints each server's share of a core in percent, and returns their mean.
fn report(label: &str, servers: &[ThreadTimes], time: Duration) -> f64 {
    let shares =
        Vec::from_iter(servers.iter().map(|one| one.used().div_duration_f64(time) * 100.0));
    println!("  {label:10} {shares:.3?}");
    shares.iter().sum::<f64>() / SERVERS as f64
}
