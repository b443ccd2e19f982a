//! The third test tier: every server is a process, with SQLite on disk and QUIC over loopback, and
//! is killed with SIGKILL at random moments. In the end, every server must hold every acknowledged
//! edit.
//!
//! This program starts itself again as each server. The test sends requests to a server's stdin.
//! The server exits when its stdin is closed, so no process outlives the test.
//! `KNOT_PROCESSES_SEED` determines the edits and the kills, but not the timing of the machine.
//! `KNOT_PROCESSES_SECONDS` sets the duration.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::Write as _,
    net::{SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    process::{Stdio, exit},
    sync::Arc,
    time::Duration,
};

use knot_core::{
    entity,
    id::{Author, Id, ServerId},
    model::{self, Server as ServerDocument},
    net::{self, Authority, KeyPair, identity::Identity},
    replica::{self, Replica},
    schema::{Edit, Schema},
    secrets::SealingKeyPair,
    store::sqlite::SqliteStore,
};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines, Stdin},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use uuid::Uuid;

entity! {
    /// A document in which each edit can be identified.
    pub struct Thing("thing", 1) {
        /// Overwritten by every edit.
        name: Field<String>,
        /// One entry for each edit.
        notes: Map<String, String>,
    }
}

/// Environment variable with the data directory. It turns this program into a server.
const DATA_DIR_VARIABLE: &str = "KNOT_PROCESSES_FOLDER";
const SERVERS: usize = 4;
const DOCUMENTS: u64 = 300;
/// Time limit for a server to start or to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

fn schema() -> Schema {
    model::schema().with::<Thing>()
}

fn id(n: u64) -> Id<Thing> {
    Id::from_uuid(Uuid::from_u128(n.into()))
}

// The server process.

/// Runs a server if the environment variable is set. Otherwise, this test does nothing.
#[test]
fn server_process() {
    let Some(data_dir) = env::var_os(DATA_DIR_VARIABLE) else { return };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build();
    runtime.unwrap().block_on(serve(&PathBuf::from(data_dir)));
    exit(0);
}

