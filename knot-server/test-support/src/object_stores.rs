//! Real S3 servers on loopback, and a proxy that delays or refuses requests to them.

use std::{
    fs::{self, File},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{StatusCode, request::Parts},
    response::{IntoResponse as _, Response},
    serve::ListenerExt as _,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{runtime::Handle, task::JoinHandle, time::sleep};

use crate::{
    engine::have_programs, logs::print_if_failed, ports::port, tools::tool, wait::eventually,
};

pub const ACCESS_KEY: &str = "knot-test";
pub const SECRET_KEY: &str = "knot-test-secret";

const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
    <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";

/// Returns the options of a store at an endpoint. Without keys, knot would ask a cloud for some.
pub fn options(endpoint: &str) -> [(&'static str, &str); 4] {
    [
        ("endpoint", endpoint),
        ("allow_http", "true"),
        ("access_key_id", ACCESS_KEY),
        ("secret_access_key", SECRET_KEY),
    ]
}

/// Returns the same as arguments of `knot-server backup setup`.
pub fn arguments(endpoint: &str) -> [String; 4] {
    options(endpoint).map(|(key, value)| format!("-o{key}={value}"))
}

/// An S3 server. It is killed on drop.
pub struct S3 {
    pub endpoint: String,
    child: Child,
    log: PathBuf,
    /// The sockets that it creates outside its directory.
    sockets: Vec<String>,
}

impl S3 {
    /// Starts MinIO in a new directory. Returns `None` if it is not installed.
    pub fn minio(directory: &Path) -> Option<Self> {
        have_programs(&["curl"]).then_some(())?;
        let (mut minio, port) = (Command::new(tool("minio/bin/minio")?), port());
        minio.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}"), "data"]);
        minio.envs(
            ["MINIO_BROWSER", "MINIO_UPDATE", "MINIO_CALLHOME_ENABLE"].map(|one| (one, "off")),
        );
        minio.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        Some(Self::start(minio, directory, port, Vec::new()))
    }

    /// Starts SeaweedFS in a new directory. Returns `None` if it is not installed.
    pub fn seaweedfs(directory: &Path) -> Option<Self> {
        have_programs(&["curl"]).then_some(())?;
        let (mut weed, s3) = (Command::new(tool("seaweedfs/bin/weed")?), port());
        weed.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-filer", "-s3"]);
        weed.args(["-master.telemetry=false", "-s3.port.iceberg=0", "-s3.config=s3.json"]);
        weed.args(["-volume.max=100", "-master.volumeSizeLimitMB=64"]);
        let mut sockets = Vec::new();
        for (part, http) in [("master", port()), ("volume", port()), ("filer", port()), ("s3", s3)]
        {
            let grpc = port();
            weed.args([format!("-{part}.port={http}"), format!("-{part}.port.grpc={grpc}")]);
            sockets.push(format!("/tmp/seaweedfs-{part}-{http}.sock"));
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{grpc}.sock"));
        }
        let credentials = json!([{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]);
        let admin = json!({"name": "knot", "credentials": credentials, "actions": ["Admin"]});
        fs::create_dir_all(directory).unwrap();
        fs::write(directory.join("s3.json"), json!({"identities": [admin]}).to_string()).unwrap();
        Some(Self::start(weed, directory, s3, sockets))
    }

    fn start(mut command: Command, directory: &Path, port: u16, sockets: Vec<String>) -> Self {
        fs::create_dir_all(directory).unwrap();
        let log = directory.join("log");
        let file = File::create(&log).unwrap();
        command.current_dir(directory).env("HOME", directory);
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { endpoint: format!("http://127.0.0.1:{port}"), child, log, sockets }
    }

    /// Creates a bucket without versions, as soon as the server runs.
    pub fn create_bucket(&self, name: &str) {
        eventually("a bucket", || self.request("PUT", name, &[]));
    }

    /// Creates a bucket with object lock in compliance mode, as soon as the server runs.
    pub fn create_locked_bucket(&self, name: &str) {
        let locked = ["-H", "x-amz-bucket-object-lock-enabled: true"];
        eventually("a bucket", || self.request("PUT", name, &locked));
        let rule = ["-H", "content-type: text/xml", "-d", LOCK];
        self.request("PUT", &format!("{name}?object-lock="), &rule).unwrap();
    }

    /// Sends a request with more arguments of `curl`. Returns `None` if it is refused.
    pub fn request(&self, method: &str, path: &str, more: &[&str]) -> Option<String> {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-X", method]);
        curl.args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(more);
        let output = curl.arg(format!("{}/{path}", self.endpoint)).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    /// Creates or overwrites the object `BUCKET/KEY`.
    pub fn put(&self, path: &str, content: &str) {
        self.request("PUT", path, &["-H", "content-type: text/plain", "-d", content]).unwrap();
    }

    /// Returns the keys of the current objects of a bucket, which has at most a thousand.
    pub fn keys(&self, bucket: &str) -> Vec<String> {
        let listing = self.request("GET", &format!("{bucket}?list-type=2"), &[]).unwrap();
        assert!(listing.contains("<IsTruncated>false"), "too many objects");
        listing
            .split("<Key>")
            .skip(1)
            .map(|xml| xml.split_once('<').unwrap().0.to_owned())
            .collect()
    }

    /// Copies the current objects of a bucket to another one.
    pub fn copy(&self, from: &str, to: &str) {
        for key in self.keys(from) {
            // A running server may have deleted it since the listing.
            let source = format!("x-amz-copy-source: /{from}/{key}");
            let copied = self.request("PUT", &format!("{to}/{key}"), &["-H", &source]);
            assert!(copied.is_some() || !self.keys(from).contains(&key), "cannot copy {key}");
        }
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
        self.sockets.iter().for_each(|socket| drop(fs::remove_file(socket)));
        print_if_failed("the S3 server", &self.log);
    }
}

/// Returns the status and the code of S3's error for a request, or `None` to pass it on.
type Rule = Box<dyn FnMut(&Parts) -> Option<(u16, &'static str)> + Send>;

/// A proxy in front of an S3 server. It ends on drop.
pub struct Proxy {
    pub endpoint: String,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

struct Shared {
    upstream: String,
    delay: Duration,
    rule: Mutex<Rule>,
    client: reqwest::Client,
}

impl Proxy {
    /// Starts a proxy that delays each request, as the round trip to a distant store would.
    pub fn start(runtime: &Handle, to: &S3, delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        listener.set_nonblocking(true).unwrap();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
        let rule: Rule = Box::new(|_| None);
        let shared =
            Arc::new(Shared { upstream: to.endpoint.clone(), delay, rule: rule.into(), client });
        let router = Router::new().fallback(forward).with_state(Arc::clone(&shared));
        let task = runtime.spawn(async move {
            // Nagle's algorithm would add a delay of its own.
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
            axum::serve(listener, router).await.unwrap();
        });
        Self { endpoint, shared, task }
    }

    /// Refuses the requests for which `rule` returns a status and a code.
    pub fn refuse(&self, rule: impl FnMut(&Parts) -> Option<(u16, &'static str)> + Send + 'static) {
        *self.shared.rule.lock() = Box::new(rule);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    sleep(shared.delay).await;
    let refusal = (shared.rule.lock())(&parts);
    if let Some((status, code)) = refusal {
        let error = format!("<Error><Code>{code}</Code><Message>Refused.</Message></Error>");
        return (StatusCode::from_u16(status).unwrap(), error).into_response();
    }
    // The signature covers the header `host`, so that stays.
    let request = shared.client.request(parts.method, format!("{}{}", shared.upstream, parts.uri));
    match request.headers(parts.headers).body(body).send().await {
        Ok(reply) => axum::http::Response::from(reply).map(Body::new),
        Err(_) => StatusCode::BAD_GATEWAY.into_response(),
    }
}
