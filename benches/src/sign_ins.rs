//! Sign-ins with a password: how many a server accepts, and what they cost its other users.

use std::time::{Duration, Instant};

use reqwest::Client;
use serde_json::json;
use tokio::task::JoinSet;

use crate::{BenchResult, dev::Cluster, figures::Times, usage};

const SIGN_INS: usize = 1_000;
/// Each unfinished sign-in counts as a failed one, and a server allows ten for one name and address.
const CLIENTS: usize = 8;
const QUIET_REQUESTS: usize = 500;
/// The time between two requests of the other user.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) async fn measure() -> BenchResult<()> {
    println!("{SIGN_INS} sign-ins with a password at one of three servers, {CLIENTS} at a time");
    let cluster = Cluster::start()?;
    let memory = || usage::Memory::of(&cluster.pid(0));
    let (mut quiet, mut busy) = (Times::default(), Times::default());
    for _ in 0..QUIET_REQUESTS {
        other_request(&cluster, &mut quiet).await?;
    }
    let (before, began) = (memory()?, Instant::now());
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let url = format!("{}/api/v1/sign-in", cluster.field(0, "http"));
        clients.spawn(sign_in_repeatedly(url, cluster.password.clone()));
    }
    while !clients.is_empty() {
        other_request(&cluster, &mut busy).await?;
        if let Some(done) = clients.try_join_next() {
            done??;
        }
    }
    println!("  sign-ins per second: {:.0}", SIGN_INS as f64 / began.elapsed().as_secs_f64());
    quiet.print("  another request, before");
    busy.print("  another request, during the sign-ins");
    println!("  memory: {before} before, {} after", memory()?);
    Ok(())
}

async fn sign_in_repeatedly(url: String, password: String) -> BenchResult<()> {
    let (client, body) = (Client::new(), json!({"user": "admin", "password": password}));
    for _ in 0..SIGN_INS / CLIENTS {
        client.post(&url).json(&body).send().await?.error_for_status()?;
    }
    Ok(())
}

async fn other_request(cluster: &Cluster, times: &mut Times) -> BenchResult<()> {
    tokio::time::sleep(REQUEST_INTERVAL).await;
    let began = Instant::now();
    cluster.get(0, "/templates").await?;
    times.add(began);
    Ok(())
}
