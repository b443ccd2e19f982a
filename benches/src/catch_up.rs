//! An empty replica receives many documents from a peer, by anti-entropy, until they are durable.
//!
//! Both replicas use SQLite and run in this process, connected by queues of encoded frames with the
//! capacity of a real link. They share the CPUs and the disk.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use knot_core::{
    id::{Author, Id, ServerId},
    model::{self, Template},
    replica::{Link, Outbox, Replica, Service},
    schema::Edit,
    store::sqlite::SqliteStore,
    sync::Message,
    wire,
};
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::{
    BenchResult,
    table::{self, Aim},
};

/// Capacity of the queue of frames for one peer, as on a real link.
const QUEUE_CAPACITY: usize = 1_024;

struct Wire {
    frames: mpsc::Sender<Bytes>,
    bytes: Arc<AtomicU64>,
}

impl Outbox for Wire {
    fn send(&mut self, frame: Bytes) -> bool {
        self.bytes.fetch_add(u64::try_from(frame.len()).unwrap_or_default(), Ordering::Relaxed);
        self.frames.try_send(frame).is_ok()
    }

    fn close(&mut self, reason: &str) {
        eprintln!("link closed: {reason}");
    }
}

pub(crate) async fn measure() -> BenchResult<()> {
    println!(
        "\nAn empty replica receives documents of twelve fields from a peer, both on SQLite on one disk"
    );
    let (few, many) = (catch_up(10_000).await?, catch_up(100_000).await?);
    table::times(
        "An empty server receives 100,000 documents",
        many,
        ("10,000", few),
        Aim::AtMost(10.0),
    );
    Ok(())
}

async fn catch_up(count: u32) -> BenchResult<Duration> {
    let directory = tempfile::tempdir()?;
    let start = |name: &str, id: u128| -> BenchResult<(Service, Replica)> {
        let store = SqliteStore::open(&directory.path().join(name))?;
        Ok(Service::start(ServerId(Uuid::from_u128(id)), model::schema(), Box::new(store))?)
    };
    let (source_service, source) = start("from.db", 1)?;
    let mut edits = tokio::task::JoinSet::new();
    let began = Instant::now();
    for n in 0..count {
        let source = source.clone();
        edits.spawn(async move {
            let id: Id<Template> = Id::from_uuid(Uuid::from_u128(u128::from(n)));
            let author = Author::Server(ServerId(Uuid::from_u128(1)));
            let edit = source.put(id, author, move |template: &mut Edit<'_, Template>| {
                template.set(Template::name, format!("template-{n}"));
                template.set(Template::description, format!("what template {n} is for"));
                for field in 0..10 {
                    let (key, value) = (format!("KEY_{field}"), format!("value {n} of {field}"));
                    template.put(Template::environment, &key, value);
                }
                Ok(())
            });
            edit.await.map(drop)
        });
        if edits.len() >= 256
            && let Some(done) = edits.join_next().await
        {
            done??;
        }
    }
    while let Some(done) = edits.join_next().await {
        done??;
    }
    println!("  {count} documents created in {:.1} s", began.elapsed().as_secs_f64());
    // Start the source again, so that none of its documents are in memory.
    source_service.stop().await;
    drop(source);
    let (source_service, source) = start("from.db", 1)?;
    let (target_service, target) = start("to.db", 2)?;
    let bytes = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let ((to_target, from_source), (to_source, from_target)) =
        (mpsc::channel(QUEUE_CAPACITY), mpsc::channel(QUEUE_CAPACITY));
    let wire = |frames| Box::new(Wire { frames, bytes: Arc::clone(&bytes) });
    let source_link = source.link(target.me(), wire(to_target)).await?;
    let target_link = target.link(source.me(), wire(to_source)).await?;
    let links = [
        tokio::spawn(deliver(source_link, from_target)),
        tokio::spawn(deliver(target_link, from_source)),
    ];
    while target.root() != source.root() {
        if began.elapsed() > Duration::from_secs(300) {
            return Err("the replicas did not converge within 5 minutes".into());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let time = began.elapsed();
    let took = time.as_secs_f64();
    println!(
        "  {count} received in {took:.2} s: {:.0} per second, {} bytes each on the wire",
        f64::from(count) / took,
        bytes.load(Ordering::Relaxed) / u64::from(count)
    );
    links.iter().for_each(tokio::task::JoinHandle::abort);
    source_service.stop().await;
    target_service.stop().await;
    Ok(time)
}

async fn deliver(link: Link, mut frames: mpsc::Receiver<Bytes>) -> BenchResult<()> {
    while let Some(frame) = frames.recv().await {
        let message: Message = wire::decode(frame.get(4..).unwrap_or_default())?;
        link.receive(message).await?;
    }
    Ok(())
}
