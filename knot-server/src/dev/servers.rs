//! The server processes of `knot-server dev`.

use std::{
    fs::File,
    net::{Ipv4Addr, SocketAddr},
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use clap::{Args as _, FromArgMatches as _};
use knot_cli::eprintln;
use knot_core::net::identity::Identity;
use knot_drivers::config::DriverFlags;
use knot_engine::Platform;
use knot_server_operations::{
    config::{self, Config, Flags},
    control::{self, Reply, Request, Status},
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, ChildStdin, Command},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Error, START_TIMEOUT, UpServer, ports::Ports};
use crate::node;

/// How often to ask a starting server for its status.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a server may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The variable with the first server's QUIC address. The others use the ports after it.
const QUIC_VARIABLE: &str = "KNOT_QUIC_LISTEN";

/// Writes the configuration of a server, and loads it as `knot-server run` does.
///
/// Each start overwrites the file. Each server has its own zone, and stops its spaces when it ends,
/// with a grace of 3 s.
pub(super) fn configure(
    dir: &Path,
    name: &str,
    position: usize,
    ports: &mut Ports,
) -> Result<Config, Error> {
    let data = dir.join(name);
    let file = data.join(config::FILE);
    let failed = |source| Error::File { path: file.clone(), source };
    let flags =
        Flags { data: Some(data.clone()), drivers: inherited_drivers(), ..Flags::default() };
    let before = if file.exists() { Some(Config::load(&flags)?) } else { None };
    let http = ports.http(before.as_ref().map(|before| before.http_listen))?;
    let quic = ports.quic(before.as_ref().map(|before| before.quic_listen.port()))?;
    let ssh = before.as_ref().map(|before| before.ssh_listen).filter(|ssh| ssh.ip().is_loopback());
    let ssh = ports.ssh(ssh)?;
    let metrics = usize::from(config::METRICS_PORT) + position;
    // Ctrl-C must stop everything that `dev` started, including the spaces.
    let text = format!(
        "name = \"{name}\"\nzone = \"{name}\"\n\n[http]\nlisten = \"{http}\"\ndrain_seconds = 0\n\n\
         [metrics]\nlisten = \"127.0.0.1:{metrics}\"\n\n\
         [quic]\nlisten = \"{quic}\"\nadvertise = \"{}\"\n\n[ssh]\nlisten = \"{ssh}\"\n\n[ports]\ndomain = \"localhost\"\n\n[spaces]\nstop_on_exit = true\nstop_grace_seconds = 3\n",
        reachable(quic)
    );
    knot_server_operations::data::make_private(&data).map_err(failed)?;
    knot_core::file::replace(&file, text.as_bytes()).map_err(failed)?;
    Ok(Config::load(&flags)?)
}

/// Returns the settings of drivers that the servers inherit, such as `KNOT_DOCKER_HOST`. Without them, `dev` would ask
/// other engines than its servers use. If a value is invalid, the first server reports that.
pub(super) fn inherited_drivers() -> DriverFlags {
    let matches =
        DriverFlags::augment_args(clap::Command::new("run")).try_get_matches_from(["run"]);
    matches.and_then(|matches| DriverFlags::from_arg_matches(&matches)).unwrap_or_default()
}

/// Returns the address in [`QUIC_VARIABLE`]. If the value is invalid, the first server reports that.
pub(super) fn inherited_quic() -> Option<SocketAddr> {
    let address = config::values::quic_address(&std::env::var(QUIC_VARIABLE).ok()?).ok();
    address.filter(|address| address.port() != 0)
}

/// Returns a server's address for clients on this machine.
fn reachable(listen: SocketAddr) -> SocketAddr {
    match listen.ip().is_unspecified() {
        true => SocketAddr::from((Ipv4Addr::LOCALHOST, listen.port())),
        false => listen,
    }
}

/// The running servers. Dropping this kills them.
#[derive(Debug, Default)]
pub(super) struct Running(Vec<Server>);

