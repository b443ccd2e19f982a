//! Two servers with a backup store, each on a machine with its own engine, and one space that travels between them.

mod firewall;

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use knot_test_support::{
    cluster::{TestCluster, offers},
    commands::{describe, output_within},
    daemon::Daemon,
    engine::have_programs,
    files::path,
    namespaces::Switch,
    podman,
    tools::tool,
    user::exec,
    wait::eventually,
};
use reqwest::Method;
use serde_json::{Value, json};

const IMAGE: &str = "localhost/files:1";
/// How long a command may take. Several pairs can share a small machine.
const TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Engine {
    /// The installed version of Docker.
    Docker,
    /// The same with the storage driver `vfs`.
    DockerVfs,
    /// The version of `.ci/docker-28`, with the containerd image store.
    Docker28,
    Podman,
}

impl Engine {
    pub(crate) fn platform(self) -> &'static str {
        if self == Self::Podman { "podman" } else { "docker" }
    }
}

pub(super) struct Pair {
    cluster: TestCluster,
    machines: [Machine; 2],
    engine: Engine,
    /// The number of the space's home, which gets all requests.
    home: usize,
    /// The name of the space.
    space: String,
    copies: usize,
    _switch: Switch,
}

impl Pair {
    /// Starts servers that keep the volumes of a deleted space for this long, unless a program is missing.
    pub(super) fn start(engine: Engine, retention_hours: u32) -> Option<Self> {
        let switch = have_programs(&["docker", "/bin/busybox"]).then(Switch::enter)??;
        let machine = |n| Machine::start(engine, switch.prefix(n));
        let machines = [machine(0)?, machine(1)?];
        let cluster = TestCluster::start_custom(2, |n, server| {
            server.place_on(&switch, n);
            server.use_engine(engine.platform(), Some(machines[n].host()));
            server.settings.insert_str(0, &format!("volume_retention_hours = {retention_hours}\n"));
        });
        cluster.set_up_store();
        let space = "original".to_owned();
        Some(Self { cluster, machines, engine, home: 0, space, copies: 0, _switch: switch })
    }

    /// Starts the space. `script` fills its working directory with the files of the image.
    pub(super) fn create(&self, script: &str, user: impl std::fmt::Display, template: &str) {
        let (files, archive) = (self.cluster.path("image"), self.cluster.path("image.tar"));
        fs::create_dir(&files).unwrap();
        succeed(Command::new(source(script)).current_dir(&files));
        succeed(Command::new("tar").args(["-cf", path(&archive), "-C", path(&files), "."]));
        let [first, second] = &self.machines;
        let mut import = first.client(&["import", &format!("--change=USER {user}"), "-", IMAGE]);
        succeed(import.stdin(File::open(&archive).unwrap()));
        // A second import would get another id.
        succeed(&mut first.client(&["save", "--output", path(&archive), IMAGE]));
        succeed(&mut second.client(&["load", "--input", path(&archive)]));
        self.wait_for_engines();
        self.apply(template);
        self.knot("space create SPACE --template files --server alpha --start");
    }

    /// Applies the template with these further lines.
    pub(super) fn apply(&self, lines: &str) {
        let platform = self.engine.platform();
        // Backups of changes would race with those that a test requests.
        let text = format!(
            "name: files\nplatform: {platform}\nimage: {IMAGE}\npersist: all\nbackup: {{interval: 1d}}\n{lines}"
        );
        fs::write(self.cluster.path("template.yaml"), text).unwrap();
        self.knot("template apply template.yaml");
    }

    /// Runs `knot`, which must succeed, and returns its stdout. The word `SPACE` stands for the space.
    #[track_caller]
    pub(super) fn knot(&self, line: &str) -> String {
        let admin = self.cluster.user(self.home).at_home(self.cluster.path(""));
        succeed(&mut admin.command(&line.replace("SPACE", &self.space)))
    }

    /// Runs a script in the space, and returns its stdout.
    #[track_caller]
    pub(super) fn shell(&self, script: &str) -> String {
        succeed(&mut self.cluster.user(self.home).command(&exec(&self.space, script)))
    }

    /// Runs `docker` on the engine of the space's home.
    #[track_caller]
    pub(super) fn docker(&self, line: &str) -> String {
        succeed(self.machines[self.home].client(&[]).args(line.split(' ')))
    }

    /// Returns the root directory of the running space, as this machine reaches it without knot.
    pub(super) fn root(&self) -> PathBuf {
        // Helpers have the labels of the space too, but other host names.
        let name = self.knot("space exec SPACE -- hostname");
        let (machine, filter) =
            (&self.machines[self.home], format!("--filter=label=knot.space={}", self.id()));
        let process = eventually("the only container of the space", || {
            let all = succeed(&mut machine.client(&["ps", "--quiet", &filter]));
            let mut inspect =
                machine.client(&["inspect", "--format={{.State.Pid}} {{.Config.Hostname}}"]);
            let shown = String::from_utf8(inspect.args(all.lines()).output().ok()?.stdout).ok()?;
            let found = shown.lines().filter_map(|line| line.split_once(' '));
            let found: Vec<_> = found.filter(|(_, host)| *host == name.trim()).collect();
            (found.len() == 1).then(|| found[0].0.to_owned())
        });
        format!("/proc/{process}/root").into()
    }

