//! Many documents: their memory, and how long a start takes.

use std::{hint::black_box, time::Instant};

use knot_core::{
    model::{self, Space},
    replica::{Replica, Service},
    store::{Store as _, sqlite::SqliteStore},
};
use tokio::task::JoinSet;

use crate::{
    BenchResult,
    local::{SERVER, create_space},
    usage,
};

const WRITERS: usize = 64;

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Many documents, each a space of eight fields");
    for count in [10_000, 100_000] {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("knot.db");
        let (service, replica) =
            Service::start(SERVER, model::schema(), Box::new(SqliteStore::open(&path)?))?;
        let began = Instant::now();
        create(&replica, count).await?;
        let seconds = began.elapsed().as_secs_f64();
        service.stop().await;
        SqliteStore::open(&path)?.maintain()?;
        drop(replica);
        start_apart(&path)?;
        println!(
            "{:58} {:.0} per second",
            format!("  {count} durable creations, 64 concurrent writers"),
            count as f64 / seconds
        );
    }
    Ok(())
}

/// Measures a start in a new process, without the memory that creating the documents has left behind.
pub(crate) fn start_apart(path: &std::path::Path) -> BenchResult<()> {
    let status =
        std::process::Command::new(std::env::current_exe()?).arg("start").arg(path).status()?;
    if status.success() { Ok(()) } else { Err("the measured process failed".into()) }
}

/// Starts a replica on an existing database, and prints the time and the memory. Runs in a separate
/// process.
pub(crate) async fn start(path: &std::path::Path) -> BenchResult<()> {
    let before = usage::own_memory()?;
    let began = Instant::now();
    let store = SqliteStore::open(path)?;
    let (service, replica) = Service::start(SERVER, model::schema(), Box::new(store))?;
    let ready = began.elapsed();
    let memory = usage::own_memory()? - before;
    let began = Instant::now();
    let all = replica.list::<Space>();
    let count = all.len();
    for space in all {
        black_box(&space.name);
    }
    let listed = began.elapsed();
    let after_reading = usage::own_memory()? - before;
    let all = replica.list::<Space>();
    for space in &all {
        black_box(&space.name);
    }
    drop(all);
    println!(
        "{:58} {:.0} ms",
        format!("  start with {count} documents, until readable"),
        ready.as_secs_f64() * 1e3
    );
    println!("{:58} {:.0} ms", "    reading all of them", listed.as_secs_f64() * 1e3);
    println!("{:58} {}", "    memory after the start", usage::megabytes(memory));
    println!("{:58} {}", "    memory after reading each", usage::megabytes(after_reading));
    println!(
        "{:58} {}",
        "    memory after holding all values at once",
        usage::megabytes(usage::own_memory()? - before)
    );
    service.stop().await;
    Ok(())
}

pub(crate) async fn create(replica: &Replica, count: usize) -> BenchResult<()> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let replica = replica.clone();
        writers.spawn(async move {
            for n in (writer..count).step_by(WRITERS) {
                create_space(&replica, n).await?;
            }
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
        });
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    Ok(())
}
