//! Three complete servers in this process. Each has a runtime, a data directory and a clock of its own.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
    time::Instant,
};

use knot_backups::{bucket::Location, cuts::Kit};
use knot_core::clock::Skew;
use knot_server::node::{self, End, Stop};
use knot_server_operations::{
    config::{Config, Flags},
    control::{self, BackupRequest, DataRequest, Reply, Request},
    data::load_identity,
};
use knot_test_support::{
    cluster::Forwarder,
    leftovers::{Leftovers, kill_all_below},
    ports::port,
    wait::{TIMEOUT, pause},
};
use tempfile::TempDir;

use super::engine::Belongings;

pub(crate) const SERVERS: [&str; 3] = ["alpha", "beta", "gamma"];
/// The stack of each thread, as in `knot-server`. Without optimisation, a start on Docker overflows the default.
const STACK_SIZE: usize = 8 << 20;

/// Polls `attempt` until it succeeds. Returns its last error if that takes too long.
pub(crate) async fn until<T>(
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < TIMEOUT / 3 => tokio::time::sleep(pause(started)).await,
            result => return result,
        }
    }
}

/// The ports of each server, one for HTTP and QUIC, and one for metrics. One story after another uses them.
#[derive(Clone, Copy)]
pub(crate) struct Ports([[u16; 2]; 3]);

impl Ports {
    pub(crate) fn new() -> Self {
        Self(SERVERS.map(|_| [port(), port()]))
    }
}

pub(crate) struct Server {
    pub(crate) config: Config,
    pub(crate) clock: Skew,
    platform: &'static str,
    forwarder: Forwarder,
    running: Option<(Stop, JoinHandle<Result<End, node::Error>>)>,
}

impl Server {
    fn new(data: PathBuf, name: &str, [port, metrics]: [u16; 2], has_docker: bool) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let forwarder = Forwarder::new(address);
        // Isolation needs the server's own program as a launcher.
        let settings = format!(
            "name = '{name}'\nhttp = {{ listen = '{address}', drain_seconds = 0 }}\n\
             quic = {{ listen = '{address}', advertise = '{}' }}\nmetrics.listen = '127.0.0.1:{metrics}'\n\
             spaces.stop_grace_seconds = 1\nlocal.isolation = 'none'\n\
             ssh.enabled = false\ndocker.enabled = {has_docker}\npodman.enabled = false\n",
            forwarder.address
        );
        fs::create_dir(&data).unwrap();
        fs::write(data.join("knot.toml"), settings).unwrap();
        let config = Config::load(&Flags { data: Some(data), ..Flags::default() }).unwrap();
        let platform = if has_docker { "docker" } else { "local" };
        Self { config, clock: Skew::default(), platform, forwarder, running: None }
    }

    fn spawn(&mut self) {
        let (config, clock, stop) = (self.config.clone(), self.clock.clone(), Stop::default());
        let requests = stop.clone();
        let run = move || {
            clock.apply_to_this_thread();
            let mut runtime = tokio::runtime::Builder::new_multi_thread();
            runtime.worker_threads(2).thread_stack_size(STACK_SIZE);
            runtime.on_thread_start(move || clock.apply_to_this_thread());
            runtime.enable_all().build().unwrap().block_on(Box::pin(node::run(&config, &requests)))
        };
        self.running =
            Some((stop, thread::Builder::new().stack_size(STACK_SIZE).spawn(run).unwrap()));
    }

    pub(crate) async fn start(&mut self) {
        let serves = until(async || {
            // A child that another thread has just forked may hold the ports of the last run.
            if let Some((_, ended)) = self.running.take_if(|(_, thread)| thread.is_finished()) {
                return Err(format!("{:?}", ended.join().unwrap()));
            }
            if self.running.is_none() {
                self.spawn();
            }
            match self.control(Request::Status).await? {
                Reply::Status(status)
                    if status.platforms.iter().any(|one| one == self.platform) =>
                {
                    Ok(())
                }
                reply => Err(format!("{reply:?}")),
            }
        });
        serves.await.unwrap();
    }

    /// Stops the server. Its spaces keep running.
    pub(crate) fn stop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            stop.hurry.cancel();
            thread.join().unwrap().ok();
        }
    }

    /// Ends the server and its spaces, and deletes everything except its settings.
    pub(super) fn lose_disk(&mut self) {
        self.stop();
        let data = &self.config.data;
        kill_all_below(data);
        let settings = fs::read(data.join("knot.toml")).unwrap();
        fs::remove_dir_all(data).unwrap();
        fs::create_dir(data).unwrap();
        fs::write(data.join("knot.toml"), settings).unwrap();
    }

    pub(crate) async fn control(&self, request: Request) -> Result<Reply, String> {
        control::request(&self.config.data, &request).await.map_err(|error| error.to_string())
    }
}

