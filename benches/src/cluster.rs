//! Three connected replicas on one machine: how long an edit takes until the other two have it.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use knot_core::{
    id::{Author, Id},
    model::{self, Server, Template},
    net::{
        self, Net,
        identity::Identity,
        join::{self, ServerInfo},
    },
    replica::{self, Changed, Replica, Watch},
    schema::{Edit, Entity as _},
    store::sqlite::SqliteStore,
};
use tempfile::TempDir;
use tokio::time::timeout;
use uuid::Uuid;

use crate::{
    BenchResult,
    etcd::{Etcd, Interface},
    figures::{Times, print_ratio},
    usage,
};

const EDITS: usize = 1_000;
const DOCUMENTS: usize = 64;
const WRITERS: usize = 64;
/// Number of edits by each writer in one burst.
const EDITS_EACH: usize = 64;
const BURSTS: usize = 5;
/// How long the servers are idle.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Timeout for every wait. Nothing slower is worth measuring.
const TIMEOUT: Duration = Duration::from_secs(20);

struct Node {
    _directory: TempDir,
    identity: Arc<Identity>,
    replica: Replica,
    net: Net,
    address: SocketAddr,
    services: (net::Service, replica::Service),
}

pub(crate) async fn measure() -> BenchResult<()> {
    let one = create_cluster().await?;
    let two = join(&one, "two").await?;
    let three = join(&one, "three").await?;
    wait_for_links(&[&one, &two, &three]).await?;
    let mut etcd = Etcd::start().await?;

    println!("Three replicas over QUIC on loopback, each with a database on the same disk");
    let mut watches =
        [two.replica.watch(&[Template::KIND]), three.replica.watch(&[Template::KIND])];
    let (mut acknowledged, mut read_everywhere, mut put) =
        (Times::default(), Times::default(), Times::default());
    let before = one.net.links().traffic();
    for n in 0..EDITS {
        let id = Id::from_uuid(Uuid::from_u128(u128::try_from(n % DOCUMENTS)?));
        let text = format!("edit {n}");
        let began = Instant::now();
        describe(&one, id, text.clone()).await?;
        acknowledged.add(began);
        let [at_two, at_three] = &mut watches;
        timeout(TIMEOUT, async {
            tokio::join!(
                wait_for_description(&two.replica, at_two, id, &text),
                wait_for_description(&three.replica, at_three, id, &text)
            )
        })
        .await?;
        read_everywhere.add(began);
        if let Some(etcd) = &mut etcd {
            let began = Instant::now();
            etcd.put(n % DOCUMENTS, &text).await?;
            put.add(began);
        }
    }
    let sent = one.net.links().traffic().sent - before.sent;
    acknowledged.print("  edit, until durable on its server");
    read_everywhere.print("  edit, until watchers on both other servers read it");
    print_ratio(
        "    read everywhere / durable, ratio of medians",
        read_everywhere.median(),
        acknowledged.median(),
    );
    let each = sent / u64::try_from(2 * EDITS)?;
    println!("{:58} {each} bytes", "    sent by its server, for each edit and receiver");
    if etcd.is_some() {
        put.print("  put into three etcd servers, in turns with the edits");
        print_ratio(
            "    edit read everywhere / etcd put, ratio of medians",
            read_everywhere.median(),
            put.median(),
        );
    }
    compare_bursts(&[&one, &two, &three], etcd).await?;
    idle(&[&one, &two, &three]).await?;
    for node in [one, two, three] {
        node.services.0.stop().await;
        node.services.1.stop().await;
    }
    Ok(())
}

/// Compares many writers on one server with as many on etcd's leader, in turns.
async fn compare_bursts(nodes: &[&Node; 3], etcd: Option<Etcd>) -> BenchResult<()> {
    let (mut acknowledged, mut everywhere) = (Duration::ZERO, Duration::ZERO);
    let mut puts = [(Interface::Json, Duration::ZERO), (Interface::Grpc, Duration::ZERO)];
    for _ in 0..BURSTS {
        let (here, there) = burst(nodes).await?;
        acknowledged += here;
        everywhere += there;
        if let Some(etcd) = &etcd {
            for (interface, time) in &mut puts {
                *time += etcd.burst(*interface, WRITERS, EDITS_EACH).await?;
            }
        }
    }
    let count = BURSTS * WRITERS * EDITS_EACH;
    let rate = |time: Duration| count as f64 / time.as_secs_f64();
    println!(
        "{:58} {:.0} per second acknowledged, {:.0} until all three have them",
        format!("  {count} edits, {WRITERS} writers on one of three servers"),
        rate(acknowledged),
        rate(everywhere)
    );
    for (interface, time) in puts.into_iter().filter(|_| etcd.is_some()) {
        let label = format!("  as many on etcd's leader, through {interface:?}");
        println!("{label:58} {:.0} per second", rate(time));
        print_ratio("    edits on all three / puts", time, everywhere);
    }
    Ok(())
}

