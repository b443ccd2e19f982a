//! The disk space, the memory and the time of a start that erased documents still cost.
//!
//! Each leaves a tombstone, and records of its deletion and its erasure. Each further member that
//! had the document adds a record. Nothing removes them.

use std::{fs, time::Instant};

use knot_core::{
    id::Id,
    model::{self, Space},
    replica::{Batch, Service},
    store::sqlite::SqliteStore,
};

use crate::{
    BenchResult,
    local::{AUTHOR, SERVER},
    many,
};

const COUNT: usize = 100_000;
const BATCH: usize = 500;

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Tombstones of {COUNT} erased spaces");
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("knot.db");
    let (service, replica) =
        Service::start(SERVER, model::schema(), Box::new(SqliteStore::open(&path)?))?;
    many::create(&replica, COUNT).await?;
    let ids: Vec<Id<Space>> = replica.list::<Space>().iter().map(|space| space.id()).collect();
    let began = Instant::now();
    for ids in ids.chunks(BATCH) {
        let mut batch = Batch::new(AUTHOR);
        ids.iter().for_each(|id| batch.erase(*id));
        replica.commit_large(batch).await?;
    }
    let rate = COUNT as f64 / began.elapsed().as_secs_f64();
    println!("{:58} {rate:.0} per second", format!("  erasures, in batches of {BATCH}"));
    service.stop().await;
    // Free pages are reused, so they do not count.
    rusqlite::Connection::open(&path)?.execute_batch("VACUUM")?;
    let bytes = fs::metadata(&path)?.len() / u64::try_from(COUNT)?;
    println!("{:58} {bytes} bytes", "  on disk, for each");
    many::start_apart(&path)
}
