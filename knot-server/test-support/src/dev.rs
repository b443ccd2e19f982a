//! A cluster that `knot-server dev` runs, for tests and benchmarks. Its servers are numbered from 1.
//!
//! It has only what `dev` offers. For other engines, networks or settings, use [`crate::cluster`].

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    budget,
    cluster::offers,
    commands::Words,
    http,
    leftovers::{kill_all_below, processes_below},
    logs::print_if_failed,
    ports::port,
    programs::server_program,
    user::User,
    wait::{bounded, eventually},
};

/// The variable that turns keepers off. It is set unless a command sets or removes it.
const NO_KEEPERS: &str = "KNOT_NO_KEEPERS";

/// A running `knot-server dev`. It is stopped on drop.
pub struct DevCluster {
    pub directory: TempDir,
    /// The output of `dev --json`: the servers and the admin account.
    pub info: Value,
    dev: Child,
    /// The setting `local.isolation` of all servers.
    isolation: Option<&'static str>,
    /// The servers that were restarted, by their numbers.
    restarted: BTreeMap<usize, Child>,
}

impl DevCluster {
    pub fn start(servers: usize) -> Self {
        Self::run_by(Command::new(server_program()), servers)
    }

    /// Like [`DevCluster::start`], but with keepers, as users get it.
    pub fn start_with_keepers(servers: usize) -> Self {
        let mut command = Command::new(server_program());
        command.env_remove(NO_KEEPERS);
        Self::run_by(command, servers)
    }

    /// Like [`DevCluster::start`], with a command that takes the arguments of `knot-server`.
    pub fn run_by(command: Command, servers: usize) -> Self {
        Self::launch(command, new_directory(servers), servers, None)
    }

    /// Starts a cluster whose spaces share the network of this machine. So a test can listen on
    /// their loopback interface, and connect to it.
    pub fn start_on_shared_network(servers: usize) -> Self {
        Self::launch(Command::new(server_program()), new_directory(servers), servers, Some("none"))
    }

    pub fn start_in(directory: TempDir, servers: usize) -> Self {
        Self::launch(Command::new(server_program()), directory, servers, None)
    }

    fn launch(
        mut command: Command,
        directory: TempDir,
        servers: usize,
        isolation: Option<&'static str>,
    ) -> Self {
        budget::take_servers(servers);
        if command.get_envs().all(|(name, _)| name != NO_KEEPERS) {
            command.env(NO_KEEPERS, "true");
        }
        let mut dev = command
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
        let cluster = Self { directory, info, dev, isolation, restarted: BTreeMap::new() };
        cluster.wait_for_platform("local");
        // Until then, it allows the token less than its user may do.
        cluster.wait_on_each("the server to know the API token", "/variables", |_| true);
        cluster
    }

    /// Returns the number of servers.
    pub fn size(&self) -> usize {
        self.info["servers"].as_array().map_or(0, Vec::len)
    }

    /// Requests a path of the API from a server. Returns `None` unless that succeeds.
    pub fn try_get(&self, n: usize, path: &str) -> Option<Value> {
        http::try_get(&format!("{}/api/v1{path}", self.url(n)), self.token())
    }

    /// Waits until the response to a path meets a condition on every server.
    #[track_caller]
    pub fn wait_on_each(&self, what: &str, path: &str, holds: impl Fn(&Value) -> bool) {
        for n in 1..=self.size() {
            eventually(what, || self.try_get(n, path).filter(&holds));
        }
    }

    /// Waits until every server lists all servers with a property.
    #[track_caller]
    pub fn wait_for_servers(&self, what: &str, has: impl Fn(&Value) -> bool) {
        self.wait_on_each(what, "/servers", |all| {
            all["servers"].as_array().unwrap().iter().all(&has)
        });
    }

    /// Waits until every server lists this platform for all servers.
    pub fn wait_for_platform(&self, platform: &str) {
        self.wait_for_servers("every server to list the platform for all servers", |server| {
            offers(server, platform)
        });
    }

    /// Waits until every server knows a space.
    pub fn wait_for_space(&self, space: &str) {
        self.wait_on_each("the server to know the space", &format!("/spaces/{space}"), |_| true);
    }

    /// Stops the cluster with SIGINT, as Ctrl-C does, and returns its directory.
    pub fn stop(mut self) -> TempDir {
        interrupt(&mut self.dev);
        assert!(self.dev.wait().unwrap().success(), "`dev` failed");
        assert_eq!(
            processes_below(self.directory.path()),
            [],
            "processes are still running after `dev` ended"
        );
        std::mem::replace(&mut self.directory, tempfile::tempdir().unwrap())
    }

    /// Waits until `dev` has ended, as it does once all its servers have.
    pub fn wait_for_end(&mut self) {
        bounded(self.dev.id(), || self.dev.wait()).unwrap();
    }