async fn serve(data_dir: &Path) {
    let identity = Arc::new(Identity::load(data_dir).unwrap());
    let me = identity.server;
    let store = Box::new(SqliteStore::open(&data_dir.join("knot.db")).unwrap());
    let (_service, replica) = replica::Service::start(me, schema(), store).unwrap();
    let address = replica.get::<ServerDocument>(Id::from_uuid(me.0)).unwrap().quic.parse().unwrap();
    let socket = bind(address).await;
    let _net = net::Service::start(identity, replica.clone(), socket).unwrap();
    report("ready");
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut puts = JoinSet::new();
    while let Some(command) = next_command(&mut lines).await {
        match command.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["put", doc, number] => {
                puts.spawn(put(replica.clone(), doc.parse().unwrap(), (*number).to_owned()));
            }
            // Wait for earlier edits first, so that their acknowledgements are printed before the
            // digest.
            ["digest"] => {
                while puts.join_next().await.is_some() {}
                report(&format!("digest {}", digest(&replica)));
            }
            ["notes"] => {
                for thing in replica.list::<Thing>() {
                    thing.notes.keys().for_each(|number| report(&format!("note {number}")));
                }
                report("end");
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Binds the server's own address. Retries, because another process may occupy the port for a
/// moment.
async fn bind(address: SocketAddr) -> UdpSocket {
    let began = Instant::now();
    loop {
        match net::bind(address) {
            Ok(socket) => return socket,
            Err(error) => assert!(began.elapsed() < RESPONSE_TIMEOUT / 2, "{error}"),
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn next_command(lines: &mut Lines<BufReader<Stdin>>) -> Option<Vec<String>> {
    let line = lines.next_line().await.ok()??;
    Some(line.split(' ').map(str::to_owned).collect())
}

async fn put(replica: Replica, doc: u64, number: String) {
    let (author, note) = (Author::Server(replica.me()), number.clone());
    let edit = move |thing: &mut Edit<'_, Thing>| {
        thing.set(Thing::name, format!("named by {note}"));
        thing.put(Thing::notes, &note, String::new());
        Ok(())
    };
    replica.put(id(doc), author, edit).await.unwrap();
    report(&format!("done {number}"));
}

/// Returns a hash over all documents, with their heads and conflicts.
fn digest(replica: &Replica) -> String {
    let mut digest = Sha256::new();
    for thing in replica.list::<Thing>() {
        digest.update(format!("{:?} {:?} {:?}", thing.id(), thing.heads(), *thing));
        thing.conflicts().for_each(|conflict| digest.update(format!("{conflict:?}")));
    }
    hex::encode(digest.finalize())
}

/// Prints a line that ends with a full stop, so that the test can ignore lines that a kill has cut
/// off.
fn report(message: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "knot {message}.").and_then(|()| out.flush()).ok();
}

// The test.

/// A server process and its output.
struct Process {
    child: Child,
    input: ChildStdin,
    output_lines: mpsc::Receiver<Vec<String>>,
}

struct TestCluster {
    data_dirs: Vec<tempfile::TempDir>,
    processes: BTreeMap<usize, Process>,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    rng: StdRng,
    edits: u64,
    kills: usize,
}

impl TestCluster {
    /// Creates data directories for servers that know each other. Does not start the servers.
    async fn new(seed: u64) -> Self {
        let data_dirs: Vec<_> = (0..SERVERS).map(|_| tempfile::tempdir().unwrap()).collect();
        let (secret, cluster) = (rand::random(), Uuid::now_v7());
        let identities: Vec<_> = (0..SERVERS)
            .map(|_| Identity {
                cluster,
                server: ServerId(Uuid::now_v7()),
                key: KeyPair::generate().unwrap().into(),
                next: None,
                sealing: SealingKeyPair::generate().into(),
                authority: Authority::of_key(KeyPair::from_seed(&secret).unwrap()).unwrap(),
                restore: Default::default(),
            })
            .collect();
        let sockets: Vec<_> =
            identities.iter().map(|_| net::bind(([127, 0, 0, 1], 0).into()).unwrap()).collect();
        let addresses: Vec<_> = sockets.iter().map(|socket| socket.local_addr().unwrap()).collect();
        for (data_dir, identity) in data_dirs.iter().zip(&identities) {
            identity.save(data_dir.path()).unwrap();
            introduce(data_dir.path(), identity, &identities, &addresses).await;
        }
        Self {
            data_dirs,
            processes: BTreeMap::new(),
            acknowledged: Arc::default(),
            rng: StdRng::seed_from_u64(seed),
            edits: 0,
            kills: 0,
        }
    }

    async fn start(&mut self, at: usize) {
        let mut process = self.spawn(at);
        assert_eq!(process.response().await, ["ready"], "server {at}");
        self.processes.insert(at, process);
    }

    /// Starts a server, and kills it before or shortly after it is ready.
    async fn start_and_kill(&mut self, at: usize) {
        let process = self.spawn(at);
        self.processes.insert(at, process);
        sleep(Duration::from_micros(self.rng.random_range(0..150_000))).await;
        self.kill(at).await;
    }

    fn spawn(&self, at: usize) -> Process {
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "processes::server_process", "--nocapture"])
            .env(DATA_DIR_VARIABLE, self.data_dirs[at].path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let (input, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        let (sender, output_lines) = mpsc::channel(1_024);
        tokio::spawn(read_output(output, Arc::clone(&self.acknowledged), sender));
        Process { child, input, output_lines }
    }

    /// Sends a burst of edits, without waiting for the results.
    async fn send_edits(&mut self, at: usize) {
        let mut burst = String::new();
        for _ in 0..self.rng.random_range(1..30) {
            self.edits += 1;
            let doc = self.rng.random_range(0..DOCUMENTS);
            burst.push_str(&format!("put {doc} {}\n", self.edits));
        }
        let process = self.processes.get_mut(&at).unwrap();
        process.input.write_all(burst.as_bytes()).await.unwrap();
    }

    async fn kill(&mut self, at: usize) {
        let Some(mut process) = self.processes.remove(&at) else { return };
        process.child.kill().await.unwrap();
        // Read the remaining output: it may contain acknowledgements.
        while process.output_lines.recv().await.is_some() {}
        self.kills += 1;
    }

    /// Edits documents, and kills and starts servers, until the time is over.
    async fn run_chaos(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            let running: Vec<_> = self.processes.keys().copied().collect();
            if let Some(at) = running.choose(&mut self.rng).copied() {
                self.send_edits(at).await;
                // A commit takes about a millisecond, so the kill comes before, during or after it.
                let pause = Duration::from_micros(self.rng.random_range(0..40_000));
                sleep(pause).await;
                if self.rng.random_range(0..10) < 3 {
                    self.kill(at).await;
                }
            }
            let stopped: Vec<_> =
                (0..SERVERS).filter(|at| !self.processes.contains_key(at)).collect();
            for at in stopped {
                if self.rng.random_range(0..10) == 0 {
                    self.start_and_kill(at).await;
                } else if self.rng.random_range(0..10) < 3 || self.processes.is_empty() {
                    self.start(at).await;
                }
            }
        }
    }

    /// Starts the servers that are not running, and waits until all are equal. Returns how long
    /// this took.
    async fn settle(&mut self) -> Duration {
        let began = Instant::now();
        for at in 0..SERVERS {
            if !self.processes.contains_key(&at) {
                self.start(at).await;
            }
        }
        loop {
            let mut digests = BTreeSet::new();
            for process in self.processes.values_mut() {
                digests.insert(process.request("digest").await);
            }
            if digests.len() == 1 {
                return began.elapsed();
            }
            assert!(began.elapsed() < 3 * RESPONSE_TIMEOUT, "the servers did not converge");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

impl Process {
    async fn request(&mut self, command: &str) -> Vec<String> {
        self.input.write_all(format!("{command}\n").as_bytes()).await.unwrap();
        self.response().await
    }

    async fn response(&mut self) -> Vec<String> {
        let response = timeout(RESPONSE_TIMEOUT, self.output_lines.recv()).await;
        response.expect("no response from a server").expect("a server exited unexpectedly")
    }
}

/// Writes the `Server` documents of all members to the database in a data directory.
async fn introduce(data_dir: &Path, me: &Identity, all: &[Identity], addresses: &[SocketAddr]) {
    let store = Box::new(SqliteStore::open(&data_dir.join("knot.db")).unwrap());
    let (service, replica) = replica::Service::start(me.server, schema(), store).unwrap();
    for (identity, address) in all.iter().zip(addresses) {
        let (key, quic) = (identity.key.public(), address.to_string());
        let edit = move |server: &mut Edit<'_, ServerDocument>| {
            server.set(ServerDocument::key, Some(key));
            server.set(ServerDocument::quic, quic);
            Ok(())
        };
        let id = Id::<ServerDocument>::from_uuid(identity.server.0);
        replica.put(id, Author::Server(me.server), edit).await.unwrap();
    }
    service.stop().await;
}

/// Reads the output of a server: collects acknowledgements, and sends all other lines to the test.
async fn read_output(
    output: ChildStdout,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    sender: mpsc::Sender<Vec<String>>,
) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        // The test harness prints to stdout too, sometimes on the same line.
        let Some(message) = line.split("knot ").nth(1).and_then(|rest| rest.strip_suffix('.'))
        else {
            continue;
        };
        let words: Vec<_> = message.split(' ').map(str::to_owned).collect();
        match words.as_slice() {
            [done, number] if done == "done" => {
                acknowledged.lock().insert(number.parse().unwrap());
            }
            _ => sender.send(words).await.unwrap_or_default(),
        }
    }
}

fn from_environment(name: &str) -> Option<u64> {
    env::var(name).ok().and_then(|text| text.parse().ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_servers_lose_no_acknowledged_edit() {
    let seed = from_environment("KNOT_PROCESSES_SEED").unwrap_or_else(rand::random);
    let seconds = from_environment("KNOT_PROCESSES_SECONDS").unwrap_or(20);
    println!("KNOT_PROCESSES_SEED={seed}");
    let mut cluster = TestCluster::new(seed).await;
    cluster.run_chaos(Duration::from_secs(seconds)).await;
    let took = cluster.settle().await;
    let acknowledged = cluster.acknowledged.lock().clone();
    println!(
        "{} kills; {} of {} edits acknowledged; converged {took:?} after the last start",
        cluster.kills,
        acknowledged.len(),
        cluster.edits,
    );
    for (at, process) in &mut cluster.processes {
        let mut notes = BTreeSet::new();
        let mut response = process.request("notes").await;
        while let [word, number] = response.as_slice() {
            assert_eq!(word, "note");
            notes.insert(number.parse::<u64>().unwrap());
            response = process.response().await;
        }
        let lost: Vec<_> = acknowledged.difference(&notes).collect();
        assert!(lost.is_empty(), "server {at} lost acknowledged edits: {lost:?}");
    }
    for at in 0..SERVERS {
        cluster.kill(at).await;
    }
    assert!(cluster.kills > SERVERS && !acknowledged.is_empty());
}
