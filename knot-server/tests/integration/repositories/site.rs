//! Clusters with a backup store or with keepers, on each kind of platform.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use knot_core::net::identity::Identity;
use knot_test_support::{
    budget,
    daemon::Daemon,
    engine::{Bridge, have_docker, have_programs, labelled, remove_labelled},
    namespaces::Switch,
    nomad::Nomad,
    podman,
    wait::eventually,
};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

use crate::three::fixture::{Server, TestCluster, path};

/// The value of the variable `SERVER_SECRET` of all servers.
const SERVER_SECRET: &str = "only-the-server-knows";
/// The address of the test on a [`Switch`].
const SWITCH: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 254));

/// A cluster. On drop, all that it has on its engines is removed.
pub(crate) struct Site {
    pub(crate) cluster: TestCluster,
    pub(crate) platform: &'static str,
    /// The address of this test that spaces reach.
    pub(crate) address: IpAddr,
    /// The labels of the things to remove.
    pub(crate) labels: Mutex<Vec<String>>,
    /// The engine of each server that has its own.
    daemons: Vec<Option<Daemon>>,
    _bridge: Option<Bridge>,
    switch: Option<Switch>,
}

impl Site {
    /// Returns a server on Docker that concurrent tests share. They must not stop it, and may only add to its
    /// host policy.
    pub(crate) fn shared() -> Option<Arc<Self>> {
        static SHARED: Mutex<Weak<Site>> = Mutex::new(Weak::new());
        budget::take_engine();
        let mut shared = SHARED.lock();
        let site = shared.upgrade().or_else(|| Self::docker(1))?;
        *shared = Arc::downgrade(&site);
        Some(site)
    }

    /// Starts servers that all use this machine's Docker.
    pub(crate) fn docker(servers: usize) -> Option<Arc<Self>> {
        Self::docker_with(servers, |_| String::new())
    }

    /// Like [`Site::docker`], with further settings, which can name the [address](Site::address) of this test.
    pub(crate) fn docker_with(
        servers: usize,
        settings: impl FnOnce(IpAddr) -> String,
    ) -> Option<Arc<Self>> {
        let bridge = have_docker().then(Bridge::create)?;
        let further = settings(bridge.address);
        let cluster = start(servers, |_, _| {
            "[podman]\nenabled = false\n[ports]\ndomain = 'localhost'\n".to_owned() + &further
        });
        Some(Self::new(cluster, "docker", Some(bridge), None, Vec::new()))
    }

    /// Like [`Site::docker`], with the program of a release.
    pub(crate) fn docker_of_release(servers: usize, program: &str) -> Option<Arc<Self>> {
        let bridge = have_docker().then(Bridge::create)?;
        let cluster = start(servers, |_, server| {
            server.program = vec![program.to_owned()];
            "[podman]\nenabled = false\n".to_owned()
        });
        Some(Self::new(cluster, "docker", Some(bridge), None, Vec::new()))
    }

    pub(crate) fn podman() -> Option<Arc<Self>> {
        let bridge = (have_docker() && have_programs(&["podman"])).then(Bridge::create)?;
        podman::start();
        let settings =
            format!("[docker]\nenabled = false\n[podman]\nhost = '{}'\n", podman::address());
        Some(Self::new(start(1, |_, _| settings.clone()), "podman", Some(bridge), None, Vec::new()))
    }

    pub(crate) fn nomad(nomad: &Nomad) -> Arc<Self> {
        Self::new(start(1, |_, _| nomad.settings()), "nomad", None, None, Vec::new())
    }

    /// Starts each server on a machine of its own, where `docker` gives it an engine. This thread is on their
    /// network until the site is dropped.
    pub(crate) fn machines(servers: usize, platform: &'static str) -> Option<Arc<Self>> {
        Self::machines_with(servers, platform, Daemon::start)
    }

    /// Like [`Site::machines`], with a function that starts an engine behind a prefix.
    pub(crate) fn machines_with(
        servers: usize,
        platform: &'static str,
        start_engine: impl Fn(Vec<String>) -> Daemon,
    ) -> Option<Arc<Self>> {
        Self::on_machines(servers, platform, start_engine, false)
    }

    /// Like [`Site::machines`] on Docker, with keepers in place of the store.
    pub(crate) fn keepers(servers: usize) -> Option<Arc<Self>> {
        Self::on_machines(servers, "docker", Daemon::start, true)
    }

