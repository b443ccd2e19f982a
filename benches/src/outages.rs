//! Time without service: writes go through a load balancer while one of three servers fails.

use std::{
    fs::File,
    io::Write as _,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use knot_test_support::balancer::{Balancer, Product};
use reqwest::Client;
use rustix::process::Signal;
use serde_json::json;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{interval, sleep},
};

use crate::{
    BenchResult,
    dev::{Cluster, program, run},
    figures::format_ms,
};

/// The time between two requests. They do not wait for each other.
const PERIOD: Duration = Duration::from_millis(10);
/// A request that takes longer counts as failed.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a fault lasts, and how long balancers get to take the server back.
const PHASE: Duration = Duration::from_secs(6);
const VICTIM: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Drained,
    /// Killed, and started at once with a database whose first page is destroyed.
    Damaged,
    /// The process accepts connections but never responds.
    Frozen,
}

pub(crate) async fn measure() -> BenchResult<()> {
    println!("100 writes a second, to each server in turn, without retries by the client");
    for product in [Product::HaProxy, Product::Caddy, Product::Nginx] {
        let mut cluster = Cluster::start()?;
        let address = |n| cluster.socket_address(n);
        let servers = [address(0)?, address(1)?, address(2)?];
        let Some(balancer) = Balancer::start(product, cluster.directory(), servers) else {
            continue;
        };
        for fault in [Fault::Killed, Fault::Drained, Fault::Damaged, Fault::Frozen] {
            let (stop, stopped) = oneshot::channel();
            let url = format!("http://{}/api/v1/variables", balancer.address);
            let writing = tokio::spawn(write(url, cluster.token.clone(), stopped));
            let back = fault.inflict(&mut cluster).await?;
            sleep(PHASE).await;
            drop(stop);
            let (sent, failed) = writing.await??;
            let span =
                failed.iter().max().zip(failed.iter().min()).map(|(last, first)| *last - *first);
            println!(
                "  {product:?}, {fault:?}: {} of {sent} failed, within {}; the server was back {} after its start",
                failed.len(),
                format_ms(span.unwrap_or_default()),
                format_ms(back)
            );
        }
    }
    Ok(())
}

impl Fault {
    /// Causes the fault and ends it. Returns the time from its end until the server works.
    async fn inflict(self, cluster: &mut Cluster) -> BenchResult<Duration> {
        let data = cluster.field(VICTIM, "data").to_owned();
        sleep(PATIENCE).await;
        match self {
            Self::Killed => {
                cluster.kill(VICTIM);
                sleep(PHASE).await;
            }
            Self::Drained => {
                run(Command::new(program("knot-server")?).args(["drain", "--data", &data]))?
            }
            Self::Damaged => {
                cluster.kill(VICTIM);
                let path = Path::new(&data).join("knot.db");
                // Otherwise, the log would hide the damage.
                rusqlite::Connection::open(&path)?.execute_batch("PRAGMA wal_checkpoint")?;
                File::options().write(true).open(path)?.write_all(&[0; 4_096])?;
            }
            Self::Frozen => {
                cluster.signal(VICTIM, Signal::STOP);
                sleep(PHASE).await;
            }
        }
        let began = Instant::now();
        match self {
            Self::Frozen => cluster.signal(VICTIM, Signal::CONT),
            _ => cluster.restart(VICTIM),
        }
        while let Err(error) = cluster.get(VICTIM, "/me").await {
            if began.elapsed() > 10 * PHASE {
                return Err(error);
            }
            sleep(PERIOD).await;
        }
        Ok(began.elapsed())
    }
}

/// Writes until the sender of `stop` is dropped. Returns the number of requests, and when each failed
/// one was sent.
async fn write(
    url: String,
    token: String,
    mut stop: oneshot::Receiver<()>,
) -> BenchResult<(usize, Vec<Instant>)> {
    let http = Client::builder().tls_certs_only([]).timeout(PATIENCE).build()?;
    let (mut ticks, mut requests) = (interval(PERIOD), JoinSet::new());
    while stop.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
        let sent = ticks.tick().await.into_std();
        let (url, value) = (format!("{url}/v{}", requests.len() % 100), format!("{sent:?}"));
        let response = http.put(url).bearer_auth(&token).json(&json!({"value": value})).send();
        requests.spawn(async move {
            response.await.and_then(|one| one.error_for_status()).err().map(|_| sent)
        });
    }
    Ok((requests.len(), requests.join_all().await.into_iter().flatten().collect()))
}
