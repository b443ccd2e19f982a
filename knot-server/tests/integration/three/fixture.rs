//! Three servers behind forwarders, clients for them, and the instances that they run on this
//! machine.

mod server;

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub(crate) use self::server::Server;
use crate::api::fixture::Client;
use knot_test_support::budget;
use knot_test_support::leftovers::kill_all_below;
use knot_test_support::wait::{TIMEOUT, eventually, pause};

pub(crate) struct TestCluster {
    pub(crate) servers: Vec<Server>,
    pub(crate) directory: TempDir,
    pub(crate) runtime: Runtime,
    http: reqwest::Client,
    token: String,
}

/// The response of a server.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    pub(crate) status: StatusCode,
    pub(crate) body: Value,
    /// The causality token of the response, or an empty string.
    pub(crate) causality_token: String,
}

impl ApiResponse {
    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert!(self.status.is_success(), "{}: {}", self.status, self.body);
        self.body
    }

    #[track_caller]
    pub(crate) fn problem(self, code: &str) -> String {
        assert_eq!(self.body["code"], code, "{}: {}", self.status, self.body);
        self.body["detail"].as_str().unwrap().to_owned()
    }
}

impl TestCluster {
    /// Starts three servers: `alpha`, `beta` and `gamma`.
    pub(crate) fn start() -> Self {
        Self::start_custom(3, |_, _| ())
    }

    /// Like [`TestCluster::start`], with these settings in the configuration of all servers.
    pub(crate) fn start_with(settings: &str) -> Self {
        Self::start_each(|_| settings.to_owned())
    }

    /// Like [`TestCluster::start`], with settings for each server by its name.
    pub(crate) fn start_each(settings: impl Fn(&str) -> String) -> Self {
        Self::start_custom(3, |_, server| server.settings = settings(&server.name))
    }

    /// Starts up to three servers. `prepare` can change each one before it joins.
    pub(crate) fn start_custom(count: usize, mut prepare: impl FnMut(usize, &mut Server)) -> Self {
        budget::take_servers(count);
        rustls::crypto::ring::default_provider().install_default().ok();
        let runtime = Runtime::new().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let names = ["alpha", "beta", "gamma"].into_iter().take(count);
        let mut servers: Vec<_> = names.map(|name| Server::new(directory.path(), name)).collect();
        for (n, server) in servers.iter_mut().enumerate() {
            prepare(n, server);
            server.write_config();
        }
        let (first, others) = servers.split_first_mut().unwrap();
        first.succeed(&["init"]);
        first.run();
        for server in others {
            let token = eventually("a join token", || first.try_command(&["token"]).ok());
            server.succeed(&["join", &first.quic.to_string(), token.trim()]);
            server.run();
        }
        let http = reqwest::Client::builder()
            .tls_certs_only([])
            .timeout(Duration::from_secs(20))
            .build()
            .unwrap();
        let token = String::new();
        let mut cluster = Self { servers, directory, runtime, http, token };
        // The first release has no command `status`.
        cluster.servers[0].wait_for_log("server up");
        cluster.reset_admin(0);
        cluster.wait_until_connected();
        // Until then, they allow it less than its user may do.
        eventually("all servers to know the API token", || {
            let variables = |n| cluster.try_request(n, Method::GET, "/variables", None);
            let know = (0..count).all(|n| variables(n).is_some_and(|all| all.status.is_success()));
            know.then_some(())
        });
        cluster
    }

    /// Resets the admin on a server's machine, and uses a new API token from then on.
    pub(crate) fn sign_in_as_operator(&mut self, n: usize) {
        eventually("the server to run", || self.servers[n].try_command(&["status"]).ok());
        self.reset_admin(n);
    }

    fn reset_admin(&mut self, n: usize) {
        let password = self.servers[n].succeed(&["admin", "admin"]);
        self.token = eventually("a sign-in", || {
            let credentials =
                json!({"user": "admin", "password": password.trim(), "token_name": "t"});
            let response = self.try_request(n, Method::POST, "/sign-in", Some(credentials))?;
            Some(response.body["token"].as_str()?.to_owned())
        });
    }

    /// Returns an asynchronous client of a server, with the admin's API token.
    pub(crate) fn admin(&self, n: usize) -> Client {
        let (base, http) = (format!("http://{}", self.http(n)), self.http.clone());
        Client { base, http, token: Some(self.token()), cookies: String::new() }
    }

    /// Runs requests of asynchronous clients.
    pub(crate) fn block_on<T>(&self, requests: impl Future<Output = T>) -> T {
        self.runtime.block_on(requests)
    }

    /// Starts a killed server as after a restore, where it reaches no peer.
    pub(crate) fn run_restored(&mut self, n: usize) {
        (0..3).filter(|other| *other != n).for_each(|other| self.set_blocked(n, other, true));
        knot_spaces::freshness::mark_restored(&self.servers[n].data).unwrap();
        self.run(n);
    }

    /// Returns the HTTP address of a server.
    pub(crate) fn http(&self, n: usize) -> SocketAddr {
        self.servers[n].http
    }

