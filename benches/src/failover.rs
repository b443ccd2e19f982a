//! Failover: how long a terminal and a port do not respond after a server between them and their
//! user is killed.

use std::time::{Duration, Instant};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::{sleep, timeout},
};
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use crate::{
    BenchResult,
    dev::Cluster,
    figures::{Times, format_ms},
    sockets::{self, Socket},
};

const ROUNDS: usize = if cfg!(debug_assertions) { 3 } else { 15 };
/// Timeout for every wait. Nothing slower is worth measuring.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the page waits on average before it reconnects.
const RECONNECT_DELAY: Duration = Duration::from_millis(190);
/// How long requests continue after a server was killed, and the interval between them.
const REQUEST_TIME: Duration = Duration::from_secs(6);
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
const SPACE: &str = "dev";
const ECHO: &str = "stty raw -echo; printf ready; exec cat";

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Failover: one of three servers of `knot-server dev` is killed; {ROUNDS} rounds each");
    let mut cluster = Cluster::on_shared_network();
    cluster.apply("open", "platform: local\nany_port: true\n")?;
    cluster.start_space(SPACE, "open")?;
    let port = program().await?;
    let mut terminal = Terminal::new();

    let mut times = Times::default();
    for _ in 0..ROUNDS {
        let (gateway, relay) = wait_for_links(&cluster).await?;
        terminal.connect(&cluster, gateway).await?;
        terminal.key().await?;
        cluster.kill(gateway);
        let began = Instant::now();
        // The client notices the failure because its connection closes, as the page does.
        while terminal.read().await.is_ok() {}
        sleep(RECONNECT_DELAY).await;
        terminal.connect(&cluster, relay).await?;
        terminal.key().await?;
        times.add(began);
        cluster.restart(gateway);
    }
    print("  gateway killed: next echo, through another server", &times);

    let (mut echoes, mut gaps, mut baseline) =
        (Times::default(), Times::default(), Times::default());
    for _ in 0..ROUNDS {
        let (gateway, relay) = wait_for_links(&cluster).await?;
        terminal.connect(&cluster, gateway).await?;
        terminal.key().await?;
        baseline.push(longest_gap(&cluster, gateway, port, Duration::from_secs(1)).await?);
        cluster.kill(relay);
        let began = Instant::now();
        let echo = async {
            terminal.key().await?;
            echoes.add(began);
            Ok(())
        };
        let (echo, gap) = tokio::join!(echo, longest_gap(&cluster, gateway, port, REQUEST_TIME));
        let (): () = echo.map_err(|error: Box<dyn std::error::Error + Send + Sync>| error)?;
        gaps.push(gap?);
        cluster.restart(relay);
    }
    print("  relay killed: next echo, on the same connection", &echoes);
    print("  relay killed: longest time without a response of a port", &gaps);
    print("  the same without a failure", &baseline);
    Ok(())
}

fn print(label: &str, times: &Times) {
    println!(
        "{label:58} median {:>11}  maximum {:>11}",
        format_ms(times.median()),
        format_ms(times.max())
    );
}

