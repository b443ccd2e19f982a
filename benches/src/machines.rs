//! Three servers, each in a network namespace of its own. They and their clients exchange packets of 1,500 bytes.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use knot_test_support::{leftovers::kill_all_below, namespaces::Switch, wait::eventually};
use rustix::process::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    BenchResult,
    dev::{Cluster, Servers, program, run},
    relays::Relays,
};

/// The address of each machine.
pub(crate) const HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

/// Runs a benchmark in a thread that is on the switch between the machines. Needs root.
pub(crate) fn on_switch(
    measure: impl AsyncFnOnce(&Switch) -> BenchResult<()> + Send,
) -> BenchResult<()> {
    let inside = || {
        let Some(switch) = Switch::enter() else { return Ok(()) };
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(measure(&switch))
    };
    std::thread::scope(|scope| scope.spawn(inside).join())
        .map_err(|_| "a benchmark has panicked")?
}

/// Returns a command that runs a program on a machine.
pub(crate) fn command_on(switch: &Switch, n: usize, program: impl AsRef<Path>) -> Command {
    prefixed(&switch.prefix(n), program.as_ref())
}

fn prefixed(prefix: &[String], program: &Path) -> Command {
    let mut command = Command::new("env");
    command.args(prefix).arg(program).stdin(Stdio::null());
    command
}

struct Machines {
    directory: TempDir,
    program: PathBuf,
    prefixes: Vec<Vec<String>>,
    /// The fields of each server, as `knot-server dev` would print them.
    fields: Vec<Value>,
    running: Vec<Child>,
    token: String,
}

/// Starts a server on each of the first `count` machines.
pub(crate) fn start(switch: &Switch, count: usize) -> BenchResult<Cluster> {
    start_with(switch, count, None, &[])
}

/// Like [`start`], with relays between the servers, or with flags for `knot-server run`.
pub(crate) fn start_with(
    switch: &Switch,
    count: usize,
    relays: Option<&Relays>,
    flags: &[&str],
) -> BenchResult<Cluster> {
    let mut machines = Machines {
        directory: tempfile::tempdir()?,
        program: program("knot-server")?,
        prefixes: (0..count).map(|n| switch.prefix(n)).collect(),
        fields: Vec::new(),
        running: Vec::new(),
        token: String::new(),
    };
    symlink(&machines.program, machines.directory().join("knot"))?;
    for (n, host) in (1..=count).zip(HOSTS) {
        let (name, data) = (format!("knot-{n}"), machines.directory().join(n.to_string()));
        fs::create_dir(&data)?;
        let direct = format!("{host}:7300");
        let quic = relays.map(|relays| relays.udp(&direct)).transpose()?.unwrap_or(direct);
        let config = format!(
            "name = '{name}'\n[http]\nlisten = '{host}:3000'\nallow_plain = true\n\
             [quic]\nadvertise = '{quic}'\n[docker]\nenabled = false\n"
        );
        fs::write(data.join("knot.toml"), config)?;
        let (http, ssh) = (format!("http://{host}:3000"), format!("{host}:2222"));
        let fields = json!({"name": name, "data": data, "http": http, "ssh": ssh, "quic": quic});
        machines.fields.push(fields);
        match n {
            1 => run(machines.server(n, &["init"]).env("KNOT_NO_KEEPERS", "true"))?,
            _ => {
                let token = machines.printed(&["token"]);
                run(&mut machines.server(n, &["join", machines.field(1, "quic"), &token]))?;
            }
        }
        let server = machines.server(n, &["run"]).args(flags).stderr(Stdio::null()).spawn()?;
        machines.running.push(server);
        // An earlier command could take the lock of the data directory.
        eventually("the server to listen", || std::net::TcpStream::connect((host, 3000)).ok());
    }
    let password = machines.printed(&["admin", "admin"]);
    let credentials = json!({"user": "admin", "password": password, "token_name": "bench"});
    machines.token = eventually("a sign-in", || {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-H", "content-type: application/json", "-d"]);
        curl.args([&credentials.to_string(), "http://10.0.0.1:3000/api/v1/sign-in"]);
        let reply: Value = serde_json::from_slice(&curl.output().ok()?.stdout).ok()?;
        Some(reply.get("token")?.as_str()?.to_owned())
    });
    for n in 1..=count {
        eventually("the token on each server", || {
            run(machines.client(n).args(["space", "list"])).ok()
        });
    }
    let token = machines.token.clone();
    Ok(Cluster::new(Box::new(machines), token, password))
}

impl Machines {
    fn server(&self, n: usize, arguments: &[&str]) -> Command {
        let prefix = self.prefixes.get(n - 1).map_or(&[][..], Vec::as_slice);
        let mut command = prefixed(prefix, &self.program);
        command.args(arguments).args(["--data", self.field(n, "data")]);
        command
    }

    /// Returns the output of a command on the first machine, once it succeeds.
    fn printed(&self, arguments: &[&str]) -> String {
        let output = eventually("the first server to run", || {
            self.server(1, arguments).output().ok().filter(|output| output.status.success())
        });
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

impl Servers for Machines {
    fn size(&self) -> usize {
        self.fields.len()
    }

    fn directory(&self) -> &Path {
        self.directory.path()
    }

    fn field(&self, n: usize, field: &str) -> &str {
        self.fields.get(n - 1).and_then(|fields| fields.get(field)?.as_str()).unwrap_or_default()
    }

    fn pid(&self, n: usize) -> Option<Pid> {
        self.running.get(n - 1).map(Pid::from_child)
    }

    fn client(&self, n: usize) -> Command {
        let mut knot = Command::new(self.directory().join("knot"));
        knot.env("KNOT_URL", self.field(n, "http")).env("KNOT_TOKEN", &self.token);
        knot.env("HOME", self.directory()).stdin(Stdio::null());
        knot
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for server in &mut self.running {
            server.kill().ok();
            server.wait().ok();
        }
        kill_all_below(self.directory.path());
    }
}
