//! A terminal viewer that works like the web page: it reconnects through any server, and resumes
//! where it stopped.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{SinkExt as _, StreamExt as _};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, client_async,
    tungstenite::{Message, client::IntoClientRequest as _},
};
use uuid::Uuid;

pub(crate) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// How long to wait for a connection, and for output that is expected.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for all output once all servers are up.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of typed bytes that are not acknowledged.
const MAX_UNACKED: usize = 128 << 10;
/// The first output of the command.
const READY: &[u8] = b"ready\n";
/// The last input.
const END: &[u8] = b"end\n";

#[derive(Clone)]
pub(crate) struct Servers {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) token: String,
    pub(crate) space: String,
}

impl Servers {
    pub(crate) fn path(&self) -> String {
        format!("/spaces/{}/terminals", self.space)
    }

    pub(crate) async fn connect(&self, n: usize, terminal: Uuid) -> Option<Socket> {
        let address = self.addresses[n];
        let url = format!("ws://{address}/api/v1{}/{terminal}", self.path());
        let mut request = url.into_client_request().unwrap();
        let bearer = format!("Bearer {}", self.token).parse().unwrap();
        request.headers_mut().insert("authorization", bearer);
        let opened = async {
            let stream = TcpStream::connect(address).await.ok()?;
            Some(client_async(request, MaybeTlsStream::Plain(stream)).await.ok()?.0)
        };
        timeout(RESPONSE_TIMEOUT, opened).await.ok().flatten()
    }
}

pub(crate) struct Viewer {
    servers: Servers,
    terminal: Uuid,
    create: Option<Value>,
    id: Uuid,
    random: StdRng,
    socket: Option<Socket>,
    /// Number of output bytes received on this connection.
    received: u64,
    /// Number of bytes of the current snapshot that are still to come.
    snapshot_remaining: u64,
    /// Number of input bytes that the terminal has acknowledged.
    acked: usize,
    /// All input. The bytes before `sent` have been sent.
    pub(crate) typed: Vec<u8>,
    sent: usize,
    /// Offset of the first byte in `output`.
    pub(crate) first: u64,
    /// Whether the viewer has a complete screen, from which it can resume.
    has_screen: bool,
    pub(crate) output: Vec<u8>,
    pub(crate) connections: usize,
}

impl Viewer {
    pub(crate) fn new(servers: Servers, terminal: Uuid, create: Option<Value>, seed: u64) -> Self {
        Self {
            servers,
            terminal,
            create,
            id: Uuid::new_v4(),
            random: StdRng::seed_from_u64(seed),
            socket: None,
            received: 0,
            snapshot_remaining: 0,
            acked: 0,
            typed: Vec::new(),
            sent: 0,
            first: 0,
            has_screen: false,
            output: Vec::new(),
            connections: 0,
        }
    }

    /// Waits until the command has started and turned off the terminal's echo, which would return
    /// earlier input.
    pub(crate) async fn ready(mut self) -> Self {
        let started = async {
            while self.output != READY {
                self.step(true).await;
            }
        };
        timeout(OUTPUT_TIMEOUT, started).await.expect("the command must start in time");
        self
    }

    /// Receives output until the last input has come back.
    pub(crate) async fn watch(mut self, time_limit: Duration) -> Self {
        let all = async {
            while !self.output.ends_with(END) {
                self.step(false).await;
            }
        };
        timeout(time_limit, all)
            .await
            .expect("the watching viewer must receive all output in time");
        self.socket = None;
        self
    }

    /// Connects if necessary, sends pending input, and receives at most one message.
    /// `expects_output` says whether there must be output.
    async fn step(&mut self, expects_output: bool) {
        if self.socket.is_none() {
            self.connect().await;
        }
        // Connections also break while all servers are up.
        let breaks = self.has_screen && self.random.random_ratio(1, 150);
        if breaks || self.exchange(expects_output).await.is_none() {
            self.socket = None;
            tokio::time::sleep(Duration::from_millis(self.random.random_range(5..200))).await;
        }
    }

