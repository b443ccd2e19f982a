//! How the cost of requests and a server's memory grow with the number of spaces.
//!
//! A small and a large cluster take turns, so that other load on the machine affects both.

use std::time::{Duration, Instant};

use reqwest::Method;

use super::{
    CLIENTS, NEWEST, Sizes,
    population::{Credential, Population},
    wrk::{Request, Wrk},
};
use crate::{
    BenchResult,
    figures::{Times, format_ms},
};

/// The ratio of the two clusters' sizes.
const FACTOR: usize = 10;
/// The number of turns of each cluster, and of requests in one turn.
const TURNS: usize = 30;
const TURN_LEN: usize = 100;

pub(crate) async fn measure(sizes: Sizes) -> BenchResult<()> {
    let Some(wrk) = Wrk::find(sizes.seconds) else { return Ok(()) };
    let (few, many) = (sizes.spaces, sizes.spaces * FACTOR);
    println!("From {few} to {many} spaces of one owner, on three servers");
    let mut large = Population::start().await?;
    large.grow_to(36).await?;
    print_memory("with 36 spaces", &large)?;
    large.grow_to(few).await?;

    let (mut first, mut rest, mut small) = (Duration::ZERO, Duration::ZERO, None);
    for step in 2..=FACTOR {
        let new = small.insert(Population::start().await?);
        large.settle().await?;
        first += new.grow_to(few).await?;
        new.settle().await?;
        rest += large.grow_to(step * few).await?;
    }
    let [first, rest] = [first, rest].map(|time| (many - few) as f64 / time.as_secs_f64());
    let label = "creating, 8 at a time";
    println!(
        "  {label:44} {first:.0}/s for the first {few}, {rest:.0}/s for the rest  ×{:.2}",
        rest / first
    );

    let small = small.ok_or("no small cluster")?;
    large.settle().await?;
    let both = [&small, &large];
    compare("the newest 50", both, |one| vec![one.request(Method::GET, NEWEST, "")]).await?;
    compare("reading one", both, |one| one.reads(Credential::Token)).await?;
    compare("editing one", both, |one| one.edits(Credential::Token)).await?;
    for (spaces, population) in [(few, small), (many, large)] {
        let (url, edits) = (population.url(), population.edits(Credential::Token));
        let writes = wrk.run(url, &edits, CLIENTS)?.rate();
        print_memory(&format!("with {spaces} spaces, after {writes:.0} writes/s"), &population)?;
        let reads = wrk.run(url, &population.reads(Credential::Token), CLIENTS)?.rate();
        print_memory(&format!("with {spaces} spaces, after {reads:.0} reads/s"), &population)?;
    }
    Ok(())
}

/// Prints the median time of some requests in both clusters.
async fn compare(
    label: &str,
    both: [&Population; 2],
    requests: fn(&Population) -> Vec<Request>,
) -> BenchResult<()> {
    let mut both = both.map(|one| (one, requests(one).into_iter().cycle(), Times::default()));
    for _ in 0..TURNS {
        for (population, requests, times) in &mut both {
            for request in requests.take(TURN_LEN) {
                let began = Instant::now();
                population.carry_out(request).await?;
                times.add(began);
            }
        }
    }
    let [small, large] = both.map(|(.., times)| times.median());
    let growth = large.div_duration_f64(small);
    println!("  {label:44} {} to {}  ×{growth:.2}", format_ms(small), format_ms(large));
    Ok(())
}

fn print_memory(when: &str, population: &Population) -> BenchResult<()> {
    println!("  memory {when}: {}", population.memory()?);
    Ok(())
}