    /// Continues with a stopped copy of the space, and deletes the original.
    pub(super) fn copy(&mut self) {
        self.copies += 1;
        let copy = format!("copy-{}", self.copies);
        self.knot(&format!("space copy SPACE {copy} --no-start"));
        self.knot("space delete SPACE");
        self.space = copy;
    }

    pub(super) fn move_away(&mut self) {
        self.wait_for_engines();
        self.knot(&format!("space move SPACE --to {}", self.cluster.servers[1 - self.home].name));
        self.home = 1 - self.home;
    }

    /// Makes a backup, which must be complete, and waits until both servers list it.
    pub(super) fn back_up(&self) {
        self.knot("backup now SPACE");
        let route = format!("/spaces/{}/backups", self.id());
        let newest = |n| self.cluster.get(n, &route).body["backups"][0]["id"].clone();
        eventually("both servers to list the backup", || (newest(0) == newest(1)).then_some(()));
    }

    /// Kills the home, recovers the space on the other server, and lets the old home return.
    pub(super) fn recover(&mut self) {
        let (lost, id) = (self.home, self.id());
        self.wait_for_engines();
        self.home = 1 - lost;
        // This waits until the other server has all that the command has seen.
        self.knot("space show SPACE");
        self.cluster.kill(lost);
        let to = self.cluster.servers[self.home].name.clone();
        self.knot(&format!("space recover SPACE --force --to {to}"));
        self.cluster.run(lost);
        self.cluster.wait_for(lost, &id, "home", &to);
    }

    /// Deletes the space, and brings it back stopped.
    pub(super) fn undelete(&self) {
        let id = self.id();
        self.knot("space delete SPACE");
        self.knot(&format!("undelete space {id}"));
    }

    fn id(&self) -> String {
        let shown: Value = serde_json::from_str(&self.knot("space show SPACE --json")).unwrap();
        shown["id"].as_str().unwrap().to_owned()
    }

    fn wait_for_engines(&self) {
        let is_ready = |one: &Value| one["state"] == "live" && offers(one, self.engine.platform());
        self.cluster.wait_for_servers("both servers to offer the platform", is_ready);
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("--- {}", self.cluster.space(self.home, &self.space));
            let route = format!("/spaces/{}/backups", self.space);
            let backups = self.cluster.try_request(self.home, Method::GET, &route, None);
            println!("--- {}", backups.map(|response| response.body).unwrap_or_default());
        }
        // Otherwise the cluster would look for its networks on this machine's own engines.
        self.cluster.servers.clear();
    }
}

/// An engine that shares no state with any other. It is removed with its containers on drop.
pub(crate) struct Machine {
    service: Service,
    /// The `docker` command that fits the engine.
    client: PathBuf,
}

enum Service {
    Docker(Daemon),
    Podman(podman::Service),
}

impl Machine {
    /// Starts an engine on the network that a prefix of commands selects.
    pub(crate) fn start(engine: Engine, mut prefix: Vec<String>) -> Option<Self> {
        let mut client = PathBuf::from("docker");
        prefix.extend(["unshare", "--mount", "--propagation=slave"].map(str::to_owned));
        prefix.push(source("pair/machine.sh"));
        let service = match engine {
            Engine::Docker => {
                Service::Docker(have_programs(&["dockerd"]).then(|| Daemon::start(prefix))?)
            }
            Engine::DockerVfs => Service::Docker(
                have_programs(&["dockerd"])
                    .then(|| Daemon::start_with(prefix, json!({"storage-driver": "vfs"})))?,
            ),
            Engine::Docker28 => {
                let programs = tool("docker-28/usr")?;
                client = programs.join("bin/docker");
                prefix.extend(["--usr", path(&programs)].map(str::to_owned));
                let settings = json!({"features": {"containerd-snapshotter": true}});
                Service::Docker(Daemon::start_with(prefix, settings))
            }
            Engine::Podman => Service::Podman(
                have_programs(&["podman"]).then(|| podman::Service::start(&prefix))?,
            ),
        };
        Some(Self { service, client })
    }

    pub(crate) fn host(&self) -> String {
        match &self.service {
            Service::Docker(daemon) => daemon.host(),
            Service::Podman(service) => service.host(),
        }
    }

    pub(crate) fn client(&self, arguments: &[&str]) -> Command {
        let mut client = Command::new(&self.client);
        client.args(["--host", &self.host()]).args(arguments).stdin(Stdio::null());
        client
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let Ok(all) = self.client(&["ps", "--quiet"]).output() else { return };
        let all = String::from_utf8_lossy(&all.stdout);
        self.client(&["rm", "--force"]).args(all.lines()).output().ok();
    }
}

/// Returns the path of a file in this directory of the source.
pub(super) fn source(file: &str) -> String {
    format!("{}/tests/integration/files/{file}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub(super) fn succeed(command: &mut Command) -> String {
    let output = output_within(TIMEOUT, command);
    assert!(output.status.success(), "{:?}: {}", command.get_args(), describe(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
