//! Two servers on machines of their own, with an [`Internet`] and a git host. Only `alpha` runs spaces.

use std::ops::Deref;

use knot_test_support::{
    cluster::{TestCluster, offers},
    daemon::Daemon,
    engine::{have_programs, labelled, remove_labelled},
    forge::Forge,
    images::import_base,
    internet::{Internet, NAME_SERVER, PUBLIC},
    namespaces::Switch,
    podman,
    user::User,
    wait::eventually,
};
use serde_json::{Value, json};

pub(super) const HOME: usize = 0;
/// The server that gets the requests.
pub(super) const ENTRANCE: usize = 1;
const IMAGE: &str = "localhost/base:1";

pub(super) struct World {
    pub(super) cluster: TestCluster,
    pub(super) forge: Forge,
    pub(super) internet: Internet,
    admin: User,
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
        let prefix = [switch.prefix(HOME), internet.prefix()].concat();
        let docker = (platform == "docker")
            .then(|| Daemon::start_with(switch.prefix(HOME), json!({"dns": [NAME_SERVER]})));
        let podman = (platform == "podman").then(|| podman::Service::start(&prefix));
        let engine =
            docker.as_ref().map(Daemon::host).or(podman.as_ref().map(podman::Service::host));
        let cluster = TestCluster::start_custom(2, |n, server| {
            server.run_after(internet.prefix());
            server.place_on(&switch, n);
            server.use_engine(if n == HOME { platform } else { "none" }, engine.clone());
            let is_local = n == HOME && platform == "local";
            let local = if is_local { "isolation = 'full'" } else { "enabled = false" };
            let first = format!("volume_retention_hours = 0\n[local]\n{local}\n");
            server.settings.insert_str(0, &first);
        });
        if engine.is_some() {
            import_base(engine.as_deref(), IMAGE);
        }
        cluster.wait_for_servers("the platform", |one| {
            one["name"] != "alpha" || offers(one, platform)
        });
        cluster.allow(ENTRANCE, "mount:/usr");
        let mut admin = cluster.user(ENTRANCE);
        admin.home = cluster.directory.path().to_owned();
        let world = Self {
            admin,
            cluster,
            forge,
            internet,
            platform,
            engine,
            _engines: (docker, podman),
            _switch: switch,
        };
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

    /// Creates a confined token of the admin with these options.
    pub(super) fn confined_token(&self, name: &str, options: &str) -> String {
        self.knot(&format!("token create {name} --confined {options}")).trim().to_owned()
    }

    /// Waits until the engine has no container and no volume of a space.
    pub(super) fn wait_for_empty_engine(&self) {
        let label = self.cluster.label();
        eventually("the engine to be empty", || {
            let all = |kind, label: &str| labelled(self.engine.as_deref(), kind, label);
            let agents = all("volume", "knot.agent");
            (all("container", &label).is_empty() && all("volume", &label) == agents).then_some(())
        });
    }
}

impl Deref for World {
    type Target = User;

    fn deref(&self) -> &User {
        &self.admin
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let label = self.cluster.label();
        self.cluster.servers.clear();
        if let Some(engine) = &self.engine {
            remove_labelled(Some(engine), &[label]);
        }
    }
}