    /// Returns a field that `dev` has printed for a server, such as `ssh`.
    pub fn field(&self, n: usize, field: &str) -> &str {
        self.info["servers"][n - 1][field].as_str().unwrap()
    }

    pub fn url(&self, n: usize) -> &str {
        self.field(n, "http")
    }

    pub fn name(&self, n: usize) -> &str {
        self.field(n, "name")
    }

    pub fn data(&self, n: usize) -> PathBuf {
        self.field(n, "data").into()
    }

    fn log(&self, n: usize) -> PathBuf {
        self.data(n).join("server.log")
    }

    pub fn token(&self) -> &str {
        self.info["admin"]["token"].as_str().unwrap()
    }

    pub fn password(&self) -> &str {
        self.info["admin"]["password"].as_str().unwrap()
    }

    /// Returns the admin, who uses the n-th server. `knot` may fail over to other servers.
    pub fn user(&self, n: usize) -> User {
        let mut user = User::new(vec![self.url(n).to_owned()], 0, self.token());
        user.program = Some(self.directory.path().join("bin/knot"));
        user.home = self.directory.path().to_owned();
        user
    }

    /// Returns the `knot` command of [`DevCluster::user`].
    pub fn client(&self, n: usize) -> Command {
        self.user(n).command("")
    }

    /// Runs `knot` on the n-th server without failover, and returns its stdout. It must succeed.
    #[track_caller]
    pub fn knot(&self, n: usize, arguments: impl Words) -> String {
        self.user(n).knot(&[vec!["--no-failover"], arguments.words()].concat())
    }

    /// Like [`DevCluster::knot`], with `--json`.
    pub fn json(&self, n: usize, arguments: impl Words) -> Value {
        let text = self.knot(n, &[arguments.words(), vec!["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Applies a template file on the n-th server.
    pub fn apply(&self, n: usize, template: &str) -> Value {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, template).unwrap();
        self.json(n, &["template", "apply", file.path().to_str().unwrap()])
    }

    /// Returns the id of a server's newest process.
    pub fn pid(&self, n: usize) -> Pid {
        let pid = self.info["servers"][n - 1]["pid"].as_i64().unwrap();
        Pid::from_raw(i32::try_from(pid).unwrap()).unwrap()
    }

    pub fn signal(&self, n: usize, signal: Signal) {
        kill_process(self.pid(n), signal).unwrap();
    }

    /// Kills a server with SIGKILL. Returns when its process has ended, and so unlocked the database.
    pub fn kill(&mut self, n: usize) {
        self.signal(n, Signal::KILL);
        match self.restarted.remove(&n) {
            Some(mut child) => drop(child.wait().unwrap()),
            None => drop(eventually("the process to end", || test_kill_process(self.pid(n)).err())),
        }
    }

    /// Starts a server that has ended, with `knot-server run` and these arguments.
    pub fn run(&mut self, n: usize, arguments: &[&str]) {
        let log = File::options().create(true).append(true).open(self.log(n)).unwrap();
        let server = Command::new(server_program())
            .arg("run")
            .args(arguments)
            .arg("--data")
            .arg(self.data(n))
            .envs(self.isolation.map(|level| ("KNOT_LOCAL_ISOLATION", level)))
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.info["servers"][n - 1]["pid"] = server.id().into();
        if let Some(mut ended) = self.restarted.insert(n, server) {
            bounded(ended.id(), || ended.wait()).unwrap();
        }
    }

    /// Starts a killed server again, and waits until it responds.
    pub fn restart(&mut self, n: usize) {
        self.run(n, &[]);
        eventually("the restarted server to respond", || self.try_get(n, "/servers"));
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        for n in 1..=self.size() {
            print_if_failed(self.name(n), &self.log(n));
        }
        self.restarted.values_mut().chain([&mut self.dev]).for_each(interrupt);
        for child in self.restarted.values_mut().chain([&mut self.dev]) {
            child.wait().ok();
        }
        kill_all_below(self.directory.path());
    }
}

fn new_directory(servers: usize) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    assign_ports(directory.path(), servers);
    directory
}

/// Writes a configuration with reserved ports for each server. `dev` uses the existing files.
pub fn assign_ports(directory: &Path, servers: usize) {
    File::create(directory.join("dev.lock")).unwrap();
    for n in 1..=servers {
        let data = directory.join(format!("knot-{n}"));
        fs::create_dir(&data).unwrap();
        let [http, quic, ssh] = [(); 3].map(|()| port());
        let text = format!(
            "[http]\nlisten = \"127.0.0.1:{http}\"\n[quic]\nlisten = \"127.0.0.1:{quic}\"\n\
             [ssh]\nlisten = \"127.0.0.1:{ssh}\"\n"
        );
        fs::write(data.join("knot.toml"), text).unwrap();
    }
}

fn interrupt(child: &mut Child) {
    if let Ok(None) = child.try_wait() {
        kill_process(Pid::from_child(child), Signal::INT).ok();
    }
}
