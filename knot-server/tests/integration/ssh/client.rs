//! A cluster with a space, and an OpenSSH client that can sign in to it.

use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use serde_json::Value;

use knot_test_support::{budget, dev::DevCluster, engine::have, wait::bounded};

/// A cluster with a space, and the files of an OpenSSH client.
pub(crate) struct Client {
    pub(crate) cluster: Arc<DevCluster>,
    /// The name of the space: `dev`, unless the cluster is shared.
    pub(crate) space: String,
    /// Directory of the client's keys and configuration.
    pub(crate) directory: PathBuf,
}

/// Returns whether OpenSSH is installed. If it is not, prints that the test is skipped, or panics
/// in CI.
pub(crate) fn have_ssh() -> bool {
    have("OpenSSH's client", runs("ssh", "-V"))
}

pub(crate) fn runs(program: &str, argument: &str) -> bool {
    let run = Command::new(program).arg(argument).stdin(Stdio::null()).output();
    run.is_ok_and(|output| output.status.success())
}

impl Client {
    /// Starts a cluster with a running space `dev`, and registers a key. Returns `None` if OpenSSH
    /// is missing.
    pub(crate) fn start() -> Option<Self> {
        Self::with_template("shell", true)
    }

    /// Like [`Client::start`], with a space `dev` from another template: the content of a template
    /// file, or the name `shell`. The space runs only if `start` is set.
    pub(crate) fn with_template(template: &str, start: bool) -> Option<Self> {
        Self::with_servers(1, template, start)
    }

    /// Like [`Client::with_template`], with several servers.
    pub(crate) fn with_servers(servers: usize, template: &str, start: bool) -> Option<Self> {
        let cluster = have_ssh().then(|| DevCluster::start_on_shared_network(servers))?;
        Some(Self::new(Arc::new(cluster), "dev".to_owned(), template, start))
    }

    /// Starts a space with a name and a key of its own, on a server that concurrent tests share. They must leave that
    /// server and its other spaces alone.
    pub(crate) fn shared(template: &str) -> Option<Self> {
        static SHARED: Mutex<(Weak<DevCluster>, u32)> = Mutex::new((Weak::new(), 0));
        budget::take_servers(1);
        let mut shared = have_ssh().then(|| SHARED.lock())?;
        let cluster = shared.0.upgrade();
        let cluster = cluster.unwrap_or_else(|| Arc::new(DevCluster::start_on_shared_network(1)));
        *shared = (Arc::downgrade(&cluster), shared.1 + 1);
        let space = format!("dev-{}", shared.1);
        drop(shared);
        Some(Self::new(cluster, space, template, true))
    }

    fn new(cluster: Arc<DevCluster>, space: String, template: &str, start: bool) -> Self {
        let directory = cluster.directory.path().join(format!("client-{space}"));
        std::fs::create_dir(&directory).unwrap();
        let client = Self { cluster, space, directory };
        client.keygen("key", &["-t", "ed25519", "-C", "laptop"]);
        client.add_key("key.pub");
        if template != "shell" {
            client.cluster.apply(1, template);
        }
        let name = template.lines().next().unwrap().trim_start_matches("name: ");
        let (space, home) = (&client.space, client.cluster.name(1));
        let mut arguments = vec!["space", "create", space, "--template", name, "--server", home];
        if start {
            arguments.push("--start");
        }
        client.cluster.json(1, &arguments);
        // A server that has just joined cannot decrypt the host key immediately.
        client.cluster.wait_for_servers("all gateways", |server| server["ssh"].is_string());
        let host_key = client.host_key();
        std::fs::write(client.directory.join("known_hosts"), format!("cluster {host_key}\n"))
            .unwrap();
        client.write_config("key");
        client
    }

    /// Returns the cluster, if no other test shares it.
    pub(crate) fn cluster_mut(&mut self) -> &mut DevCluster {
        Arc::get_mut(&mut self.cluster).unwrap()
    }