    async fn connect(&mut self) {
        let n = self.random.random_range(0..self.servers.addresses.len());
        self.socket = self.servers.connect(n, self.terminal).await;
        let Some(socket) = &mut self.socket else { return };
        let resume_at = self.has_screen.then_some(self.first + self.output.len() as u64);
        let request = json!({
            "create": self.create, "viewer": self.id, "size": {"columns": 80, "rows": 24},
            "resume_at": resume_at, "acked": self.acked,
        });
        socket.send(Message::text(request.to_string())).await.ok();
        (self.received, self.sent, self.snapshot_remaining) = (0, usize::MAX, 0);
    }

    async fn exchange(&mut self, expects_output: bool) -> Option<()> {
        let socket = self.socket.as_mut()?;
        let end = self.typed.len().min(self.acked + MAX_UNACKED);
        if self.sent < end {
            let bytes = self.typed[self.sent..end].to_vec();
            self.sent = end;
            timeout(RESPONSE_TIMEOUT, socket.send(Message::binary(bytes))).await.ok()?.ok()?;
        }
        let time_limit = if expects_output { RESPONSE_TIMEOUT } else { Duration::from_millis(20) };
        let Ok(message) = timeout(time_limit, socket.next()).await else {
            // If output is expected, silence means that the connection is dead.
            return (!expects_output).then_some(());
        };
        match message?.ok()? {
            Message::Binary(bytes) => self.receive_output(&bytes).await,
            Message::Text(text) => self.handle_message(&serde_json::from_str(&text).unwrap()),
            Message::Close(_) => None,
            _ => Some(()),
        }
    }

    async fn receive_output(&mut self, bytes: &[u8]) -> Option<()> {
        let length = bytes.len() as u64;
        if self.snapshot_remaining > 0 {
            self.snapshot_remaining -= length;
            self.has_screen = self.snapshot_remaining == 0;
        } else {
            self.output.extend_from_slice(bytes);
        }
        self.received += length;
        let ack = json!({"ack": self.received}).to_string();
        self.socket.as_mut()?.send(Message::text(ack)).await.ok()
    }

    fn handle_message(&mut self, message: &Value) -> Option<()> {
        if let Some(attached) = message.get("attached") {
            self.connections += 1;
            self.create = None;
            if let Some(resume_at) = attached["resume_at"].as_u64() {
                assert!(resume_at == self.first + self.output.len() as u64, "{attached}");
                self.has_screen = true;
            } else {
                assert!(!self.has_screen, "the server could not resume the output");
            }
            self.acked = usize::try_from(attached["acked"].as_u64().unwrap()).unwrap();
            assert!(self.acked <= self.typed.len(), "{attached}");
            self.sent = self.acked;
        } else if let Some(snapshot) = message.get("snapshot") {
            assert!(!self.has_screen, "the server could not resume the output");
            self.first = snapshot["at"].as_u64().unwrap();
            self.snapshot_remaining = snapshot["length"].as_u64().unwrap();
        } else if let Some(acked) = message["ack"].as_u64() {
            self.acked = usize::try_from(acked).unwrap();
        } else if let Some(closed) = message.get("closed") {
            let reason = closed["reason"].as_str().unwrap();
            assert!(["server_draining", "unreachable", "replaced"].contains(&reason), "{closed}");
            return None;
        }
        Some(())
    }
}

/// Types numbers while `typing` is true, then [`END`], and waits until all input has come back.
pub(crate) async fn type_numbers(mut viewer: Viewer, typing: Arc<AtomicBool>) -> Viewer {
    let mut next = 0_u64;
    while typing.load(Ordering::SeqCst) {
        let count = viewer.random.random_range(1..40);
        for _ in 0..count {
            viewer.typed.extend_from_slice(format!("{next}\n").as_bytes());
            next += 1;
        }
        viewer.step(false).await;
    }
    viewer.typed.extend_from_slice(END);
    let all = async {
        while viewer.output.len() < viewer.typed.len() + READY.len() {
            viewer.step(true).await;
        }
    };
    timeout(OUTPUT_TIMEOUT, all).await.expect("all input must come back in time");
    viewer.socket = None;
    viewer
}
