//! A cluster started with `knot-server dev`, and the `knot` client to use it with.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use knot_test_support::leftovers::{kill_all_below, processes_below};
use knot_test_support::logs::print_if_failed;
use knot_test_support::ports::port;
use knot_test_support::wait::{bounded, eventually};

/// Waits until no other test is starting a cluster, and holds the lock until the file is dropped. A
/// small machine is busy enough with one start at a time, also across test programs.
pub(crate) fn lock_startup() -> File {
    let name = format!("knot-tests-{}.lock", rustix::process::getuid().as_raw());
    let lock = File::create(std::env::temp_dir().join(name)).unwrap();
    lock.lock().unwrap();
    lock
}

/// A running `knot-server dev`. It is stopped on drop.
pub(crate) struct DevCluster {
    pub(crate) directory: TempDir,
    /// The output of `dev --json`: the servers and the admin account.
    pub(crate) info: Value,
    dev: Child,
    /// The setting `local.isolation` of all servers.
    isolation: Option<&'static str>,
    /// Servers that the test has restarted.
    restarted: Vec<Child>,
}

impl DevCluster {
    pub(crate) fn start(servers: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        assign_ports(directory.path(), servers);
        Self::start_in(directory, servers)
    }

    /// Starts a cluster whose spaces share the network of this machine. So a test can listen on
    /// their loopback interface, and connect to it.
    pub(crate) fn start_on_shared_network(servers: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        assign_ports(directory.path(), servers);
        Self::start_with(directory, servers, Some("none"))
    }

    pub(crate) fn start_in(directory: TempDir, servers: usize) -> Self {
        Self::start_with(directory, servers, None)
    }