#[derive(Debug)]
struct Server {
    config: Config,
    child: Child,
    /// Standard input of the process: the server stops when it closes. Kept apart from `child`,
    /// because `Child::wait` would close it.
    _input: Option<ChildStdin>,
    pid: u32,
    /// Whether the process has ended and this was reported.
    ended: bool,
}

impl Running {
    /// Joins a new server to the cluster through the first running one.
    pub(super) async fn join(&self, config: &Config) -> Result<(), Error> {
        let Some(first) = self.0.first() else { return Ok(()) };
        if let Reply::JoinToken(token) =
            control::request(&first.config.data, &Request::JoinToken).await?
        {
            let peer = reachable(first.config.quic_listen);
            node::join_cluster(config, peer, &token.parse()?).await?;
        }
        Ok(())
    }

    /// Starts a server and waits until it responds.
    pub(super) async fn start(&mut self, config: Config) -> Result<(), Error> {
        let log = log_path(&config);
        let failed = |source| Error::File { path: log.clone(), source };
        let output = File::options().create(true).append(true).open(&log).map_err(failed)?;
        let not_started = |source| Error::NotStarted { name: config.name.clone(), source };
        let mut child = Command::new(std::env::current_exe().map_err(not_started)?)
            .args(["run", "--until-input-ends", "--data"])
            .arg(&config.data)
            .env_remove("KNOT_CONFIG")
            .envs(inherited_quic().map(|_| (QUIC_VARIABLE, config.quic_listen.to_string())))
            .stdin(Stdio::piped())
            .stdout(output.try_clone().map_err(failed)?)
            .stderr(output)
            // Ctrl-C signals the whole foreground process group. With a group of their own, the
            // servers stop when `dev` tells them to.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(not_started)?;
        let pid = child.id().unwrap_or_default();
        let input = child.stdin.take();
        let mut server = Server { config, child, _input: input, pid, ended: false };
        let result = server.wait_until_up().await;
        self.0.push(server);
        result
    }

    /// Waits until every server has a link to every other one, and knows which platforms it has.
    pub(super) async fn wait_until_linked(&mut self) -> Result<(), Error> {
        let others = self.0.len().saturating_sub(1);
        for server in &mut self.0 {
            let ready =
                |status: &Status| status.linked.len() >= others && !status.platforms.is_empty();
            server.wait_until(ready).await?;
        }
        Ok(())
    }

    /// Returns the first server's container engine, or else `local`, as soon as that server offers both.
    ///
    /// A server lists its platforms one by one, so its list cannot tell that an engine is missing.
    pub(super) async fn best_platform(&mut self) -> Result<Platform, Error> {
        let Some(first) = self.0.first_mut() else { return Ok(Platform::Local) };
        let identity = Identity::load(&first.config.data).map_err(node::InitError::from)?;
        let engine = node::responding_engine(&first.config, &identity).await;
        let platform = engine.unwrap_or(Platform::Local);
        let needed = [platform, Platform::Local].map(|one| one.to_string());
        first.wait_until(|status| needed.iter().all(|one| status.platforms.contains(one))).await?;
        Ok(platform)
    }

    /// Returns the path of a sign-in link, and an API token.
    pub(super) async fn sign_in(&self, user: &str) -> Result<(String, String), Error> {
        let Some(first) = self.0.first() else { return Ok(Default::default()) };
        match control::request(&first.config.data, &Request::SignIn(user.to_owned())).await? {
            Reply::SignIn { path, token } => Ok((path, token)),
            _ => Ok(Default::default()),
        }
    }

    pub(super) fn describe(&self) -> Vec<UpServer> {
        let describe = |server: &Server| UpServer {
            name: server.config.name.clone(),
            http: server.config.http_url.clone(),
            ssh: Some(server.config.ssh_advertise.clone()),
            quic: reachable(server.config.quic_listen),
            data: server.config.data.clone(),
            pid: server.pid,
        };
        self.0.iter().map(describe).collect()
    }

