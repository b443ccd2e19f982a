//! Fields in a nested struct, compared with the same fields at the top of a document.

use std::time::Instant;

use knot_core::{
    prelude::*,
    replica::{Replica, Service},
    schema::{Editable, Schema},
    store::sqlite::SqliteStore,
};

use crate::{
    BenchResult,
    figures::{Times, print_ratio},
    local::SERVER,
};

const TURNS: u32 = 400;
const DOCUMENTS: u32 = 32;

nested! { struct Spec { command: Field<String>, retries: Field<u32>, hosts: Set<String> } }
entity! { struct Deep("deep") { owner: Field<String>, spec: Nested<Spec> } }
entity! {
    struct Flat("flat") { owner: Field<String>, command: Field<String>, retries: Field<u32>, hosts: Set<String> }
}

pub(crate) async fn measure() -> BenchResult<()> {
    let directory = tempfile::tempdir()?;
    let store = SqliteStore::open(&directory.path().join("knot.db"))?;
    let schema = Schema::new().with::<Deep>().with::<Flat>();
    let (service, replica) = Service::start(SERVER, schema, Box::new(store))?;
    println!("Three fields in a nested struct, in turns with the same fields at the top");
    let (mut deep, mut flat) = (Times::default(), Times::default());
    for turn in 0..TURNS {
        edit_all(&replica, &mut deep, move |job: &mut Deep| {
            (job.spec.command, job.spec.retries) = (format!("run {turn}"), turn);
            job.spec.hosts.insert("host".to_owned());
        })
        .await?;
        edit_all(&replica, &mut flat, move |job: &mut Flat| {
            (job.command, job.retries) = (format!("run {turn}"), turn);
            job.hosts.insert("host".to_owned());
        })
        .await?;
    }
    deep.print(&format!("a batch that edits {DOCUMENTS} documents, nested"));
    print_ratio("  nested / at the top, ratio of medians", deep.median(), flat.median());
    service.stop().await;
    Ok(())
}

/// Edits all documents in one batch, so that the disk's share of the time is small.
async fn edit_all<E: Editable>(
    replica: &Replica,
    times: &mut Times,
    edit: impl Fn(&mut E) + Copy + Send + 'static,
) -> BenchResult<()> {
    let began = Instant::now();
    let batch = replica.batch(|batch| {
        for n in 0..DOCUMENTS {
            batch.upsert(n.to_string(), edit);
        }
    });
    batch.await?;
    times.add(began);
    Ok(())
}