    fn start_with(directory: TempDir, servers: usize, isolation: Option<&'static str>) -> Self {
        let _lock = lock_startup();
        let mut dev = Command::new(crate::SERVER)
            .args(["dev", "--json", "--servers", &servers.to_string(), "--data"])
            .arg(directory.path())
            .envs(isolation.map(|level| ("KNOT_LOCAL_ISOLATION", level)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut output = BufReader::new(dev.stdout.take().unwrap());
        bounded(dev.id(), || output.read_line(&mut line)).unwrap();
        let info = serde_json::from_str(&line).unwrap_or_else(|error| {
            panic!(
                "the first line of `dev --json` is not valid JSON ({error}): {line:?}; {:?}",
                dev.wait()
            )
        });
        let cluster = Self { directory, info, dev, isolation, restarted: Vec::new() };
        cluster.wait_for_platform("local");
        for n in 1..=cluster.info["servers"].as_array().unwrap().len() {
            // Until then, it allows the token less than its user may do.
            eventually("the server to know the API token", || {
                let variables = ["--no-failover", "variable", "ls"];
                let listed = cluster.client(n).args(variables).output().unwrap();
                listed.status.success().then_some(())
            });
        }
        cluster
    }

    /// Waits until every server lists this platform for all servers.
    pub(crate) fn wait_for_platform(&self, platform: &str) {
        for n in 1..=self.info["servers"].as_array().unwrap().len() {
            eventually("every server to list the platform for all servers", || {
                let arguments = ["--no-failover", "--json", "server", "ls"];
                let listed = self.client(n).args(arguments).output().unwrap();
                let listed: Value = serde_json::from_slice(&listed.stdout).ok()?;
                let mut servers = listed["servers"].as_array()?.iter();
                let has = |one: &Value| {
                    one["platforms"].as_array()?.iter().find(|one| **one == platform).map(drop)
                };
                servers.all(|one| has(one).is_some()).then_some(())
            });
        }
    }

    /// Stops the cluster with SIGINT, as Ctrl-C does, and returns its directory.
    pub(crate) fn stop(mut self) -> TempDir {
        signal(&mut self.dev, Signal::INT);
        assert!(self.dev.wait().unwrap().success(), "`dev` failed");
        assert_eq!(
            processes_below(self.directory.path()),
            [],
            "processes are still running after `dev` ended"
        );
        std::mem::replace(&mut self.directory, tempfile::tempdir().unwrap())
    }

    fn server(&self, n: usize) -> &Value {
        &self.info["servers"][n - 1]
    }

    pub(crate) fn url(&self, n: usize) -> &str {
        self.server(n)["http"].as_str().unwrap()
    }

    pub(crate) fn name(&self, n: usize) -> &str {
        self.server(n)["name"].as_str().unwrap()
    }

    pub(crate) fn data(&self, n: usize) -> PathBuf {
        self.server(n)["data"].as_str().unwrap().into()
    }

    fn log(&self, n: usize) -> PathBuf {
        self.data(n).join("server.log")
    }

    pub(crate) fn token(&self) -> &str {
        self.info["admin"]["token"].as_str().unwrap()
    }

    /// Returns a `knot` command that is signed in to the n-th server. It may fail over to other
    /// servers.
    pub(crate) fn client(&self, n: usize) -> Command {
        let mut client = Command::new(crate::knot());
        client
            .env("KNOT_URL", self.url(n))
            .env("KNOT_TOKEN", self.token())
            .env("HOME", self.directory.path())
            .env_remove("XDG_CONFIG_HOME")
            .stdin(Stdio::null());
        client
    }

    /// Runs `knot` on the n-th server without failover, and returns its stdout. It must succeed.
    pub(crate) fn knot(&self, n: usize, arguments: &[&str]) -> String {
        let output = self.client(n).arg("--no-failover").args(arguments).output().unwrap();
        assert!(output.status.success(), "knot {arguments:?}: {}", describe(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Like [`DevCluster::knot`], with `--json`.
    pub(crate) fn json(&self, n: usize, arguments: &[&str]) -> Value {
        let text = self.knot(n, &[arguments, &["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Waits until every server knows a space.
    pub(crate) fn wait_for_space(&self, space: &str) {
        for server in self.info["servers"].as_array().unwrap() {
            let url = server["http"].as_str().unwrap();
            eventually("the server to know the space", || {
                let mut client = self.client(1);
                let shown =
                    client.env("KNOT_URL", url).args(["--no-failover", "space", "show", space]);
                shown.output().unwrap().status.success().then_some(())
            });
        }
    }

    /// Applies a template file on the n-th server.
    pub(crate) fn apply(&self, n: usize, template: &str) -> Value {
        let file = self.directory.path().join("template.yaml");
        std::fs::write(&file, template).unwrap();
        self.json(n, &["template", "apply", file.to_str().unwrap()])
    }

    /// Kills a server with SIGKILL.
    pub(crate) fn kill(&self, n: usize) {
        let pid = self.signal(n, Signal::KILL);
        // The database stays locked until the process has ended.
        eventually("the process to end", || {
            rustix::process::test_kill_process(pid).is_err().then_some(())
        });
    }

    /// Sends SIGTERM to a server.
    pub(crate) fn stop_server(&self, n: usize) {
        self.signal(n, Signal::TERM);
    }

    fn signal(&self, n: usize, signal: Signal) -> Pid {
        let pid = i32::try_from(self.server(n)["pid"].as_i64().unwrap()).unwrap();
        let pid = Pid::from_raw(pid).unwrap();
        kill_process(pid, signal).unwrap();
        pid
    }

    /// Starts a killed server again with `knot-server run`.
    pub(crate) fn restart(&mut self, n: usize) {
        let log = File::options().create(true).append(true).open(self.log(n)).unwrap();
        let server = Command::new(crate::SERVER)
            .args(["run", "--data"])
            .arg(self.data(n))
            .envs(self.isolation.map(|level| ("KNOT_LOCAL_ISOLATION", level)))
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.restarted.push(server);
        eventually("the restarted server to respond", || {
            let listed = self.client(n).args(["--no-failover", "server", "ls"]).output().unwrap();
            listed.status.success().then_some(())
        });
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        for n in 1..=self.info["servers"].as_array().map_or(0, Vec::len) {
            print_if_failed(self.name(n), &self.log(n));
        }
        for child in self.restarted.iter_mut().chain([&mut self.dev]) {
            signal(child, Signal::INT);
        }
        for child in self.restarted.iter_mut().chain([&mut self.dev]) {
            child.wait().ok();
        }
        kill_all_below(self.directory.path());
    }
}

/// Writes a configuration with reserved ports for each server. `dev` uses the existing files.
pub(crate) fn assign_ports(directory: &Path, servers: usize) {
    File::create(directory.join("dev.lock")).unwrap();
    for n in 1..=servers {
        let data = directory.join(format!("knot-{n}"));
        std::fs::create_dir(&data).unwrap();
        let [http, quic, ssh] = [(); 3].map(|()| port());
        let text = format!(
            "[http]\nlisten = \"127.0.0.1:{http}\"\n[quic]\nlisten = \"127.0.0.1:{quic}\"\n\
             [ssh]\nlisten = \"127.0.0.1:{ssh}\"\n"
        );
        std::fs::write(data.join("knot.toml"), text).unwrap();
    }
}

/// A program that a test runs in the background. It is stopped on drop.
pub(crate) struct BackgroundProcess(pub(crate) Child);

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        // Not SIGINT: a shell that runs the tests in the background makes all their processes
        // ignore it.
        signal(&mut self.0, Signal::TERM);
        self.0.wait().ok();
    }
}

fn signal(child: &mut Child, signal: Signal) {
    if let Ok(None) = child.try_wait() {
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
        kill_process(pid, signal).ok();
    }
}

/// Runs `knot-server`, and returns its output.
pub(crate) fn knot_server(arguments: &[&str]) -> Output {
    Command::new(crate::SERVER)
        .args(arguments)
        .env_remove("KNOT_DATA")
        .env_remove("KNOT_CONFIG")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

pub(crate) fn describe(output: &Output) -> String {
    format!(
        "{}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}