/// Runs many writers on one server. Returns the times until that server and all three have every edit.
async fn burst(nodes: &[&Node; 3]) -> BenchResult<(Duration, Duration)> {
    let began = Instant::now();
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let replica = nodes[0].replica.clone();
        let author = Author::Server(nodes[0].identity.server);
        writers.spawn(async move {
            let id = Id::<Template>::from_uuid(Uuid::from_u128(u128::try_from(writer)?));
            for n in 0..EDITS_EACH {
                let edit = move |template: &mut Edit<'_, Template>| {
                    template.set(Template::description, format!("burst {n}"));
                    Ok(())
                };
                replica.put(id, author, edit).await?;
            }
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
        });
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    let acknowledged = began.elapsed();
    let root = nodes[0].replica.root();
    timeout(TIMEOUT, async {
        while nodes.iter().any(|node| node.replica.root() != root) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await?;
    Ok((acknowledged, began.elapsed()))
}

/// Measures three servers without work.
async fn idle(nodes: &[&Node; 3]) -> BenchResult<()> {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let traffic = || nodes.iter().map(|node| node.net.links().traffic().sent).sum::<u64>();
    let (used, sent, began) = (usage::cpu_time()?, traffic(), Instant::now());
    tokio::time::sleep(IDLE_TIME).await;
    let seconds = began.elapsed().as_secs_f64();
    let used = (usage::cpu_time()? - used).as_secs_f64() / seconds / 3.0;
    let sent = (traffic() - sent) as f64 / seconds / 3.0;
    println!(
        "{:58} {:.2} % of a core, {sent:.0} bytes per second sent, {} for all three",
        "  idle, each server",
        used * 100.0,
        usage::Memory::of("self")?
    );
    Ok(())
}

async fn describe(node: &Node, id: Id<Template>, text: String) -> BenchResult<()> {
    let author = Author::Server(node.identity.server);
    let edit = node.replica.put(id, author, move |template: &mut Edit<'_, Template>| {
        template.set(Template::description, text);
        Ok(())
    });
    edit.await?;
    Ok(())
}

async fn wait_for_description(replica: &Replica, watch: &mut Watch, id: Id<Template>, text: &str) {
    while replica.get(id).is_none_or(|template| template.description != text) {
        let Changed::Document(_) = watch.next().await else { continue };
    }
}

async fn start(
    directory: TempDir,
    identity: Arc<Identity>,
    address: SocketAddr,
) -> BenchResult<Node> {
    let store = SqliteStore::open(&directory.path().join("knot.db"))?;
    let (service, replica) =
        replica::Service::start(identity.server, model::schema(), Box::new(store))?;
    let socket = net::bind(address)?;
    let address = socket.local_addr()?;
    let net_service = net::Service::start(Arc::clone(&identity), replica.clone(), socket)?;
    let net = net_service.net();
    Ok(Node {
        _directory: directory,
        identity,
        replica,
        net,
        address,
        services: (net_service, service),
    })
}

async fn create_cluster() -> BenchResult<Node> {
    let identity = Arc::new(Identity::generate()?);
    let node = start(tempfile::tempdir()?, identity, any_port()).await?;
    let (key, quic) = (node.identity.key.public(), node.address.to_string());
    let server_id = Id::from_uuid(node.identity.server.0);
    let author = Author::Server(node.identity.server);
    let put = node.replica.put(server_id, author, move |server: &mut Edit<'_, Server>| {
        server.set(Server::name, "one".to_owned());
        server.set(Server::key, Some(key));
        server.set(Server::quic, quic);
        Ok(())
    });
    put.await?;
    Ok(node)
}

/// Joins a server. The host accepts an invitation only after its network has learned of it, so this
/// retries.
async fn join(host: &Node, name: &str) -> BenchResult<Node> {
    let author = Author::Server(host.identity.server);
    let token = join::invite(&host.replica, &host.identity, name.to_owned(), author).await?;
    // Bind once to find a free port, because the request must contain the address.
    let address = net::bind(any_port())?.local_addr()?;
    let info = ServerInfo {
        name: name.to_owned(),
        zone: String::new(),
        quic: address.to_string(),
        http: String::new(),
    };
    let joined = timeout(TIMEOUT, async {
        loop {
            match join::join(host.address, &token, info.clone()).await {
                Err(join::Error::NotAccepted { .. }) => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                other => break other,
            }
        }
    })
    .await??;
    let node = start(tempfile::tempdir()?, Arc::new(joined.identity), address).await?;
    node.net.introduce(&joined.first_peer);
    node.replica.wait_for(&joined.token, TIMEOUT).await?;
    Ok(node)
}

async fn wait_for_links(nodes: &[&Node]) -> BenchResult<()> {
    for node in nodes {
        let mut reach = node.net.links().watch();
        let all = reach
            .wait_for(|reach| reach.values().filter(|peer| peer.linked).count() + 1 == nodes.len());
        drop(timeout(TIMEOUT, all).await??);
    }
    Ok(())
}

fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}
