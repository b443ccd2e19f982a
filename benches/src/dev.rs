//! A cluster of real servers, usually as `knot-server dev` starts it.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use knot_test_support::dev::DevCluster;
use reqwest::Client;
use rustix::process::{Pid, Signal};
use serde_json::Value;

use crate::{BenchResult, usage};

/// Timeout for every wait. Nothing slower is worth measuring.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Running servers, numbered from 1.
pub(crate) trait Servers: Send + Sync {
    fn size(&self) -> usize;
    fn directory(&self) -> &Path;
    fn field(&self, n: usize, field: &str) -> &str;
    fn pid(&self, n: usize) -> Option<Pid>;
    fn client(&self, n: usize) -> Command;

    /// Returns the cluster of `knot-server dev`. Only its servers can be restarted.
    fn dev(&mut self) -> Option<&mut DevCluster> {
        None
    }
}

impl Servers for DevCluster {
    fn size(&self) -> usize {
        self.size()
    }

    fn directory(&self) -> &Path {
        self.directory.path()
    }

    fn field(&self, n: usize, field: &str) -> &str {
        self.field(n, field)
    }

    fn pid(&self, n: usize) -> Option<Pid> {
        Some(self.pid(n))
    }

    fn client(&self, n: usize) -> Command {
        self.client(n)
    }

    fn dev(&mut self) -> Option<&mut DevCluster> {
        Some(self)
    }
}

/// Servers, and a client for them. Here, servers are numbered from 0, and larger numbers wrap around.
pub(crate) struct Cluster {
    servers: Box<dyn Servers>,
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
        Self::new(Box::new(dev), token, password)
    }

    pub(crate) fn new(servers: Box<dyn Servers>, token: String, password: String) -> Self {
        Self { servers, token, password, http: Client::new() }
    }

    /// Returns the number of servers.
    pub(crate) fn size(&self) -> usize {
        self.servers.size()
    }

    /// Returns the number that `dev` has given to a server.
    fn number(&self, n: usize) -> usize {
        n % self.size() + 1
    }

    /// Returns the directory with all data of the cluster.
    pub(crate) fn directory(&self) -> &Path {
        self.servers.directory()
    }

    /// Returns a field that `dev` has printed for a server, such as `name` or `data`.
    pub(crate) fn field(&self, n: usize, field: &str) -> &str {
        self.servers.field(self.number(n), field)
    }

    /// Returns the process id of a server.
    pub(crate) fn pid(&self, n: usize) -> String {
        Pid::as_raw(self.servers.pid(self.number(n))).to_string()
    }

    pub(crate) fn signal(&self, n: usize, signal: Signal) {
        if let Some(pid) = self.servers.pid(self.number(n)) {
            rustix::process::kill_process(pid, signal).ok();
        }
    }

    /// Kills a server, as a power failure would. Call [`Cluster::restart`] afterwards.
    pub(crate) fn kill(&mut self, n: usize) {
        let number = self.number(n);
        match self.servers.dev() {
            Some(dev) => dev.kill(number),
            None => self.signal(n, Signal::KILL),
        }
    }

    /// Restarts a killed server, as an operator would.
    pub(crate) fn restart(&mut self, n: usize) {
        self.restart_with(n, &["--http-drain-seconds=5"]);
    }

    pub(crate) fn restart_with(&mut self, n: usize, flags: &[&str]) {
        let n = self.number(n);
        self.servers.dev().into_iter().for_each(|dev| dev.run(n, flags));
    }

    /// Runs the only server without `dev`, which would stop its spaces when it is killed.
    pub(crate) fn leave_dev(&mut self) {
        self.kill(0);
        self.servers.dev().into_iter().for_each(DevCluster::wait_for_end);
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
        self.servers.client(self.number(n))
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