    /// Returns the admin's API token.
    pub(crate) fn token(&self) -> String {
        self.token.clone()
    }

    /// Returns the number of servers that a server lists as live, and whose platforms it knows.
    fn reachable_servers(&self, n: usize) -> Option<usize> {
        let response = self.try_request(n, Method::GET, "/servers", None)?;
        let servers = response.body["servers"].as_array()?;
        let live = |server: &&Value| {
            server["state"] == "live"
                && server["platforms"].as_array().is_some_and(|all| !all.is_empty())
        };
        Some(servers.iter().filter(live).count())
    }

    /// Sends a request to a server. Returns `None` if the server does not respond.
    pub(crate) fn try_request(
        &self,
        n: usize,
        method: Method,
        to: &str,
        body: Option<Value>,
    ) -> Option<ApiResponse> {
        self.try_request_after(n, method, to, body, "")
    }

    /// Like [`TestCluster::try_request`], with the causality token of an earlier response.
    pub(crate) fn try_request_after(
        &self,
        n: usize,
        method: Method,
        to: &str,
        body: Option<Value>,
        causality_token: &str,
    ) -> Option<ApiResponse> {
        let url = format!("http://{}/api/v1{to}", self.servers[n].http);
        let mut request = self.http.request(method, url).bearer_auth(&self.token);
        if let Some(body) = body {
            request = request.json(&body);
        }
        if !causality_token.is_empty() {
            request = request.header("knot-causality-token", causality_token);
        }
        self.runtime.block_on(async {
            let response = request.send().await.ok()?;
            let status = response.status();
            let causality_token = response.headers().get("knot-causality-token");
            let causality_token =
                causality_token.map_or("", |token| token.to_str().unwrap()).to_owned();
            let text = response.text().await.ok()?;
            Some(ApiResponse {
                status,
                body: serde_json::from_str(&text).unwrap_or_default(),
                causality_token,
            })
        })
    }

    pub(crate) fn post(&self, n: usize, to: &str, body: Value) -> ApiResponse {
        self.try_request(n, Method::POST, to, Some(body)).expect("the server must respond")
    }

    /// Returns a `knot` command that is signed in to a server, without any stored state.
    pub(crate) fn client(&self, n: usize) -> Command {
        let mut client = Command::new(crate::knot());
        client
            .env("KNOT_URL", format!("http://{}", self.servers[n].http))
            .env("KNOT_TOKEN", &self.token)
            .env("HOME", "/nonexistent")
            .env_remove("XDG_CONFIG_HOME")
            .stdin(Stdio::null());
        client
    }

    pub(crate) fn get(&self, n: usize, to: &str) -> ApiResponse {
        self.try_request(n, Method::GET, to, None).expect("the server must respond")
    }

    /// Returns the response to a GET request as text.
    pub(crate) fn text(&self, n: usize, to: &str) -> String {
        let url = format!("http://{}/api/v1{to}", self.servers[n].http);
        let request = self.http.get(url).bearer_auth(&self.token);
        self.runtime.block_on(async { request.send().await.unwrap().text().await.unwrap() })
    }

    /// Applies a template file.
    pub(crate) fn apply(&self, n: usize, file: &str) {
        let url = format!("http://{}/api/v1/templates", self.servers[n].http);
        let request = self.http.put(url).bearer_auth(&self.token).body(file.to_owned());
        let request = request.header("content-type", "application/yaml");
        let status = self.runtime.block_on(async { request.send().await.unwrap().status() });
        assert!(status.is_success(), "{status}");
    }

    /// Creates a space with an idempotency key.
    pub(crate) fn create_idempotent(&self, n: usize, key: &str, body: &Value) -> ApiResponse {
        let url = format!("http://{}/api/v1/spaces", self.servers[n].http);
        let request = self.http.post(url).bearer_auth(&self.token).json(body);
        self.runtime.block_on(async {
            let response = request.header("idempotency-key", key).send().await.unwrap();
            let status = response.status();
            let causality_token = String::new();
            ApiResponse { status, body: response.json().await.unwrap_or_default(), causality_token }
        })
    }

    /// Creates a space with this home, and waits until it is running. Returns its id.
    pub(crate) fn create_running_space(&self, name: &str, home: usize) -> String {
        let request = json!({
            "name": name, "template": "shell", "start": true, "server": self.servers[home].name
        });
        let id = self.post(home, "/spaces", request).ok()["id"].as_str().unwrap().to_owned();
        self.wait_for(home, &id, "observed", "running");
        id
    }

    /// Returns a space as a server shows it, or null.
    pub(crate) fn space(&self, n: usize, id: &str) -> Value {
        self.try_request(n, Method::GET, &format!("/spaces/{id}"), None)
            .map(|response| response.body)
            .unwrap_or_default()
    }

