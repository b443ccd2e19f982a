//! Tests of ports through a server that the space's agent is not connected to, and through servers
//! that are killed meanwhile.

use std::{
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Body,
    extract::{Request, WebSocketUpgrade, ws},
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use reqwest::{Method, RequestBuilder, header};
use serde_json::Value;
use tokio::{net::TcpStream, runtime::Runtime, sync::Semaphore};
use tokio_tungstenite::{
    client_async,
    tungstenite::{Message, client::IntoClientRequest as _},
};

use crate::e2e::ports::{exchange, start_port_forward, uppercase_server};
use knot_test_support::{
    commands::describe,
    dev::DevCluster,
    wait::{TIMEOUT, eventually},
};

/// Pause between requests while a server is killed.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Three servers, and a space with an HTTP server in it.
struct Fixture {
    cluster: DevCluster,
    runtime: Runtime,
    http: reqwest::Client,
    /// Port of the HTTP server.
    port: u16,
    /// The server that the agent is not connected to.
    relay: usize,
    /// Number of events that the HTTP server may send.
    events: Arc<Semaphore>,
}

impl Fixture {
    fn start() -> Self {
        knot_core::net::tls::install_provider();
        let cluster = DevCluster::start_on_shared_network(3);
        let create = ["space", "create", "dev", "--template", "shell", "--server", cluster.name(1)];
        cluster.json(1, &[&create[..], &["--start"]].concat());
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();
        let events = Arc::new(Semaphore::new(0));
        let routes = routes(Arc::clone(&events));
        runtime.spawn(async move { axum::serve(listener, routes).await });
        let builder = reqwest::Client::builder().tls_certs_only([]);
        let http = builder.timeout(RESPONSE_TIMEOUT).build().unwrap();
        let relay = eventually("the agent to be connected to two servers", || {
            let all =
                [1, 2, 3].map(|n| cluster.json(n, &["space", "show", "dev"])["route"].clone());
            let direct = all.iter().filter(|route| route["direct"] == true).count();
            let relay = all.iter().position(|route| route["direct"] == false);
            let relay = relay.filter(|_| direct == 2)?;
            all[relay]["via"][0].as_str().map(|_| relay + 1)
        });
        Self { cluster, runtime, http, port, relay, events }
    }

    /// Returns the server that the relay prefers to forward to.
    fn relay_target(&self) -> usize {
        let space = self.cluster.json(self.relay, &["space", "show", "dev"]);
        (1..=3).find(|n| space["route"]["via"][0] == self.cluster.name(*n)).unwrap()
    }

    fn host(&self, n: usize) -> (String, String) {
        let port = self.cluster.url(n).rsplit_once(':').unwrap().1.to_owned();
        (format!("127.0.0.1:{port}"), format!("{}--dev--admin.localhost:{port}", self.port))
    }

    /// Returns a request to the HTTP server in the space, through the n-th server.
    fn request(&self, n: usize, method: Method, path: &str) -> RequestBuilder {
        let (address, host) = self.host(n);
        let request = self.http.request(method, format!("http://{address}{path}"));
        request.header(header::HOST, host).bearer_auth(self.cluster.token())
    }
}

fn routes(permits: Arc<Semaphore>) -> Router {
    Router::new()
        .route("/", get(async || "here"))
        .route("/events", get(async move |request| events(permits, request).await))
        .route("/upload", post(upload))
        .route("/socket", get(async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(echo)))
}

/// Sends the number of events that the query gives. Each one waits for a permit.
async fn events(permits: Arc<Semaphore>, request: Request) -> Response {
    let count: u64 = request.uri().query().unwrap().parse().unwrap();
    let events = stream::iter(0..count).then(move |n| {
        let permits = Arc::clone(&permits);
        async move {
            permits.acquire().await.unwrap().forget();
            Ok::<_, std::io::Error>(format!("data: {n}\n\n"))
        }
    });
    ([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response()
}

async fn upload(request: Request) -> String {
    let mut body = request.into_body().into_data_stream();
    let mut length = 0;
    while let Some(chunk) = body.next().await {
        length += chunk.unwrap().len();
    }
    length.to_string()
}

async fn echo(mut socket: ws::WebSocket) {
    while let Some(Ok(message)) = socket.recv().await {
        if socket.send(message).await.is_err() {
            return;
        }
    }
}

/// Returns the peak memory, in MiB, of each server and agent since the last call.
fn peaks(cluster: &DevCluster) -> Vec<(String, u64)> {
    let directory = cluster.directory.path().to_str().unwrap();
    let mut peaks = Vec::new();
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let path = process.path();
        let Ok(line) = fs::read(path.join("cmdline")) else { continue };
        let environment = knot_test_support::leftovers::environment_of(&path);
        let [line, environment] =
            [line, environment].map(|text| String::from_utf8_lossy(&text).into_owned());
        let name =
            line.split('\0').next().unwrap_or_default().rsplit('/').next().unwrap_or_default();
        let is_agent = environment.contains("KNOT_INSTANCE=") && name.contains("agent");
        let is_ours = line.contains(directory) || is_agent && environment.contains(directory);
        let Ok(status) = fs::read_to_string(path.join("status")) else { continue };
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let Some(peak) = peak.filter(|_| is_ours && (is_agent || name == "knot-server")) else {
            continue;
        };
        let kilobytes: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
        // Resets the peak.
        fs::write(path.join("clear_refs"), "5").ok();
        peaks.push((format!("{name} {}", process.file_name().display()), kilobytes >> 10));
    }
    peaks.sort();
    peaks
}

/// Set `KNOT_PORT_BYTES=4294967296` to upload 4 GiB, which takes minutes.
#[test]
fn a_relay_does_not_buffer_a_large_upload() {
    let fixture = Fixture::start();
    let bytes: usize =
        std::env::var("KNOT_PORT_BYTES").map_or(64 << 20, |text| text.parse().unwrap());
    let chunk = Bytes::from(vec![7; 64 << 10]);
    let before = peaks(&fixture.cluster);
    let started = Instant::now();
    let body = stream::iter(std::iter::repeat_n(chunk, bytes >> 16))
        .map(|chunk| Ok::<_, std::io::Error>(Frame::data(chunk)));
    let request =
        fixture.request(fixture.relay, Method::POST, "/upload").timeout(Duration::from_secs(3_600));
    let request = request.body(reqwest::Body::wrap(StreamBody::new(body)));
    let response =
        fixture.runtime.block_on(async { request.send().await.unwrap().text().await.unwrap() });
    assert_eq!(response, (bytes >> 16 << 16).to_string());
    let elapsed = started.elapsed();
    let after = peaks(&fixture.cluster);
    println!(
        "{} MiB in {elapsed:?}; peak memory in MiB before: {before:?}, during: {after:?}",
        bytes >> 20
    );
    assert!(before.len() >= 4, "{before:?}");
    for (name, before) in &before {
        let (_, after) = after.iter().find(|(other, _)| other == name).unwrap();
        // Half of the default upload. The limit is the same for larger ones.
        assert!(after.saturating_sub(*before) < 32, "{name}: {before} MiB, then {after} MiB");
    }
}

#[test]
fn a_relay_forwards_events_and_websocket_messages_immediately() {
    let fixture = Fixture::start();
    fixture.runtime.block_on(async {
        let request = fixture.request(fixture.relay, Method::GET, "/events?4");
        let mut events = request.send().await.unwrap();
        for n in 0..4 {
            // The server sends the next event only after this one has arrived, so a relay that
            // buffered events would block the test.
            fixture.events.add_permits(1);
            let (expected, mut received) = (format!("data: {n}\n\n"), Vec::new());
            while received.len() < expected.len() {
                received.extend_from_slice(&events.chunk().await.unwrap().unwrap());
            }
            assert_eq!(received, expected.as_bytes());
        }
        assert_eq!(events.chunk().await.unwrap(), None);

        let (address, host) = fixture.host(fixture.relay);
        let mut request = format!("ws://{host}/socket").into_client_request().unwrap();
        let bearer = format!("Bearer {}", fixture.cluster.token());
        request.headers_mut().insert("authorization", bearer.parse().unwrap());
        let stream = TcpStream::connect(address).await.unwrap();
        let (mut socket, _) = client_async(request, stream).await.unwrap();
        for message in
            [Message::text("one"), Message::binary(vec![3; 300_000]), Message::text("two")]
        {
            socket.send(message.clone()).await.unwrap();
            assert_eq!(socket.next().await.unwrap().unwrap(), message);
        }
    });
}

#[test]
#[ignore = "slow, often"]
fn requests_recover_when_the_relays_target_is_killed() {
    let mut fixture = Fixture::start();
    let request_succeeds = |fixture: &Fixture| {
        let request = fixture.request(fixture.relay, Method::GET, "/");
        fixture.runtime.block_on(async {
            let response = request.send().await.ok()?;
            (response.status().is_success()).then_some(())
        })
    };
    for _ in 0..10 {
        eventually("a successful request", || request_succeeds(&fixture));
    }
    let target = fixture.relay_target();
    let killed = Instant::now();
    fixture.cluster.kill(target);
    let (mut last_success, mut longest_gap, mut failed, mut in_a_row) =
        (killed, Duration::ZERO, 0, 0);
    // The cluster has recovered once 60 requests in a row succeed.
    while in_a_row < 60 {
        assert!(
            killed.elapsed() < TIMEOUT,
            "{failed} requests failed, the last {:?} after the kill",
            killed.elapsed()
        );
        if request_succeeds(&fixture).is_some() {
            longest_gap = longest_gap.max(last_success.elapsed());
            (last_success, in_a_row) = (Instant::now(), in_a_row + 1);
        } else {
            (failed, in_a_row) = (failed + 1, 0);
        }
        std::thread::park_timeout(REQUEST_INTERVAL);
    }
    println!("{failed} requests failed; the longest time without a response was {longest_gap:?}");
}

#[test]
#[ignore = "slow, often"]
fn port_forward_fails_over_to_another_server() {
    let mut cluster = DevCluster::start_on_shared_network(3);
    cluster.json(
        1,
        &["space", "create", "dev", "--template", "shell", "--start", "--server", cluster.name(2)],
    );
    let pair = format!("0:{}", uppercase_server());
    let (_forward, address) = start_port_forward(&cluster, 1, &["dev", &pair]);
    assert_eq!(exchange(address, b"before"), b"BEFORE");
    cluster.kill(1);
    let killed = Instant::now();
    // The same `knot port-forward` continues: new connections use another server.
    assert_eq!(exchange(address, b"after"), b"AFTER");
    println!("the first connection after the kill took {:?}", killed.elapsed());
    for _ in 0..5 {
        assert_eq!(exchange(address, b"again"), b"AGAIN");
    }
    // Other commands fail over too, because the client has stored the other servers.
    let output = cluster.user(1).output("space show dev --json");
    let space: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert_eq!(space["name"], "dev", "{}", describe(&output));
}
