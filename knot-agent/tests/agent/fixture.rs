//! Test servers on the loopback interface, and agents that dial them.

use std::{
    future::Future,
    path::Path,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use knot_protocol::{
    agent::{
        ALPN, Command as AgentCommand, CommandSpec, ENROL_ALPN, Enrol, Enrolled, Exit, FromAgent,
        Hello, LAUNCH_VARIABLE, Launch, MonitorConfig, Open, Report, ServerAddress, ToAgent,
        Welcome,
    },
    generation::Generation,
    net::{
        KeyFingerprint, KeyPair,
        tls::{self, KeyStatus},
    },
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use parking_lot::Mutex;
use quinn::{Connection, Endpoint, RecvStream, SendStream, VarInt};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use uuid::Uuid;

/// Limit for every wait in these tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// Waits until a condition outside this process holds.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    within(what, async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Returns whether a process exists and is not a zombie.
pub(crate) fn runs(process: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let state = stat.rsplit(')').next().unwrap_or_default().trim_start().chars().next();
    state.is_some_and(|state| state != 'Z')
}

/// The enrolment secret of every agent in these tests.
pub(crate) fn agent_key() -> KeyPair {
    KeyPair::from_seed(&[42; 32]).unwrap()
}

/// A server that accepts every agent of these tests.
pub(crate) struct Server {
    pub(crate) address: ServerAddress,
    /// Number of connection attempts, and of control streams that were opened.
    pub(crate) connection_attempts: Arc<AtomicUsize>,
    pub(crate) streams: Arc<AtomicUsize>,
    /// Number of enrolment requests.
    pub(crate) enrol_requests: Arc<AtomicUsize>,
    /// The response to enrolment requests.
    pub(crate) enrol_response: Arc<Mutex<Enrolled>>,
    endpoint: Endpoint,
    welcome_updates: watch::Sender<Welcome>,
    links: mpsc::Receiver<Link>,
}

/// A welcomed agent.
pub(crate) struct Link {
    pub(crate) hello: Hello,
    pub(crate) connection: Connection,
    /// The agent's latest report.
    pub(crate) reports: watch::Receiver<Report>,
}

impl Link {
    /// Waits for a report that satisfies the condition.
    pub(crate) async fn report(&self, what: &str, expected: impl Fn(&Report) -> bool) -> Report {
        let mut reports = self.reports.clone();
        within(what, reports.wait_for(expected)).await.unwrap().clone()
    }
}

impl Server {
    pub(crate) fn start(n: u8, zone: &str) -> Self {
        let key = KeyPair::from_seed(&[n; 32]).unwrap();
        let verifier = Arc::new(|key: &KeyFingerprint| {
            let is_known = *key == agent_key().public() || ENROLLED_KEYS.lock().contains(key);
            if is_known { KeyStatus::Accepted } else { KeyStatus::Unknown }
        });
        let chain = vec![key.self_signed("server").unwrap()];
        let config = tls::server_config(&key, chain, verifier, &[ALPN, ENROL_ALPN]).unwrap();
        let endpoint = Endpoint::server(config, ([127, 0, 0, 1], 0).into()).unwrap();
        let address = ServerAddress {
            id: Uuid::from_u128(u128::from(n)),
            zone: zone.to_owned(),
            address: endpoint.local_addr().unwrap(),
            keys: vec![key.public()],
            host_name: None,
            candidates: Vec::new(),
        };
        let first = Welcome { servers: vec![address.clone()], ..Welcome::default() };
        let (welcome_updates, welcomes) = watch::channel(first);
        let (sender, links) = mpsc::channel(16);
        let (connection_attempts, streams) = <(Arc<AtomicUsize>, Arc<AtomicUsize>)>::default();
        let enrol_response = Arc::new(Mutex::new(Enrolled::Accepted));
        let enrol_requests = Arc::new(AtomicUsize::new(0));
        let (response, requests) = (Arc::clone(&enrol_response), Arc::clone(&enrol_requests));
        let (accepting, counts) =
            (endpoint.clone(), (connection_attempts.clone(), streams.clone()));
        tokio::spawn(async move {
            while let Some(incoming) = accepting.accept().await {
                let (connection_attempts, response) = (counts.0.clone(), Arc::clone(&response));
                let requests = Arc::clone(&requests);
                let (welcomes, sender) = (welcomes.clone(), sender.clone());
                let streams = counts.1.clone();
                tokio::spawn(async move {
                    let Ok(connection) = incoming.await else {
                        connection_attempts.fetch_add(1, Ordering::SeqCst);
                        return;
                    };
                    let data = connection.handshake_data().unwrap();
                    let data = data.downcast::<quinn::crypto::rustls::HandshakeData>().unwrap();
                    if data.protocol.unwrap() == ENROL_ALPN {
                        requests.fetch_add(1, Ordering::SeqCst);
                        return enrol(connection, response).await;
                    }
                    connection_attempts.fetch_add(1, Ordering::SeqCst);
                    let Ok((send, mut receive)) = connection.accept_bi().await else { return };
                    streams.fetch_add(1, Ordering::SeqCst);
                    let hello = read_frame(&mut receive, MAX_AGENT_FRAME).await.unwrap().unwrap();
                    let (reports, reported) = watch::channel(Report::default());
                    let link = Link { hello, connection, reports: reported };
                    let read = async {
                        while let Ok(Some(report)) = read_frame(&mut receive, MAX_AGENT_FRAME).await
                        {
                            reports.send_replace(report);
                        }
                    };
                    tokio::join!(welcome(link, send, welcomes, sender), read);
                });
            }
        });
        Self {
            address,
            connection_attempts,
            streams,
            enrol_requests,
            enrol_response,
            endpoint,
            welcome_updates,
            links,
        }
    }

    /// Sets the list of servers that agents receive, now and later.
    pub(crate) fn list(&self, servers: &[&ServerAddress]) {
        let servers = servers.iter().map(|server| (*server).clone()).collect();
        self.welcome_updates.send_modify(|welcome| welcome.servers = servers);
    }

    /// Tells agents that this server is draining.
    pub(crate) fn drain(&self) {
        self.welcome_updates.send_modify(|welcome| welcome.draining = true);
    }

    /// Sets the monitoring configuration of agents.
    pub(crate) fn monitor(&self, config: MonitorConfig) {
        self.welcome_updates.send_modify(|welcome| welcome.monitor = config);
    }

    pub(crate) async fn link(&mut self) -> Link {
        within("a link", self.links.recv()).await.unwrap()
    }

    /// Closes all links, and accepts no new ones.
    pub(crate) fn close(&self) {
        self.endpoint.close(VarInt::from_u32(0), b"");
    }
}

/// The keys that agents have registered with any server of these tests.
static ENROLLED_KEYS: Mutex<Vec<KeyFingerprint>> = Mutex::new(Vec::new());

async fn enrol(connection: Connection, response: Arc<Mutex<Enrolled>>) {
    let Ok((mut send, mut receive)) = connection.accept_bi().await else { return };
    let request: Enrol = read_frame(&mut receive, MAX_AGENT_FRAME).await.unwrap().unwrap();
    let response = *response.lock();
    if response == Enrolled::Accepted {
        ENROLLED_KEYS.lock().push(request.key);
    }
    write_frame(&mut send, &response, MAX_AGENT_FRAME).await.unwrap();
    connection.closed().await;
}

async fn welcome(
    link: Link,
    mut send: SendStream,
    mut welcomes: watch::Receiver<Welcome>,
    links: mpsc::Sender<Link>,
) {
    let connection = link.connection.clone();
    let mut link = Some(link);
    loop {
        let welcome = welcomes.borrow_and_update().clone();
        if write_frame(&mut send, &welcome, MAX_AGENT_FRAME).await.is_err() {
            return;
        }
        if let Some(link) = link.take() {
            let _ = links.send(link).await;
        }
        tokio::select! {
            changed = welcomes.changed() => if changed.is_err() { return },
            _ = connection.closed() => return,
        }
    }
}

/// An agent process with its directories for the home and the state. It is killed when dropped.
pub(crate) struct Agent(
    pub(crate) Child,
    #[expect(dead_code, reason = "removed on drop")] [TempDir; 2],
);

impl Agent {
    pub(crate) fn start(servers: &[&Server]) -> Self {
        Self::with(servers.iter().map(|server| server.address.clone()).collect(), &[])
    }

    pub(crate) fn with(servers: Vec<ServerAddress>, environment: &[(&str, &str)]) -> Self {
        Self::with_settings(Launch { servers, ..Launch::default() }, environment)
    }

    /// Starts an agent with these settings.
    pub(crate) fn with_settings(launch: Launch, environment: &[(&str, &str)]) -> Self {
        Self::with_log(launch, environment, Stdio::inherit())
    }

    /// Starts an agent that logs to `log`.
    pub(crate) fn with_log(
        launch: Launch,
        environment: &[(&str, &str)],
        log: impl Into<Stdio>,
    ) -> Self {
        let launch = Launch {
            space: Uuid::from_u128(99),
            name: "calm-otter".to_owned(),
            generation: Generation { term: 3, n: 8 },
            key: agent_key().to_base64(),
            ..launch
        };
        // Login shells must not run the developer's profile: one that is killed in `pyenv init` leaves a
        // lock, for which every later shell waits a minute.
        let [home, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let child = Command::new(env!("CARGO_BIN_EXE_knot-agent"))
            .env("HOME", home.path())
            .env("XDG_STATE_HOME", state.path())
            .env(LAUNCH_VARIABLE, serde_json::to_string(&launch).unwrap())
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn();
        Self(child.unwrap(), [home, state])
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        let id = i32::try_from(self.0.id().unwrap()).unwrap();
        rustix::process::kill_process(rustix::process::Pid::from_raw(id).unwrap(), signal).unwrap();
    }

    /// Returns the resident memory in KiB.
    pub(crate) fn resident(&self) -> u64 {
        let id = self.0.id().unwrap();
        let status =
            std::fs::read_to_string(Path::new("/proc").join(id.to_string()).join("status"));
        let status = status.unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }
}

/// Starts a server and an agent, and returns them with the link between them.
pub(crate) async fn connected_agent() -> (Server, Agent, Link) {
    let mut server = Server::start(1, "a");
    let agent = Agent::start(&[&server]);
    let link = server.link().await;
    (server, agent, link)
}

pub(crate) fn command(words: &[&str]) -> CommandSpec {
    let words = words.iter().map(|word| (*word).to_owned()).collect();
    CommandSpec { command: AgentCommand::Program(words), ..CommandSpec::default() }
}

pub(crate) fn shell(script: &str) -> CommandSpec {
    command(&["sh", "-c", script])
}

/// The server's end of a session.
pub(crate) struct Session {
    pub(crate) send: SendStream,
    pub(crate) receive: RecvStream,
}

/// Everything that a session has sent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) output: Vec<u8>,
    pub(crate) stderr: Vec<u8>,
    pub(crate) exit: Option<Exit>,
    pub(crate) failed: Option<String>,
}

impl Session {
    pub(crate) async fn open(connection: &Connection, run: &CommandSpec) -> Self {
        let (send, receive) = open(connection, &Open::Exec(run.clone())).await;
        Self { send, receive }
    }

    pub(crate) async fn send_frame(&mut self, frame: ToAgent) {
        within("a frame to be sent", write_frame(&mut self.send, &frame, MAX_AGENT_FRAME))
            .await
            .unwrap();
    }

    pub(crate) async fn input(&mut self, bytes: impl Into<Bytes>) {
        self.send_frame(ToAgent::Stdin(bytes.into())).await;
    }

    /// Returns the next frame; `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<FromAgent> {
        within("a frame", read_frame(&mut self.receive, MAX_AGENT_FRAME)).await.unwrap()
    }

    /// Returns the output up to and including `end`.
    pub(crate) async fn output_up_to(&mut self, end: &str) -> String {
        let mut output = Vec::new();
        while !output.ends_with(end.as_bytes()) {
            match self.next().await {
                Some(FromAgent::Stdout(bytes)) => output.extend_from_slice(&bytes),
                other => panic!("{other:?} after {:?}", String::from_utf8_lossy(&output)),
            }
        }
        String::from_utf8(output).unwrap()
    }

    /// Returns everything up to the end of the stream.
    pub(crate) async fn read_to_end(&mut self) -> Outcome {
        let mut outcome = Outcome::default();
        while let Some(frame) = self.next().await {
            assert!(
                outcome.exit.is_none() && outcome.failed.is_none(),
                "{frame:?} after the last frame"
            );
            match frame {
                FromAgent::Stdout(bytes) => outcome.output.extend_from_slice(&bytes),
                FromAgent::Stderr(bytes) => outcome.stderr.extend_from_slice(&bytes),
                FromAgent::Exit(exit) => outcome.exit = Some(exit),
                FromAgent::Failed(reason) => outcome.failed = Some(reason),
            }
        }
        outcome
    }
}

/// Opens a stream with this request.
pub(crate) async fn open(connection: &Connection, open: &Open) -> (SendStream, RecvStream) {
    let (mut send, receive) = within("a stream", connection.open_bi()).await.unwrap();
    write_frame(&mut send, open, MAX_AGENT_FRAME).await.unwrap();
    (send, receive)
}

/// Runs a command without input until it exits.
pub(crate) async fn run(link: &Link, run: &CommandSpec) -> Outcome {
    let mut session = Session::open(&link.connection, run).await;
    session.send_frame(ToAgent::StdinEof).await;
    session.read_to_end().await
}
