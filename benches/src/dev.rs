//! A cluster of real servers, as `knot-server dev` starts it.

use std::{
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use reqwest::Client;
use serde_json::Value;
use tempfile::TempDir;

use crate::{BenchResult, usage};

/// Timeout for every wait. Nothing slower is worth measuring.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Servers of `knot-server dev`, and a client for them.
pub(crate) struct Cluster {
    directory: TempDir,
    dev: Child,
    servers: Vec<Value>,
    /// The servers that were restarted.
    started: Vec<Child>,
    pub(crate) token: String,
    pub(crate) password: String,
    pub(crate) http: Client,
}

impl Cluster {
    pub(crate) fn start() -> BenchResult<Self> {
        Self::with_servers(3)
    }

    pub(crate) fn with_servers(count: usize) -> BenchResult<Self> {
        Self::run_by(Command::new(program("knot-server")?), count)
    }

    /// Starts servers with a command that takes the arguments of `knot-server`.
    pub(crate) fn run_by(mut command: Command, count: usize) -> BenchResult<Self> {
        let directory = tempfile::tempdir()?;
        let mut dev = command
            .args(["dev", "--json", "--servers", &count.to_string(), "--data"])
            .arg(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(dev.stdout.take().ok_or("no output")?).read_line(&mut line)?;
        let up: Value = serde_json::from_str(&line)?;
        let servers = up.get("servers").and_then(Value::as_array).cloned().ok_or("no servers")?;
        let token = up.pointer("/admin/token").and_then(Value::as_str).ok_or("no token")?;
        let password =
            up.pointer("/admin/password").and_then(Value::as_str).ok_or("no password")?;
        let (token, password, started) = (token.to_owned(), password.to_owned(), Vec::new());
        Ok(Self { directory, dev, servers, started, token, password, http: Client::new() })
    }

    /// Returns the number of servers.
    pub(crate) fn size(&self) -> usize {
        self.servers.len()
    }

    /// Returns the directory with all data of the cluster.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a field that `dev` has printed for a server, such as `name` or `data`.
    pub(crate) fn field(&self, n: usize, field: &str) -> BenchResult<&str> {
        let server = self.servers.get(n % self.servers.len().max(1));
        Ok(server.and_then(|server| server.get(field)?.as_str()).ok_or("no such field")?)
    }

    /// Returns the process id of a server.
    pub(crate) fn pid(&self, n: usize) -> BenchResult<String> {
        Ok(self.servers.get(n).and_then(|server| server.get("pid")).ok_or("no pid")?.to_string())
    }

    /// Sends a signal to a server, and returns its process id.
    pub(crate) fn signal(&self, n: usize, signal: &str) -> BenchResult<u64> {
        let pid =
            self.servers.get(n).and_then(|server| server.get("pid")?.as_u64()).ok_or("no pid")?;
        run(Command::new("kill").args([signal, &pid.to_string()])).map(|()| pid)
    }

    /// Kills a server, as a power failure would. Call [`Cluster::restart`] afterwards.
    pub(crate) fn kill(&mut self, n: usize) -> BenchResult<()> {
        let pid = self.signal(n, "-KILL")?;
        // A child of this process remains a zombie until it is waited for.
        let own = self.started.iter().position(|child| u64::from(child.id()) == pid);
        if let Some(mut child) = own.map(|index| self.started.swap_remove(index)) {
            child.wait()?;
        }
        Ok(())
    }

    /// Restarts a killed server, as an operator would.
    pub(crate) fn restart(&mut self, n: usize) -> BenchResult<()> {
        let data = self.field(n, "data")?.to_owned();
        let child = Command::new(program("knot-server")?)
            .args(["run", "--http-drain-seconds=5", "--data", &data])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        if let Some(server) = self.servers.get_mut(n) {
            server["pid"] = child.id().into();
        }
        self.started.push(child);
        Ok(())
    }

    /// Runs the only server without `dev`, which would stop its spaces when it is killed.
    pub(crate) fn leave_dev(&mut self) -> BenchResult<()> {
        self.kill(0)?;
        self.dev.wait()?;
        self.restart(0)
    }

    /// Requests a path of a server's API.
    pub(crate) async fn get(&self, n: usize, path: &str) -> BenchResult<Value> {
        let url = format!("{}/api/v1{path}", self.address(n)?);
        let request = self.http.get(url).bearer_auth(&self.token).timeout(TIMEOUT);
        Ok(request.send().await?.error_for_status()?.json().await?)
    }

    fn address(&self, n: usize) -> BenchResult<&str> {
        self.field(n, "http")
    }

    /// Returns the address that the n-th server listens on for HTTP.
    pub(crate) fn socket_address(&self, n: usize) -> BenchResult<SocketAddr> {
        Ok(self
            .address(n)?
            .trim_start_matches("http://")
            .replace("localhost", "127.0.0.1")
            .parse()?)
    }

    pub(crate) fn url(&self, n: usize) -> BenchResult<String> {
        Ok(format!("{}/api/v1/spaces", self.address(n)?))
    }

    /// Creates a `knot` command that uses the n-th server.
    pub(crate) fn knot(&self, n: usize) -> BenchResult<Command> {
        let mut knot = Command::new(self.directory.path().join("bin/knot"));
        knot.env("KNOT_URL", self.address(n)?).env("KNOT_TOKEN", &self.token);
        knot.env("HOME", self.directory.path()).stdin(Stdio::null());
        Ok(knot)
    }

    pub(crate) fn apply(&self, name: &str, fields: &str) -> BenchResult<()> {
        let file = self.directory.path().join("template.yaml");
        std::fs::write(&file, format!("name: {name}\n{fields}"))?;
        run(self.knot(0)?.args(["template", "apply"]).arg(&file))
    }

    /// Creates a space on the first server, and waits until it runs.
    pub(crate) fn start_space(&self, name: &str, template: &str) -> BenchResult<()> {
        let create = ["space", "create", name, "--template", template, "--start"];
        run(self.knot(0)?.args(create).args(["--server", self.field(0, "name")?]))
    }

    /// Adds an SSH key to the user.
    pub(crate) fn add_key(&self, file: &Path) -> BenchResult<()> {
        run(self.knot(0)?.args(["key", "add"]).arg(file))
    }

    /// Returns the address of the n-th server's SSH gateway.
    pub(crate) fn ssh(&self, n: usize) -> BenchResult<String> {
        let address = self.servers.get(n).and_then(|server| server.get("ssh")?.as_str());
        Ok(address.ok_or("no SSH address")?.to_owned())
    }

    /// Returns a server that the space's agent is connected to, and one that needs a relay.
    pub(crate) fn gateways(&self, space: &str) -> BenchResult<(usize, usize)> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            let is_direct = |n| -> BenchResult<Option<bool>> {
                let output = self.knot(n)?.args(["--json", "space", "show", space]).output()?;
                let space: Value = serde_json::from_slice(&output.stdout)?;
                Ok(space.pointer("/route/direct").and_then(Value::as_bool))
            };
            let links = (0..self.servers.len())
                .map(is_direct)
                .collect::<BenchResult<Option<Vec<bool>>>>()?;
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

    pub(crate) fn resident(&self) -> BenchResult<Vec<u64>> {
        let pids = self.servers.iter().filter_map(|server| server.get("pid")?.as_u64());
        pids.map(|pid| usage::resident_of(&pid.to_string())).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.started.iter_mut().chain([&mut self.dev]) {
            if matches!(child.try_wait(), Ok(None)) {
                Command::new("kill").args(["-INT", &child.id().to_string()]).status().ok();
            }
            child.wait().ok();
        }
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