    /// Waits until `stop` is cancelled or all servers have ended. Prints a message for each server
    /// that ends.
    pub(super) async fn wait(&mut self, stop: &CancellationToken) {
        while self.0.iter().any(|server| !server.ended) {
            let ends = self.0.iter_mut().filter(|server| !server.ended).map(|server| {
                Box::pin(async move {
                    let status = server.child.wait().await;
                    server.ended = true;
                    (server.config.name.clone(), server.config.data.clone(), status)
                })
            });
            let ended = futures_util::future::select_all(ends);
            let Some(((name, data, status), ..)) = stop.run_until_cancelled(ended).await else {
                return;
            };
            let how = status.map(describe_end).unwrap_or_else(|error| error.to_string());
            eprintln!(
                "{name} has ended ({how}); restart it with: knot-server run --data {}",
                data.display()
            );
        }
    }

    /// Stops all servers, and kills those that do not stop in time. Then stops the spaces that a
    /// killed server left running, unless a user has restarted that server by hand.
    pub(super) async fn stop(mut self) {
        for server in &self.0 {
            let pid = i32::try_from(server.pid).ok().and_then(Pid::from_raw);
            if let Some(pid) = pid.filter(|_| !server.ended) {
                kill_process(pid, Signal::TERM).ok();
            }
        }
        for server in &mut self.0 {
            let ended = timeout(STOP_TIMEOUT, server.child.wait()).await;
            if ended.is_err() {
                eprintln!(
                    "{} did not stop within {} s: killing it",
                    server.config.name,
                    STOP_TIMEOUT.as_secs()
                );
                server.child.kill().await.ok();
            }
            if !matches!(ended, Ok(Ok(status)) if status.success()) {
                server.stop_leftovers().await;
            }
        }
    }
}

impl Server {
    async fn stop_leftovers(&self) {
        if control::request(&self.config.data, &Request::Status).await.is_ok() {
            return;
        }
        if let Err(why) = node::stop_leftovers(&self.config).await {
            eprintln!("cannot stop the remaining spaces of {}: {why}", self.config.name);
        }
    }

    async fn wait_until_up(&mut self) -> Result<(), Error> {
        self.wait_until(|_| true).await
    }

    /// Waits until the server's status satisfies `is_ready`. Fails if the process ends before that,
    /// or after [`START_TIMEOUT`].
    async fn wait_until(&mut self, is_ready: impl Fn(&Status) -> bool) -> Result<(), Error> {
        let log = log_path(&self.config);
        let not_up = |why: String| Error::NotUp { name: self.config.name.clone(), why, log };
        let data = self.config.data.clone();
        let asked = async {
            loop {
                let answer = control::request(&data, &Request::Status).await;
                if matches!(answer, Ok(Reply::Status(status)) if is_ready(&status)) {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            answer = timeout(START_TIMEOUT, asked) => {
                answer.map_err(|_| not_up(format!(" within {} s", START_TIMEOUT.as_secs())))
            }
            status = self.child.wait() => {
                let how = status.map(describe_end).unwrap_or_else(|error| error.to_string());
                let last = last_line(&log_path(&self.config));
                Err(Error::NotUp {
                    name: self.config.name.clone(),
                    why: format!(" ({how}): {last}"),
                    log: log_path(&self.config),
                })
            }
        }
    }
}

fn describe_end(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("status {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "no status".to_owned(),
    }
}

fn last_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().last().unwrap_or("its log is empty").to_owned()
}

fn log_path(config: &Config) -> PathBuf {
    config.data.join("server.log")
}

#[cfg(test)]
mod tests {
    use super::{Ports, configure};

    #[test]
    fn servers_advertise_the_chosen_quic_port_and_the_following_ones() {
        for (listen, advertised) in [("0.0.0.0", "127.0.0.1"), ("127.0.0.2", "127.0.0.2")] {
            let directory = tempfile::tempdir().unwrap();
            let mut ports = Ports::new(None, format!("{listen}:22210").parse().ok());
            for (position, (name, port)) in [("a", 22_210), ("b", 22_211)].into_iter().enumerate() {
                let config = configure(directory.path(), name, position, &mut ports).unwrap();
                assert_eq!(config.quic_listen.to_string(), format!("{listen}:{port}"));
                assert_eq!(config.quic_advertise, format!("{advertised}:{port}"));
            }
        }
    }
}
