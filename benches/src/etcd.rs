//! A cluster of three etcd servers on the same machine and disk, for comparison.

use std::{
    net::TcpListener,
    process::{Child, Command, Stdio},
    sync::LazyLock,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use knot_test_support::namespaces::Switch;
use reqwest::{Client, Response};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    BenchResult,
    machines::{HOSTS, command_on},
    relays::Relays,
};

/// How long the servers may take to start and elect a leader.
const START_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Etcd {
    _servers: Servers,
    _directory: TempDir,
    gateway: Gateway,
    /// The URL for clients of each member.
    pub(crate) urls: Vec<String>,
}

/// A persistent connection to the JSON gateway of a server.
struct Gateway {
    stream: TcpStream,
    address: String,
}

/// How writers reach etcd.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interface {
    /// The JSON gateway, with a connection for each writer.
    Json,
    /// gRPC, with one connection for all writers, as etcd's own clients do.
    Grpc,
}

impl Etcd {
    /// Starts three servers; `None` if etcd is not installed.
    pub(crate) async fn start() -> BenchResult<Option<Self>> {
        Self::start_on(None).await
    }

    /// Like [`Self::start`], with a server on each machine of a switch.
    pub(crate) async fn start_on(switch: Option<&Switch>) -> BenchResult<Option<Self>> {
        Self::start_behind(switch, None).await
    }

    /// Like [`Self::start_on`], with servers that reach each other through relays.
    pub(crate) async fn start_behind(
        switch: Option<&Switch>,
        relays: Option<&Relays>,
    ) -> BenchResult<Option<Self>> {
        if Command::new("etcd").arg("--version").stdout(Stdio::null()).status().is_err() {
            println!("SKIPPED etcd: not installed (Debian: etcd-server)");
            return Ok(None);
        }
        let directory = tempfile::tempdir()?;
        let hosts = if switch.is_some() { HOSTS } else { ["127.0.0.1"; 3] };
        let addresses =
            hosts.iter().cycle().zip(free_ports(6)?).map(|(host, port)| format!("{host}:{port}"));
        let addresses = Vec::from_iter(addresses);
        let (clients, peers) = addresses.split_at(3);
        let public = peers
            .iter()
            .map(|peer| relays.map_or_else(|| Ok(peer.clone()), |relays| relays.tcp(peer)));
        let public = public.collect::<BenchResult<Vec<String>>>()?;
        let cluster: Vec<_> =
            (0..).zip(&public).map(|(n, peer): (usize, _)| format!("s{n}=http://{peer}")).collect();
        let mut servers = Servers(Vec::new());
        for (n, ((client, peer), public)) in clients.iter().zip(peers).zip(&public).enumerate() {
            let [client, peer, public] = [client, peer, public].map(|one| format!("http://{one}"));
            let server = switch
                .map_or_else(|| Command::new("etcd"), |switch| command_on(switch, n, "etcd"))
                .args(["--name", &format!("s{n}"), "--initial-cluster", &cluster.join(",")])
                .args(["--data-dir", &directory.path().join(n.to_string()).display().to_string()])
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &public])
                .args(["--log-level", "error"])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            servers.0.push(server);
        }
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            for address in clients {
                if is_leader(address).await.unwrap_or(false) {
                    let mut gateway = Gateway::connect(address).await?;
                    gateway.put(0, "ready").await?;
                    let urls = clients.iter().map(|client| format!("http://{client}")).collect();
                    return Ok(Some(Self {
                        _servers: servers,
                        _directory: directory,
                        gateway,
                        urls,
                    }));
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
        Err("etcd has not elected a leader".into())
    }

    /// Returns the address of the leader.
    pub(crate) fn address(&self) -> &str {
        &self.gateway.address
    }

    /// Puts a value through the leader's JSON gateway, on a persistent connection.
    pub(crate) async fn put(&mut self, key: usize, value: &str) -> BenchResult<()> {
        self.gateway.put(key, value).await
    }

    /// Lets concurrent writers put values through the leader, each to its own key. Returns how long
    /// that took.
    pub(crate) async fn burst(
        &self,
        interface: Interface,
        writers: usize,
        puts_each: usize,
    ) -> BenchResult<Duration> {
        let client = Client::builder().no_proxy().http2_prior_knowledge().build()?;
        grpc_put(&client, self.address(), 0, "connected").await?;
        let mut gateways = Vec::new();
        for _ in 0..writers {
            gateways.push(Gateway::connect(self.address()).await?);
        }
        let (began, mut tasks) = (Instant::now(), JoinSet::<BenchResult<()>>::new());
        for (key, mut gateway) in gateways.into_iter().enumerate() {
            let client = client.clone();
            tasks.spawn(async move {
                for value in (0..puts_each).map(|n| format!("burst {n}")) {
                    match interface {
                        Interface::Json => gateway.put(key, &value).await?,
                        Interface::Grpc => grpc_put(&client, &gateway.address, key, &value).await?,
                    }
                }
                Ok(())
            });
        }
        tasks.join_all().await.into_iter().collect::<BenchResult<()>>()?;
        Ok(began.elapsed())
    }
}