pub(crate) struct Cluster {
    pub(crate) servers: [Server; 3],
    /// Its things on the engine, if its spaces are containers.
    pub(super) belongings: Option<Belongings>,
    _leftovers: Leftovers,
    directory: TempDir,
}

impl Cluster {
    /// Starts three linked servers with a backup store.
    pub(crate) async fn start(ports: Ports, has_docker: bool) -> Self {
        let cluster = Self::without_store(ports, has_docker).await;
        let (store, first) = (cluster.path("store"), &cluster.servers[0]);
        let identity = load_identity(&first.config.data).unwrap();
        fs::create_dir(&store).unwrap();
        let store = Location { url: store.to_str().unwrap().to_owned(), options: BTreeMap::new() };
        let kit = Kit::generate(&identity, store.clone()).unwrap();
        let keys = [(kit.recipient().unwrap(), "kit".to_owned())].into();
        first
            .control(Request::Data(DataRequest::Backups(BackupRequest::SetUp(store, keys))))
            .await
            .unwrap();
        cluster
    }

    /// Starts three linked servers.
    pub(super) async fn without_store(ports: Ports, has_docker: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let new = |n: usize| {
            Server::new(directory.path().join(SERVERS[n]), SERVERS[n], ports.0[n], has_docker)
        };
        let servers = [0, 1, 2].map(new);
        let mut cluster = Self {
            servers,
            belongings: None,
            _leftovers: Leftovers::below(directory.path()),
            directory,
        };
        let first = &mut cluster.servers[0];
        node::init(&first.config, node::ClusterOptions::default()).await.unwrap();
        let identity = load_identity(&first.config.data).unwrap();
        cluster.belongings = has_docker.then(|| Belongings::of(identity.cluster));
        first.start().await;
        cluster.join(1, 0).await;
        cluster.join(2, 0).await;
        cluster.wait_for_links().await.unwrap();
        cluster
    }

    /// Joins a server without data through a member, and starts it.
    pub(super) async fn join(&mut self, n: usize, through: usize) {
        let member = &self.servers[through];
        let Ok(Reply::JoinToken(token)) = member.control(Request::JoinToken).await else {
            panic!("no join token")
        };
        let (address, token) = (member.config.quic_listen, token.parse().unwrap());
        node::join_cluster(&self.servers[n].config, address, &token).await.unwrap();
        self.servers[n].start().await;
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Cuts a server off from its peers, or ends that. Agents still reach it.
    pub(crate) fn set_cut_off(&self, n: usize, is_cut_off: bool) {
        let one = &self.servers[n];
        for other in &self.servers {
            one.forwarder.set_blocked(other.config.quic_listen.port(), is_cut_off);
            other.forwarder.set_blocked(one.config.quic_listen.port(), is_cut_off);
        }
    }

    pub(crate) async fn wait_for_links(&self) -> Result<(), String> {
        for server in &self.servers {
            let is_linked = until(async || match server.control(Request::Status).await? {
                Reply::Status(status) if status.linked.len() == 2 => Ok(()),
                reply => Err(format!("{} lacks a link: {reply:?}", server.config.name)),
            });
            is_linked.await?;
        }
        Ok(())
    }

    /// Returns whether the disk of a server has a file of this name.
    pub(crate) fn holds(&self, name: &str) -> bool {
        fn search(directory: &Path, name: &str) -> bool {
            fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
                let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
                entry.file_name() == name || (is_directory && search(&entry.path(), name))
            })
        }
        self.servers.iter().any(|server| search(&server.config.data, name))
            || self.belongings.as_ref().is_some_and(|belongings| belongings.hold(name))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.servers
            .iter()
            .flat_map(|server| &server.running)
            .for_each(|(stop, _)| stop.hurry.cancel());
        self.servers.iter_mut().for_each(Server::stop);
    }
}
