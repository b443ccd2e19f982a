//! A cluster of real servers, as `knot-server dev` starts it.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use knot_test_support::dev::DevCluster;
use reqwest::Client;
use rustix::process::Signal;
use serde_json::Value;

use crate::{BenchResult, usage};

/// Timeout for every wait. Nothing slower is worth measuring.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The tests' cluster, and a client for it. Here, servers are numbered from 0, and larger numbers wrap around.
pub(crate) struct Cluster {
    dev: DevCluster,
    pub(crate) token: String,
    pub(crate) password: String,
    pub(crate) http: Client,
}

impl Cluster {
    pub(crate) fn start() -> BenchResult<Self> {
        Self::with_servers(3)
    }

    pub(crate) fn with_servers(count: usize) -> BenchResult<Self> {
        Ok(Self::run_by(Command::new(program("knot-server")?), count))
    }

    /// Starts servers with a command that takes the arguments of `knot-server`.
    pub(crate) fn run_by(command: Command, count: usize) -> Self {
        Self::of(DevCluster::run_by(command, count))
    }

    /// Starts three servers whose local spaces share this machine's loopback interface.
    pub(crate) fn on_shared_network() -> Self {
        Self::of(DevCluster::start_on_shared_network(3))
    }

    fn of(dev: DevCluster) -> Self {
        let (token, password) = (dev.token().to_owned(), dev.password().to_owned());
        Self { dev, token, password, http: Client::new() }
    }

    /// Returns the number of servers.
    pub(crate) fn size(&self) -> usize {
        self.dev.size()
    }

    /// Returns the number that `dev` has given to a server.
    fn number(&self, n: usize) -> usize {
        n % self.size() + 1
    }

    /// Returns the directory with all data of the cluster.
    pub(crate) fn directory(&self) -> &Path {
        self.dev.directory.path()
    }

    /// Returns a field that `dev` has printed for a server, such as `name` or `data`.
    pub(crate) fn field(&self, n: usize, field: &str) -> &str {
        self.dev.field(self.number(n), field)
    }

    /// Returns the process id of a server.
    pub(crate) fn pid(&self, n: usize) -> String {
        self.dev.pid(self.number(n)).as_raw_nonzero().to_string()
    }

    pub(crate) fn signal(&self, n: usize, signal: Signal) {
        self.dev.signal(self.number(n), signal);
    }

    /// Kills a server, as a power failure would. Call [`Cluster::restart`] afterwards.
    pub(crate) fn kill(&mut self, n: usize) {
        self.dev.kill(self.number(n));
    }

    /// Restarts a killed server, as an operator would.
    pub(crate) fn restart(&mut self, n: usize) {
        self.dev.run(self.number(n), &["--http-drain-seconds=5"]);
    }

    /// Runs the only server without `dev`, which would stop its spaces when it is killed.
    pub(crate) fn leave_dev(&mut self) {
        self.kill(0);
        self.dev.wait_for_end();
        self.restart(0);
    }

    /// Requests a path of a server's API.
    pub(crate) async fn get(&self, n: usize, path: &str) -> BenchResult<Value> {
        let url = format!("{}/api/v1{path}", self.field(n, "http"));
        let request = self.http.get(url).bearer_auth(&self.token).timeout(TIMEOUT);
        Ok(request.send().await?.error_for_status()?.json().await?)
    }

    /// Returns the address that the n-th server listens on for HTTP.
    pub(crate) fn socket_address(&self, n: usize) -> BenchResult<SocketAddr> {
        Ok(self
            .field(n, "http")
            .trim_start_matches("http://")
            .replace("localhost", "127.0.0.1")
            .parse()?)
    }

    pub(crate) fn url(&self, n: usize) -> String {
        format!("{}/api/v1/spaces", self.field(n, "http"))
    }

    /// Creates a `knot` command that uses the n-th server.
    pub(crate) fn knot(&self, n: usize) -> Command {
        self.dev.client(self.number(n))
    }

    pub(crate) fn apply(&self, name: &str, fields: &str) -> BenchResult<()> {
        let file = self.directory().join("template.yaml");
        std::fs::write(&file, format!("name: {name}\n{fields}"))?;
        run(self.knot(0).args(["template", "apply"]).arg(&file))
    }

    /// Creates a space on the first server, and waits until it runs.
    pub(crate) fn start_space(&self, name: &str, template: &str) -> BenchResult<()> {
        let create = ["space", "create", name, "--template", template, "--start"];
        run(self.knot(0).args(create).args(["--server", self.field(0, "name")]))
    }

    /// Adds an SSH key to the user.
    pub(crate) fn add_key(&self, file: &Path) -> BenchResult<()> {
        run(self.knot(0).args(["key", "add"]).arg(file))
    }

    /// Returns a server that the space's agent is connected to, and one that needs a relay.
    pub(crate) fn gateways(&self, space: &str) -> BenchResult<(usize, usize)> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            let is_direct = |n| -> BenchResult<Option<bool>> {
                let output = self.knot(n).args(["--json", "space", "show", space]).output()?;
                let space: Value = serde_json::from_slice(&output.stdout)?;
                Ok(space.pointer("/route/direct").and_then(Value::as_bool))
            };
            let links =
                (0..self.size()).map(is_direct).collect::<BenchResult<Option<Vec<bool>>>>()?;
            let Some(links) = links else { continue };
            // An agent connects to two servers.
            let linked = links.iter().filter(|direct| **direct).count();
            let find = |direct| links.iter().position(|link| *link == direct);
            if let (2, Some(direct), Some(relayed)) = (linked, find(true), find(false)) {
                return Ok((direct, relayed));
            }
        }
        Err(format!("the agent of {space} did not connect to exactly two of three servers").into())
    }

    pub(crate) fn memory(&self) -> BenchResult<Vec<usage::Memory>> {
        (0..self.size()).map(|n| usage::Memory::of(&self.pid(n))).collect()
    }
}

/// Returns the path of a program that was built along with this one.
pub(crate) fn program(name: &str) -> BenchResult<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    if !path.exists() {
        return Err(format!(
            "{} is missing: run `cargo build --release -p knot-server`",
            path.display()
        )
        .into());
    }
    Ok(path)
}

pub(crate) fn run(command: &mut Command) -> BenchResult<()> {
    let output = command.output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(format!("{command:?} failed: {stderr}").into());
    }
    Ok(())
}