async fn is_leader(address: &str) -> BenchResult<bool> {
    let request = post(address, "maintenance/status", &json!({}))?.timeout(START_TIMEOUT);
    let status: Value = request.send().await?.json().await?;
    Ok(status.get("leader").is_some_and(|id| status.pointer("/header/member_id") == Some(id)))
}

/// Watches a key through the JSON gateway, on a connection of its own. The response streams the events.
pub(crate) async fn watch(address: &str, key: usize) -> BenchResult<Response> {
    let request = json!({ "create_request": { "key": BASE64_STANDARD.encode(key.to_string()) } });
    let mut response = post(address, "watch", &request)?.send().await?.error_for_status()?;
    response.chunk().await?.ok_or("etcd did not confirm the watch")?;
    Ok(response)
}

fn post(address: &str, path: &str, body: &Value) -> BenchResult<reqwest::RequestBuilder> {
    // One client for all requests, because creating one reads the system's certificates.
    static CLIENT: LazyLock<reqwest::Result<Client>> =
        LazyLock::new(|| Client::builder().no_proxy().build());
    let client = CLIENT.as_ref().map_err(ToString::to_string)?;
    Ok(client.post(format!("http://{address}/v3/{path}")).json(body))
}

/// Sends a `PutRequest`: a protobuf message with the key as field 1 and the value as field 2.
async fn grpc_put(client: &Client, address: &str, key: usize, value: &str) -> BenchResult<()> {
    let mut message = Vec::new();
    for (tag, text) in [(0x0a, key.to_string().as_str()), (0x12, value)] {
        // A length below 128 takes one byte.
        message.extend([tag, i8::try_from(text.len())?.cast_unsigned()]);
        message.extend(text.as_bytes());
    }
    let frame = [&[0], &u32::try_from(message.len())?.to_be_bytes()[..], &message].concat();
    let request = client.post(format!("http://{address}/etcdserverpb.KV/Put")).body(frame);
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    // A failed call has no message.
    match request.send().await?.error_for_status()?.bytes().await?.is_empty() {
        true => Err("etcd refused a put".into()),
        false => Ok(()),
    }
}

impl Gateway {
    async fn connect(address: &str) -> BenchResult<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, address: address.to_owned() })
    }

    async fn put(&mut self, key: usize, value: &str) -> BenchResult<()> {
        let (key, value) = (BASE64_STANDARD.encode(key.to_string()), BASE64_STANDARD.encode(value));
        let body = format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
        let request = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        let mut buffer = [0; 4_096];
        loop {
            let count = self.stream.read(&mut buffer).await?;
            response.extend_from_slice(buffer.get(..count).unwrap_or_default());
            let text = String::from_utf8_lossy(&response);
            if let Some((head, body)) = text.split_once("\r\n\r\n") {
                let length = head.lines().find_map(|line| {
                    let (name, value) = line.split_once(':')?;
                    name.eq_ignore_ascii_case("content-length")
                        .then(|| value.trim().parse().ok())?
                });
                if length.is_some_and(|length: usize| body.len() >= length) {
                    let first = head.lines().next().unwrap_or_default();
                    return if first.contains(" 200 ") { Ok(()) } else { Err(first.into()) };
                }
            }
            if count == 0 {
                return Err("etcd closed the connection".into());
            }
        }
    }
}

/// The processes, which end on drop.
struct Servers(Vec<Child>);

impl Drop for Servers {
    fn drop(&mut self) {
        for server in &mut self.0 {
            server.kill().ok();
            server.wait().ok();
        }
    }
}

fn free_ports(count: usize) -> BenchResult<Vec<u16>> {
    let listeners = (0..count).map(|_| TcpListener::bind(("127.0.0.1", 0)));
    let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
    Ok(listeners
        .iter()
        .map(|listener| listener.local_addr().map(|address| address.port()))
        .collect::<Result<_, _>>()?)
}
