//! Two servers on machines of their own, with an [`Internet`] and a git host. Only `alpha` runs spaces.

use std::process::{Command, Output};

use knot_core::net::identity::Identity;
use knot_test_support::{
    commands::describe,
    daemon::Daemon,
    engine::{have_programs, labelled, remove_labelled},
    forge::Forge,
    images::import_base,
    internet::{Internet, NAME_SERVER, PUBLIC},
    namespaces::Switch,
    podman,
    wait::eventually,
};
use reqwest::Method;
use serde_json::{Value, json};

use crate::{machine::fixture::output, three::fixture::TestCluster};

pub(super) const HOME: usize = 0;
/// The server that gets the requests.
pub(super) const ENTRANCE: usize = 1;
const IMAGE: &str = "localhost/base:1";

pub(super) struct World {
    pub(super) cluster: TestCluster,
    pub(super) forge: Forge,
    pub(super) internet: Internet,
    platform: &'static str,
    /// The address of the engine, unless spaces are local.
    engine: Option<String>,
    _engines: (Option<Daemon>, Option<podman::Service>),
    _switch: Switch,
}

impl World {
    /// Starts it with the templates `open`, and `sandbox`, which reaches only the git host and the packages.
    pub(super) fn start(platform: &'static str) -> Option<Self> {
        let needed = [
            "/usr/bin/curl",
            "/usr/bin/npm",
            "/usr/bin/pip3",
            "/bin/busybox",
            "openssl",
            "dockerd",
            "podman",
        ];
        let switch = have_programs(&needed).then(Switch::enter)??;
        let internet = Internet::start(&switch);
        let forge = Forge::start(PUBLIC)?;
        let prefix = |n| [switch.prefix(n), internet.prefix()].concat();
        let docker = (platform == "docker")
            .then(|| Daemon::start_with(switch.prefix(HOME), json!({"dns": [NAME_SERVER]})));
        let podman = (platform == "podman").then(|| podman::Service::start(&prefix(HOME)));
        let engine =
            docker.as_ref().map(Daemon::host).or(podman.as_ref().map(podman::Service::host));
        let cluster = TestCluster::start_custom(2, |n, server| {
            let address = |port| format!("10.0.0.{}:{port}", n + 1).parse().unwrap();
            (server.http, server.quic) = (address(3000), address(7300));
            server.program = [prefix(n), vec![crate::SERVER.to_owned()]].concat();
            server.set("KNOT_QUIC_ADVERTISE", server.quic);
            server.set("KNOT_HTTP_ALLOW_PLAIN", true);
            let section = |name| match &engine {
                _ if n != HOME || name != platform => format!("[{name}]\nenabled = false\n"),
                Some(host) => format!("[{name}]\nhost = '{host}'\n"),
                None => "[local]\nisolation = 'full'\n".to_owned(),
            };
            server.settings = format!(
                "volume_retention_hours = 0\n{}",
                ["docker", "podman", "local"].map(section).concat()
            );
        });
        if engine.is_some() {
            import_base(engine.as_deref(), IMAGE);
        }
        let world = Self {
            cluster,
            forge,
            internet,
            platform,
            engine,
            _engines: (docker, podman),
            _switch: switch,
        };
        eventually("the platform", || {
            let servers = world.cluster.get(ENTRANCE, "/servers").ok()["servers"].take();
            let has = |server: &&Value| {
                server["platforms"].as_array().is_some_and(|all| all.contains(&json!(platform)))
            };
            servers.as_array()?.iter().find(has).map(drop)
        });
        world.cluster.try_request(ENTRANCE, Method::PUT, "/host-policy/mount:%2Fusr", None)?.ok();
        world.apply("open", json!("any"));
        world.apply("sandbox", json!(["git.example", "*.packages.example:443"]));
        Some(world)
    }

    pub(super) fn apply(&self, name: &str, outgoing: Value) {
        let mut file = json!({
            "name": name, "platform": self.platform, "any_port": true, "repositories": [self.repository("team")], "outgoing": outgoing,
            "backup": {"enabled": false}, "environment": {"CERTIFICATE": self.internet.certificate},
        });
        if self.engine.is_some() {
            // The programs are those of this machine, as in a local space. The image's user is root.
            (file["image"], file["mounts"], file["persist"]) =
                (json!(IMAGE), json!({"/usr": "/usr:ro"}), json!("all"));
            // A test fills it.
            file["shm_size"] = json!("64m");
        }
        self.cluster.apply(ENTRANCE, &file.to_string());
    }

    /// Returns the address of a repository by the name of its host.
    pub(super) fn repository(&self, path: &str) -> String {
        self.forge.url(path).replace(&PUBLIC.to_string(), "git.example")
    }

    /// Returns `knot` with a token.
    pub(super) fn command(&self, token: &str) -> Command {
        let mut knot = self.cluster.client(ENTRANCE);
        knot.env("KNOT_TOKEN", token).env("HOME", self.cluster.directory.path());
        knot
    }

    /// Runs `knot` as the admin, and returns its stdout. It must succeed.
    #[track_caller]
    pub(super) fn knot(&self, line: &str) -> String {
        self.knot_as(&self.cluster.token(), line)
    }

    #[track_caller]
    pub(super) fn knot_as(&self, token: &str, line: &str) -> String {
        stdout(output(self.command(token).args(line.split(' '))))
    }

    /// Creates a confined token of the admin with these options.
    pub(super) fn confined_token(&self, name: &str, options: &str) -> String {
        self.knot(&format!("token create {name} --confined {options}")).trim().to_owned()
    }

    pub(super) fn try_shell(&self, space: &str, script: &str) -> Output {
        output(
            self.command(&self.cluster.token())
                .args(["space", "exec", space, "--", "sh", "-ec", script]),
        )
    }

    #[track_caller]
    pub(super) fn shell(&self, space: &str, script: &str) -> String {
        stdout(self.try_shell(space, script))
    }

    /// Waits until the engine has no container and no volume of a space.
    pub(super) fn wait_for_empty_engine(&self) {
        let label = self.label();
        eventually("the engine to be empty", || {
            let all = |kind, label: &str| labelled(self.engine.as_deref(), kind, label);
            let agents = all("volume", "knot.agent");
            (all("container", &label).is_empty() && all("volume", &label) == agents).then_some(())
        });
    }

    fn label(&self) -> String {
        format!(
            "knot.cluster={}",
            Identity::load(&self.cluster.servers[HOME].data).unwrap().cluster
        )
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let label = self.label();
        self.cluster.servers.clear();
        if let Some(engine) = &self.engine {
            remove_labelled(Some(engine), &[label]);
        }
    }
}

#[track_caller]
fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", describe(&output));
    String::from_utf8(output.stdout).unwrap()
}