    fn on_machines(
        servers: usize,
        platform: &'static str,
        start_engine: impl Fn(Vec<String>) -> Daemon,
        has_keepers: bool,
    ) -> Option<Arc<Self>> {
        let has_engines = platform == "docker";
        if has_engines && !have_programs(&["dockerd"]) {
            return None;
        }
        let switch = Switch::enter()?;
        let daemon = |n| has_engines.then(|| start_engine(switch.prefix(n)));
        let daemons: Vec<_> = (0..servers).map(daemon).collect();
        let cluster = start(servers, |n, server| {
            let address = |port| format!("10.0.0.{}:{port}", n + 1).parse().unwrap();
            (server.http, server.quic) = (address(3000), address(7300));
            server.program = [switch.prefix(n), vec![crate::SERVER.to_owned()]].concat();
            server.keepers = has_keepers;
            server.set("KNOT_QUIC_ADVERTISE", server.quic);
            server.set("KNOT_HTTP_ALLOW_PLAIN", true);
            let host = daemons[n].as_ref().map(|daemon| format!("host = '{}'", daemon.host()));
            let docker = host.as_deref().unwrap_or("enabled = false");
            format!("[podman]\nenabled = false\n[docker]\n{docker}\n")
        });
        Some(Self::new(cluster, platform, None, Some(switch), daemons))
    }

    fn new(
        cluster: TestCluster,
        platform: &'static str,
        bridge: Option<Bridge>,
        switch: Option<Switch>,
        daemons: Vec<Option<Daemon>>,
    ) -> Arc<Self> {
        let address = bridge.as_ref().map(|bridge| bridge.address);
        let address =
            address.or(switch.as_ref().map(|_| SWITCH)).unwrap_or(Ipv4Addr::LOCALHOST.into());
        let id = Identity::load(&cluster.servers[0].data).unwrap().cluster;
        let labels = Mutex::new(vec![format!("knot.cluster={id}")]);
        let site = Self { cluster, platform, address, labels, daemons, _bridge: bridge, switch };
        if !site.cluster.servers[0].keepers {
            let (store, kit) = (site.path("store"), site.path("kit"));
            fs::create_dir(&store).unwrap();
            site.cluster.servers[0].succeed(&[
                "backup",
                "setup",
                path(&store),
                "--kit",
                path(&kit),
            ]);
        }
        site.allow("sudo");
        site.allow("build");
        for n in 0..site.cluster.servers.len() {
            eventually("all servers to offer the platform", || {
                let listed = site.cluster.get(n, "/servers").ok();
                let has = |server: &Value| {
                    server["platforms"].as_array().unwrap().contains(&json!(platform))
                };
                listed["servers"].as_array().unwrap().iter().all(has).then_some(())
            });
        }
        Arc::new(site)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.cluster.directory.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    /// Adds an element to the host policy.
    pub(crate) fn allow(&self, element: &str) {
        let route = format!("/host-policy/{}", element.replace('/', "%2F"));
        self.cluster.try_request(0, Method::PUT, &route, None).unwrap().ok();
    }

    /// Returns the prefix of commands for the network of each server's machine.
    pub(crate) fn prefixes(&self) -> Vec<Vec<String>> {
        let of_servers =
            |switch: &Switch| (0..self.daemons.len()).map(|n| switch.prefix(n)).collect();
        self.switch.as_ref().map_or_else(|| vec![Vec::new()], of_servers)
    }

    /// Returns the address of the first server's engine, unless it is this machine's Docker.
    pub(crate) fn engine(&self) -> Option<String> {
        match self.daemons.first() {
            Some(daemon) => Some(daemon.as_ref().unwrap().host()),
            None => (self.platform == "podman").then(podman::address),
        }
    }

    /// Returns the data directory of the first server's own engine.
    pub(crate) fn engine_data(&self) -> PathBuf {
        self.daemons[0].as_ref().unwrap().data()
    }

    /// Returns the containers or volumes that the cluster has on that engine.
    pub(crate) fn all(&self, kind: &str) -> Vec<String> {
        labelled(self.engine().as_deref(), kind, &self.labels.lock()[0])
    }

    /// Returns the address of a server's own engine.
    pub(crate) fn engine_of(&self, n: usize) -> String {
        self.daemons[n].as_ref().unwrap().host()
    }

    /// Stops the engine of a machine, and starts it again.
    pub(crate) fn restart_engine(&mut self, n: usize) {
        let daemon = self.daemons[n].as_mut().unwrap();
        daemon.stop();
        daemon.run();
    }

    /// Kills the server of a machine, and deletes its data and its engine.
    pub(crate) fn lose_disk(&mut self, n: usize) {
        self.cluster.kill(n);
        let daemon = self.daemons[n].take().unwrap();
        remove_labelled(Some(&daemon.host()), self.labels.get_mut());
        fs::remove_dir_all(&self.cluster.servers[n].data).unwrap();
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.cluster.servers.clear();
        let labels = self.labels.get_mut().clone();
        if self.switch.is_none() {
            remove_labelled(self.engine().as_deref(), &labels);
        }
        for daemon in self.daemons.iter().flatten() {
            remove_labelled(Some(&daemon.host()), &labels);
        }
    }
}

/// Starts servers. `prepare` returns the sections for the engines of each.
fn start(servers: usize, prepare: impl Fn(usize, &mut Server) -> String) -> TestCluster {
    TestCluster::start_custom(servers, |n, server| {
        server.set("SERVER_SECRET", SERVER_SECRET);
        server.set("KNOT_STORE", "sqlite");
        server.settings = format!("volume_retention_hours = 0\n{}", prepare(n, server));
    })
}