    /// Waits until a server shows this value for a field of a space. Returns the space.
    #[track_caller]
    pub(crate) fn wait_for(&self, n: usize, id: &str, field: &str, expected: &str) -> Value {
        let mut last = Value::Null;
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            last = self.space(n, id);
            if last[field] == expected {
                return last;
            }
            std::thread::park_timeout(pause(started));
        }
        panic!(
            "timed out waiting for {field} to be {expected} on {}: {last}",
            self.servers[n].name
        );
    }

    /// Waits until a server knows a space.
    pub(crate) fn wait_for_space(&self, n: usize, id: &str) {
        eventually("the server to know the space", || self.space(n, id)["id"].as_str().map(drop));
    }

    pub(crate) fn start_space(&self, n: usize, id: &str) -> ApiResponse {
        self.post(n, &format!("/spaces/{id}/start"), Value::Null)
    }

    pub(crate) fn stop_space(&self, n: usize, id: &str) -> ApiResponse {
        self.post(n, &format!("/spaces/{id}/stop"), Value::Null)
    }

    pub(crate) fn restart_space(&self, n: usize, id: &str) -> ApiResponse {
        self.post(n, &format!("/spaces/{id}/restart"), Value::Null)
    }

    pub(crate) fn delete_space(&self, n: usize, id: &str) -> ApiResponse {
        self.try_request(n, Method::DELETE, &format!("/spaces/{id}"), None)
            .expect("the server must respond")
    }

    /// Blocks traffic between two servers, or allows it again.
    pub(crate) fn set_blocked(&self, a: usize, b: usize, blocked: bool) {
        let (a, b) = (&self.servers[a], &self.servers[b]);
        a.forwarder.set_blocked(b.quic.port(), blocked);
        b.forwarder.set_blocked(a.quic.port(), blocked);
    }

    /// Blocks all traffic between a server and the others, and waits until they notice.
    pub(crate) fn isolate(&self, n: usize) {
        for other in (0..3).filter(|other| *other != n) {
            self.set_blocked(n, other, true);
        }
        eventually("the servers to notice the partition", || {
            let is_isolated = self.reachable_servers(n) == Some(1);
            let others = (0..3).filter(|other| *other != n && self.servers[*other].is_up());
            (is_isolated && others.into_iter().all(|other| self.reachable_servers(other) < Some(3)))
                .then_some(())
        });
    }

    pub(crate) fn heal(&self) {
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            self.set_blocked(a, b, false);
        }
    }

    /// Waits until all servers reach each other.
    pub(crate) fn wait_until_connected(&self) {
        eventually("all servers to reach each other", || {
            let count = self.servers.len();
            (0..count).all(|n| self.reachable_servers(n) == Some(count)).then_some(())
        });
    }

    pub(crate) fn kill(&mut self, n: usize) {
        self.servers[n].kill();
    }

    pub(crate) fn run(&mut self, n: usize) {
        self.servers[n].run();
        eventually("the server to respond", || {
            self.try_request(n, Method::GET, "/me", None).map(drop)
        });
    }

    /// Returns the home and generation of each running instance of a space.
    pub(crate) fn instances(&self, id: &str) -> BTreeSet<(String, String)> {
        self.all_instances()
            .into_iter()
            .filter(|instance| instance.1 == id)
            .map(|instance| (instance.0, instance.2))
            .collect()
    }

    /// Returns the home, space and generation of each running instance in the cluster.
    pub(crate) fn all_instances(&self) -> BTreeSet<(String, String, String)> {
        let directory = self.directory.path().to_str().unwrap();
        instances_below(directory)
    }
}

/// Returns the home, space and generation of all instances whose processes have this directory in
/// their environment.
pub(crate) fn instances_below(directory: &str) -> BTreeSet<(String, String, String)> {
    let mut instances = BTreeSet::new();
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let environment = knot_test_support::leftovers::environment_of(&process.path());
        let text = String::from_utf8_lossy(&environment);
        let instance = text.split('\0').find_map(|pair| pair.strip_prefix("KNOT_INSTANCE="));
        if let Some(instance) = instance.filter(|_| text.contains(directory)) {
            let parts: Vec<&str> = instance.split('/').collect();
            instances.insert((parts[1].to_owned(), parts[2].to_owned(), parts[3].to_owned()));
        }
    }
    instances
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let had_containers = |server: &&Server| {
            let log = fs::read_to_string(server.data.with_extension("log"));
            log.is_ok_and(|log| log.contains("the container gets network"))
        };
        let home = self.servers.iter().find(had_containers);
        let identity =
            home.and_then(|home| knot_core::net::identity::Identity::load(&home.data).ok());
        self.servers.clear();
        kill_all_below(self.directory.path());
        if let Some(identity) = identity {
            knot_test_support::engine::remove_kept(identity.cluster);
        }
    }
}

pub(crate) fn try_knot_server(arguments: &[&str]) -> std::process::Output {
    Command::new(crate::SERVER)
        .args(arguments)
        .env_remove("KNOT_DATA")
        .env_remove("KNOT_CONFIG")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

pub(crate) fn knot_server(arguments: &[&str]) -> String {
    let output = try_knot_server(arguments);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "knot-server {arguments:?}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}
