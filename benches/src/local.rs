//! One replica on disk, compared with a plain SQLite database on the same disk.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use knot_core::{
    clock::Timestamp,
    doc::Document,
    id::{Author, Id, ServerId},
    model::{self, DesiredState, Ownership, Placement, Space, Template},
    replica::{Replica, Service},
    schema::Edit,
    store::sqlite::SqliteStore,
};
use rusqlite::{Connection, params};
use uuid::Uuid;

use crate::{
    BenchResult,
    figures::{Times, format_ms, print_ratio},
    usage,
};

/// Number of turns. The compared systems alternate, so that temporary slowness of the disk affects
/// both.
const TURNS: usize = 40;
/// Number of sequential actions per turn.
const ACTIONS_PER_TURN: usize = 25;
const ROUNDS: usize = 50;
const DOCUMENTS: u128 = 64;
const WRITERS: u128 = 64;

pub(crate) const SERVER: ServerId = ServerId(Uuid::from_u128(1));
pub(crate) const AUTHOR: Author = Author::Server(SERVER);

pub(crate) async fn measure() -> BenchResult<()> {
    let directory = tempfile::tempdir()?;
    let mut plain = PlainDatabase::open(&directory.path().join("bare.db"))?;
    let store = SqliteStore::open(&directory.path().join("knot.db"))?;
    let (service, replica) = Service::start(SERVER, model::schema(), Box::new(store))?;

    println!("One replica on SQLite with synchronous=FULL, in turns with plain SQLite");
    println!("  a change has {} bytes, and so has a row of the plain table", plain.change.len());
    let (mut inserts, mut edits) = (Times::default(), Times::default());
    let (mut more_inserts, mut creates) = (Times::default(), Times::default());
    let mut cpu_time = Duration::ZERO;
    for turn in 0..TURNS {
        let numbers = turn * ACTIONS_PER_TURN..(turn + 1) * ACTIONS_PER_TURN;
        for _ in numbers.clone() {
            plain.insert(&mut inserts)?;
        }
        for n in numbers.clone() {
            let began = Instant::now();
            describe(&replica, u128::try_from(n)? % DOCUMENTS, format!("edit {n}")).await?;
            edits.add(began);
        }
        for _ in numbers.clone() {
            plain.insert(&mut more_inserts)?;
        }
        let used = usage::cpu_time()?;
        for n in numbers {
            let began = Instant::now();
            create_space(&replica, n).await?;
            creates.add(began);
        }
        cpu_time += usage::cpu_time()? - used;
    }
    inserts.print("plain insert");
    edits.print("sequential durable edit of one field");
    print_ratio("  edit / plain insert, ratio of medians", edits.median(), inserts.median());
    creates.print("sequential creation of a space");
    print_ratio(
        "  creation / plain insert, ratio of medians",
        creates.median(),
        more_inserts.median(),
    );
    println!(
        "{:58} {}",
        "  CPU time of a creation, all threads",
        format_ms(cpu_time / u32::try_from(TURNS * ACTIONS_PER_TURN)?)
    );
    measure_concurrent(&replica).await?;
    service.stop().await;
    Ok(())
}

/// Compares concurrent writers with the same number of sequential edits, in turns.
async fn measure_concurrent(replica: &Replica) -> BenchResult<()> {
    let (mut times, mut sequential, mut concurrent) =
        (Times::default(), Times::default(), Times::default());
    for round in 0..ROUNDS {
        let began = Instant::now();
        for writer in 0..WRITERS {
            describe(replica, writer, format!("round {round}, alone")).await?;
        }
        sequential.add(began);
        let began = Instant::now();
        let mut writers = tokio::task::JoinSet::new();
        for writer in 0..WRITERS {
            let replica = replica.clone();
            writers.spawn(async move {
                let began = Instant::now();
                describe(&replica, writer, format!("round {round}, together")).await?;
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(began)
            });
        }
        while let Some(done) = writers.join_next().await {
            times.add(done??);
        }
        concurrent.add(began);
    }
    times.print(&format!("durable edit, {WRITERS} concurrent writers"));
    let each = concurrent.median() / u32::try_from(WRITERS)?;
    println!(
        "{:58} {} per edit, {:.0} edits per second",
        "  throughput",
        format_ms(each),
        1.0 / each.as_secs_f64()
    );
    print_ratio(
        "  sequential / concurrent, time per edit",
        sequential.median(),
        concurrent.median(),
    );
    Ok(())
}

async fn describe(replica: &Replica, document: u128, description: String) -> BenchResult<()> {
    let id = Id::<Template>::from_uuid(Uuid::from_u128(document));
    let edit = replica.put(id, AUTHOR, move |template: &mut Edit<'_, Template>| {
        template.set(Template::description, description);
        Ok(())
    });
    edit.await?;
    Ok(())
}

pub(crate) async fn create_space(replica: &Replica, n: usize) -> BenchResult<()> {
    let created = replica.create::<Space, _>(AUTHOR, move |space| {
        space.set(Space::name, format!("space-{n}"));
        let user = Id::from_uuid(Uuid::from_u128(2));
        space.set(Space::ownership, Ownership { term: 1, user });
        space.set(Space::template, Id::from_uuid(Uuid::from_u128(3)));
        space.set(Space::placement, Placement { term: 1, server: SERVER });
        space.set(Space::desired, DesiredState::Running);
        space.set(Space::created, Timestamp::now());
        Ok(())
    });
    created.await?;
    Ok(())
}

/// A plain SQLite table, whose rows have the size of the change that an edit creates.
struct PlainDatabase {
    connection: Connection,
    change: Vec<u8>,
    next: i64,
}

impl PlainDatabase {
    fn open(path: &Path) -> BenchResult<Self> {
        let connection = Connection::open(path)?;
        connection.execute_batch(
            "PRAGMA locking_mode = EXCLUSIVE;
             PRAGMA journal_mode = WAL;
             PRAGMA synchronous = FULL;
             CREATE TABLE rows (number INTEGER PRIMARY KEY, bytes BLOB NOT NULL);",
        )?;
        let description = knot_core::schema::Scalar::Text("round 5, edit 50".to_owned());
        let puts = [("description".to_owned(), description)].into();
        let change = Document::default().edit(puts, AUTHOR, Timestamp::now(), || [7; 16])?;
        let change = change.map(|held| held.bytes.to_vec()).unwrap_or_default();
        Ok(Self { connection, change, next: 0 })
    }

    fn insert(&mut self, times: &mut Times) -> BenchResult<()> {
        let began = Instant::now();
        self.next += 1;
        self.connection
            .prepare_cached("INSERT INTO rows VALUES (?1, ?2)")?
            .execute(params![self.next, self.change])?;
        times.add(began);
        Ok(())
    }
}
