//! The first page of an index for few and for many documents, compared with an index of SQLite.

use std::{hint::black_box, time::Instant};

use knot_core::{
    id::Author,
    model::{self, Space},
    replica::{Doc, Index, Replica, Service},
    store::memory::MemoryStore,
};
use rusqlite::{Connection, params};

use crate::{
    BenchResult,
    figures::{Times, format_ms, print_ratio},
    local::SERVER,
    many,
};

const SIZES: [usize; 2] = [1_000, 100_000];
const PAGE_LEN: usize = 50;
const TURNS: usize = 100;
/// Number of queries that are timed together, since one takes only microseconds.
const QUERIES: u32 = 100;

struct Sample {
    service: Service,
    replica: Replica,
    by_name: Index<Space, String>,
    plain: Connection,
    queries: Times,
    after_edit: Times,
    plain_queries: Times,
}

pub(crate) async fn measure() -> BenchResult<()> {
    println!("The first {PAGE_LEN} spaces by an index, in turns with an index of SQLite in memory");
    let [few, many] = SIZES;
    let mut samples = [Sample::new(few).await?, Sample::new(many).await?];
    for turn in 0..TURNS {
        for sample in &mut samples {
            sample.take_turn(turn).await?;
        }
    }
    let micros = |times: &Times| times.median().as_secs_f64() * 1e6;
    for (size, sample) in SIZES.iter().zip(&samples) {
        println!(
            "{:58} {:.1} µs; {:.1} µs after an edit; SQLite {:.1} µs",
            format!("  of {size} documents, medians"),
            micros(&sample.queries),
            micros(&sample.after_edit),
            micros(&sample.plain_queries),
        );
    }
    let [few, many] = samples;
    print_ratio("  many / few documents", many.queries.median(), few.queries.median());
    print_ratio("  the same after an edit", many.after_edit.median(), few.after_edit.median());
    print_ratio("  knot / SQLite, many", many.queries.median(), many.plain_queries.median());
    tokio::join!(few.service.stop(), many.service.stop());
    Ok(())
}

impl Sample {
    async fn new(size: usize) -> BenchResult<Self> {
        let store = Box::new(MemoryStore::new());
        let (service, replica) = Service::start(SERVER, model::schema(), store)?;
        many::create(&replica, size).await?;
        let by_name = replica.index(|space: &Doc<Space>| [space.name.clone()]);
        let began = Instant::now();
        let count = by_name.count();
        let label = format!("  the first query of {count}, which builds the index");
        println!("{label:58} {}", format_ms(began.elapsed()));
        let plain = Connection::open_in_memory()?;
        plain.execute_batch(
            "CREATE TABLE spaces (id BLOB PRIMARY KEY, name TEXT, created INTEGER);
             CREATE INDEX by_name ON spaces (name);",
        )?;
        for space in replica.list::<Space>() {
            plain.prepare_cached("INSERT INTO spaces VALUES (?1, ?2, ?3)")?.execute(params![
                space.id().uuid().as_bytes(),
                space.name,
                space.created.0
            ])?;
        }
        let (queries, after_edit, plain_queries) = Default::default();
        Ok(Self { service, replica, by_name, plain, queries, after_edit, plain_queries })
    }

    async fn take_turn(&mut self, turn: usize) -> BenchResult<()> {
        let last = self.by_name.rev().first().ok_or("the index is empty")?;
        let name = format!("a-{turn}");
        let rename = self.replica.edit(last.id(), Author::Server(SERVER), move |space| {
            space.set(Space::name, name);
            Ok(())
        });
        rename.await?;
        let began = Instant::now();
        let page = self.by_name.take(PAGE_LEN);
        self.after_edit.add(began);
        if turn < PAGE_LEN && !page.iter().any(|space| space.id() == last.id()) {
            return Err("the index lacks an edit".into());
        }

        let began = Instant::now();
        (0..QUERIES).for_each(|_| drop(black_box(self.by_name.take(PAGE_LEN))));
        self.queries.push(began.elapsed() / QUERIES);

        let select = format!("SELECT id, name, created FROM spaces ORDER BY name LIMIT {PAGE_LEN}");
        let mut select = self.plain.prepare(&select)?;
        let began = Instant::now();
        for _ in 0..QUERIES {
            let rows = select.query_map([], |row| <(Vec<u8>, String, i64)>::try_from(row))?;
            black_box(rows.collect::<Result<Vec<_>, _>>()?);
        }
        self.plain_queries.push(began.elapsed() / QUERIES);
        Ok(())
    }
}