/// Waits until all servers are up and the agent is connected to two of them. Returns the third
/// server, and the relay that it uses.
async fn wait_for_links(cluster: &Cluster) -> BenchResult<(usize, usize)> {
    let found = async {
        loop {
            if let Some(servers) = find_gateway_and_relay(cluster).await? {
                return Ok(servers);
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, found).await.map_err(|_| "the agent did not connect to two servers in time")?
}

async fn find_gateway_and_relay(cluster: &Cluster) -> BenchResult<Option<(usize, usize)>> {
    let (mut direct, mut gateway) = (0, None);
    for n in 0..3 {
        let Ok(servers) = cluster.get(n, "/servers").await else { return Ok(None) };
        let all = servers.get("servers").and_then(Value::as_array);
        let live = |server: &&Value| server.get("state").is_some_and(|state| state == "live");
        if all.is_none_or(|all| all.iter().filter(live).count() < 3) {
            return Ok(None);
        }
        let Ok(space) = cluster.get(n, &format!("/spaces/{SPACE}")).await else { return Ok(None) };
        let Some(route) = space.get("route").filter(|route| !route.is_null()) else {
            return Ok(None);
        };
        if route.get("direct") == Some(&Value::Bool(true)) {
            direct += 1;
        } else {
            let relays = route.get("via").and_then(Value::as_array).cloned();
            gateway = relays.filter(|relays| relays.len() == 2).map(|relays| (n, relays));
        }
    }
    let Some((gateway, relays)) = gateway.filter(|_| direct == 2) else { return Ok(None) };
    let first = relays.first().and_then(Value::as_str).ok_or("no name")?;
    for n in 0..3 {
        if cluster.field(n, "name") == first {
            return Ok(Some((gateway, n)));
        }
    }
    Err(format!("unknown server `{first}`").into())
}

/// Starts a program that answers HTTP requests, for as long as this process runs. Local spaces
/// share the machine's loopback interface, so it can be reached as a port of the space.
async fn program() -> BenchResult<u16> {
    const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut request = Vec::new();
                while stream.read_buf(&mut request).await.is_ok_and(|count| count > 0) {
                    if request.ends_with(b"\r\n\r\n") {
                        request.clear();
                        stream.write_all(RESPONSE).await.ok();
                    }
                }
            });
        }
    });
    Ok(port)
}

/// Requests a port repeatedly for the given time, and returns the longest time between two
/// responses.
async fn longest_gap(
    cluster: &Cluster,
    n: usize,
    port: u16,
    time: Duration,
) -> BenchResult<Duration> {
    let client = reqwest::Client::new();
    let address = cluster.field(n, "http");
    let host = format!("{port}--{SPACE}--admin.localhost");
    let (began, mut last, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
    while began.elapsed() < time {
        let request = client.get(address).header("host", &host).bearer_auth(&cluster.token);
        let response =
            request.timeout(TIMEOUT).send().await.and_then(reqwest::Response::error_for_status);
        if response.is_ok() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
        sleep(REQUEST_INTERVAL).await;
    }
    if last.elapsed() > time {
        return Err("the port never responded".into());
    }
    Ok(longest.max(last.elapsed()))
}

/// A viewer of a terminal, which resumes on another connection as the page does.
struct Terminal {
    id: Uuid,
    viewer: Uuid,
    socket: Option<Socket>,
    created: bool,
    /// Number of output bytes that were received, and of input bytes that were sent.
    seen: u64,
    sent: u64,
}

impl Terminal {
    fn new() -> Self {
        Self {
            id: Uuid::new_v4(),
            viewer: Uuid::new_v4(),
            socket: None,
            created: false,
            seen: 0,
            sent: 0,
        }
    }

    async fn connect(&mut self, cluster: &Cluster, n: usize) -> BenchResult<()> {
        let path = format!("{SPACE}/terminals/{}", self.id);
        let mut socket = sockets::connect(cluster, n, &path).await?;
        let create = (!self.created).then(|| json!({"command": ["sh", "-c", ECHO]}));
        let view = json!({
            "create": create, "viewer": self.viewer, "size": {"columns": 80, "rows": 24},
            "resume_at": self.seen, "acked": self.sent,
        });
        socket.send(Message::text(view.to_string())).await?;
        self.socket = Some(socket);
        if !std::mem::replace(&mut self.created, true) {
            while self.seen < 5 {
                self.read().await?;
            }
        }
        Ok(())
    }

    /// Receives the next message.
    async fn read(&mut self) -> BenchResult<()> {
        let socket = self.socket.as_mut().ok_or("the terminal is not connected")?;
        match socket.next().await.ok_or("connection closed")?? {
            Message::Binary(bytes) => self.seen += bytes.len() as u64,
            Message::Text(text) if text.contains("closed") => return Err(text.as_str().into()),
            _ => {}
        }
        Ok(())
    }

    /// Types a key, and waits for its echo.
    async fn key(&mut self) -> BenchResult<()> {
        let expected = self.seen + 1;
        let socket = self.socket.as_mut().ok_or("the terminal is not connected")?;
        socket.send(Message::binary(&b"k"[..])).await?;
        self.sent += 1;
        let echo = async {
            while self.seen < expected {
                self.read().await?;
            }
            BenchResult::Ok(())
        };
        timeout(TIMEOUT, echo).await?
    }
}