    /// Writes an SSH configuration that signs in with one key, and returns its path. The host
    /// `gateN` is the gateway of the n-th server, and `gate` that of the first. The host `space` leads
    /// through `gate` to the client's space.
    pub(crate) fn write_config(&self, key: &str) -> PathBuf {
        let hosts: String = (1..=self.cluster.size())
            .map(|n| {
                let (host, port) = self.address(n);
                let also = if n == 1 { "space gate " } else { "" };
                format!("Host {also}gate{n}\n  HostName {host}\n  Port {port}\n")
            })
            .collect();
        let path = self.directory.join(format!("{key}.config"));
        let (directory, space) = (self.directory.display(), &self.space);
        let text = format!(
            "{hosts}Host space\n  User {space}\nHost *\n  HostKeyAlias cluster\n  UserKnownHostsFile {directory}/known_hosts\n  StrictHostKeyChecking yes\n  \
             IdentityFile {directory}/{key}\n  IdentitiesOnly yes\n  BatchMode yes\n  LogLevel ERROR\n  ConnectTimeout 30\n"
        );
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Returns the home directory for `knot`. It has no login.
    pub(crate) fn home(&self) -> PathBuf {
        self.directory.join("home")
    }

    /// Runs `knot ssh-config --write`, and returns its settings. The configuration `written` adds the registered key
    /// to them, and `keyless` has none.
    pub(crate) fn write_knot_config(&self) -> String {
        let output = self
            .cluster
            .client(1)
            .env("HOME", self.home())
            .args(["ssh-config", "--write"])
            .output();
        stdout(&output.unwrap(), "ssh-config");
        // OpenSSH expands `~` from the account and not from HOME, so the path is absolute.
        let file = self.home().join(".ssh/knot_config");
        for (name, key) in [("written", self.directory.join("key")), ("keyless", "none".into())] {
            let text = format!(
                "Include {}\nHost *\n  IdentityFile {}\n  IdentitiesOnly yes\n  BatchMode yes\n",
                file.display(),
                key.display()
            );
            std::fs::write(self.directory.join(format!("{name}.config")), text).unwrap();
        }
        std::fs::read_to_string(file).unwrap()
    }

    /// Returns an `ssh` command without a key, whose `knot` is signed in to the first server. It needs
    /// [`Client::write_knot_config`].
    pub(crate) fn with_login(&self, arguments: &[&str]) -> Command {
        let mut command = self.program("ssh", "keyless", arguments);
        command.env("KNOT_URL", self.cluster.url(1)).env("KNOT_TOKEN", self.cluster.token());
        command
    }

    /// Returns host and port of the n-th server's gateway.
    pub(crate) fn address(&self, n: usize) -> (String, String) {
        let (host, port) = self.cluster.field(n, "ssh").rsplit_once(':').unwrap();
        (host.to_owned(), port.to_owned())
    }

    pub(crate) fn host_key(&self) -> String {
        let config = self.cluster.json(1, &["ssh-config"]);
        let known_hosts = config["known_hosts"].as_str().unwrap();
        known_hosts.split_once(' ').unwrap().1.trim().to_owned()
    }

    /// Creates a key pair, and returns the path of the private key.
    pub(crate) fn keygen(&self, name: &str, arguments: &[&str]) -> PathBuf {
        let file = self.directory.join(name);
        self.run_keygen(&[arguments, &["-q", "-N", "", "-f", file.to_str().unwrap()]].concat());
        file
    }

    pub(crate) fn run_keygen(&self, arguments: &[&str]) {
        let output = Command::new("ssh-keygen").args(arguments).output().unwrap();
        assert!(output.status.success(), "ssh-keygen {arguments:?}: {output:?}");
    }

    pub(crate) fn add_key(&self, file: &str) -> Value {
        self.cluster.json(1, &["key", "add", self.directory.join(file).to_str().unwrap()])
    }

    /// Returns an `ssh` command that uses the registered key.
    pub(crate) fn ssh(&self, arguments: &[&str]) -> Command {
        self.program("ssh", "key", arguments)
    }

    /// Returns a command that runs an OpenSSH program with the configuration of one key. Without a login,
    /// `SPACE.knot` leads through a gateway.
    pub(crate) fn program(&self, program: &str, key: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.arg("-F").arg(self.directory.join(format!("{key}.config"))).args(arguments);
        command.env("HOME", self.home()).stdin(Stdio::null());
        for variable in ["SSH_AUTH_SOCK", "XDG_CONFIG_HOME", "KNOT_URL", "KNOT_TOKEN"] {
            command.env_remove(variable);
        }
        command
    }

    /// Runs a command in the space.
    pub(crate) fn run(&self, line: &str) -> Output {
        self.ssh(&["space", line]).output().unwrap()
    }

    /// Runs a command in the space, and returns its stdout. The command must succeed.
    pub(crate) fn stdout_of(&self, line: &str) -> String {
        stdout(&self.run(line), line)
    }
}

/// Returns the stdout of a command that must have succeeded.
pub(crate) fn stdout(output: &Output, command: &str) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {} {stderr}", output.status);
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// A process with piped stdin and stdout. It is killed on drop.
pub(crate) struct Piped(pub(crate) Child);

impl Piped {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    pub(crate) fn line(&mut self) -> String {
        let (mut line, mut byte) = (Vec::new(), [0]);
        let child = self.0.id();
        let output = self.0.stdout.as_mut().unwrap();
        bounded(child, || {
            while output.read(&mut byte).unwrap() == 1 && byte[0] != b'\n' {
                line.push(byte[0]);
            }
        });
        String::from_utf8(line).unwrap()
    }

    pub(crate) fn types(&mut self, text: &str) {
        self.0.stdin.as_mut().unwrap().write_all(text.as_bytes()).unwrap();
    }
}

impl Drop for Piped {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Writes a file of pseudorandom bytes, which cannot be compressed.
pub(crate) fn write_random_file(path: &Path, bytes: usize) {
    let mut file = std::io::BufWriter::new(std::fs::File::create(path).unwrap());
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    for offset in (0..bytes).step_by(8) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        file.write_all(&state.to_le_bytes()[..(bytes - offset).min(8)]).unwrap();
    }
    file.flush().unwrap();
}

/// Returns the checksum and length of a stream, as `cksum` prints them.
pub(crate) fn checksum(input: impl Into<Stdio>) -> String {
    let output = Command::new("cksum").stdin(input).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}
