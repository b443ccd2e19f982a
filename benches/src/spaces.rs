//! Spaces on real servers: the time until a command has run in a new one, compared with the
//! engine's own client; creating a thousand through three servers; and editing a template that ten
//! thousand running spaces use.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use knot_core::{
    clock::Timestamp,
    id::Author,
    model::{self, DesiredState, ObservedState, Placement, Space, SpaceStatus, Template},
    replica::Service,
    schema::Edit,
    store::sqlite::SqliteStore,
};
use reqwest::Client;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::{
    BenchResult,
    figures::{Times, format_ms, print_ratio},
    local::SERVER,
    usage::{self, megabytes},
};

const SHELL_ROUNDS: usize = 20;
const CREATED_SPACES: usize = 1_000;
const MAX_CONCURRENT_REQUESTS: usize = 32;
const RUNNING_SPACES: usize = 10_000;
/// Timeout for every wait. Nothing slower is worth measuring.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn measure() -> BenchResult<()> {
    let cluster = starts()?;
    cluster.create_many().await?;
    drop(cluster);
    template_change().await
}

/// Measures the time until a command has run in a new space.
pub(crate) fn starts() -> BenchResult<Cluster> {
    println!("Spaces, through three servers of `knot-server dev`");
    let cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\n")?;
    let local = cluster.shells("plain")?;
    local.print("  create and start a space, run `true` in it: local");
    if let Some(image) = Image::build()? {
        cluster.apply("boxed", &format!("platform: docker\nimage: {}\n", image.0))?;
        let docker = cluster.shells("boxed")?;
        docker.print("  the same: docker");
        let mut docker_run = Times::default();
        for _ in 0..SHELL_ROUNDS {
            let began = Instant::now();
            run(Command::new("docker").args(["run", "--rm", &image.0, "/bin/busybox", "true"]))?;
            docker_run.add(began);
        }
        docker_run.print("  `docker run` of the same image");
        print_ratio(
            "  docker / `docker run`, ratio of medians",
            docker.median(),
            docker_run.median(),
        );
    }
    Ok(cluster)
}

/// Edits a template that ten thousand running spaces of this server use.
async fn template_change() -> BenchResult<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("knot.db");
    let (service, replica) =
        Service::start(SERVER, model::schema(), Box::new(SqliteStore::open(&path)?))?;
    let author = Author::Server(SERVER);
    let template = replica
        .create(author, |edit: &mut Edit<'_, Template>| {
            edit.set(Template::name, "plain".to_owned());
            Ok(())
        })
        .await?
        .id;
    let config_hash = replica.get(template).ok_or("no template")?.config_hash();
    for n in 0..RUNNING_SPACES {
        let space = replica
            .create(author, move |edit: &mut Edit<'_, Space>| {
                edit.set(Space::name, format!("space-{n}"));
                edit.set(Space::template, template);
                edit.set(Space::desired, DesiredState::Running);
                edit.set(Space::placement, Placement { term: 1, server: SERVER });
                Ok(())
            })
            .await?
            .id;
        let status = SpaceStatus {
            state: ObservedState::Running,
            since: Timestamp::now(),
            config_hash: config_hash.clone(),
            ..SpaceStatus::default()
        };
        replica.publish_record(space, &status).await?;
    }
    let io_counters = || std::fs::read_to_string("/proc/self/io");
    let before = io_counters()?;
    let (began, used) = (Instant::now(), usage::cpu_time()?);
    replica
        .edit(template, author, |edit| {
            edit.set(Template::image, "debian:13".to_owned());
            Ok(())
        })
        .await?;
    let edited = began.elapsed();
    let config_hash = replica.get(template).ok_or("no template")?.config_hash();
    let outdated = replica
        .list::<Space>()
        .iter()
        .filter_map(|space| replica.record::<SpaceStatus>(space.id(), SERVER))
        .filter(|status| {
            status.state == ObservedState::Running && status.config_hash != config_hash
        })
        .count();
    let found = began.elapsed();
    println!("Editing a template that {RUNNING_SPACES} running spaces use");
    println!(
        "  edit: {}; all {outdated} found to be outdated after {}",
        format_ms(edited),
        format_ms(found)
    );
    println!(
        "  written to disk: {} bytes; CPU time: {:?}",
        bytes_written(&io_counters()?)? - bytes_written(&before)?,
        usage::cpu_time()? - used
    );
    service.stop().await;
    Ok(())
}

fn bytes_written(io: &str) -> BenchResult<u64> {
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(line.ok_or("no write_bytes")?.parse()?)
}

/// Servers of `knot-server dev`, and a client for them.
pub(crate) struct Cluster {
    directory: TempDir,
    dev: Child,
    servers: Vec<Value>,
    /// The servers that were restarted.
    started: Vec<Child>,
    pub(crate) token: String,
    pub(crate) password: String,
    http: Client,
}

impl Cluster {
    pub(crate) fn start() -> BenchResult<Self> {
        Self::with_servers(3)
    }

    pub(crate) fn with_servers(count: usize) -> BenchResult<Self> {
        Self::run_by(Command::new(program("knot-server")?), count)
    }

    /// Starts servers with a command that takes the arguments of `knot-server`.
    pub(crate) fn run_by(mut command: Command, count: usize) -> BenchResult<Self> {
        let directory = tempfile::tempdir()?;
        let mut dev = command
            .args(["dev", "--json", "--servers", &count.to_string(), "--data"])
            .arg(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(dev.stdout.take().ok_or("no output")?).read_line(&mut line)?;
        let up: Value = serde_json::from_str(&line)?;
        let servers = up.get("servers").and_then(Value::as_array).cloned().ok_or("no servers")?;
        let token = up.pointer("/admin/token").and_then(Value::as_str).ok_or("no token")?;
        let password =
            up.pointer("/admin/password").and_then(Value::as_str).ok_or("no password")?;
        let (token, password, started) = (token.to_owned(), password.to_owned(), Vec::new());
        Ok(Self { directory, dev, servers, started, token, password, http: Client::new() })
    }

    /// Creates many spaces through all servers in turn, and waits until every server lists the same
    /// ones.
    async fn create_many(&self) -> BenchResult<()> {
        let before = self.resident()?;
        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for n in 0..CREATED_SPACES {
            if tasks.len() == MAX_CONCURRENT_REQUESTS
                && let Some(done) = tasks.join_next().await
            {
                done??;
            }
            let (client, token, url) = (self.http.clone(), self.token.clone(), self.url(n)?);
            tasks.spawn(async move {
                let space = json!({ "name": format!("many-{n}"), "template": "plain" });
                let request = client.post(url).bearer_auth(token).json(&space);
                request.send().await?.error_for_status().map(drop)
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        let created = began.elapsed();
        let lists = loop {
            let mut lists = Vec::new();
            for n in 0..self.servers.len() {
                lists.push(self.list(n).await?);
            }
            let all_equal = lists.iter().all(|list| Some(list) == lists.first());
            if all_equal && lists.iter().all(|list| list.len() >= CREATED_SPACES) {
                break lists;
            }
            if began.elapsed() > TIMEOUT {
                return Err("the servers did not converge in time".into());
            }
        };
        let converged = began.elapsed();
        println!(
            "  {CREATED_SPACES} spaces created, {MAX_CONCURRENT_REQUESTS} concurrent requests: {}; same list on all {} servers {} later, asked in turn",
            format_ms(created),
            lists.len(),
            format_ms(converged - created)
        );
        for (server, (before, after)) in before.into_iter().zip(self.resident()?).enumerate() {
            println!(
                "  resident memory of server {}: {} before, {} after",
                server + 1,
                megabytes(before),
                megabytes(after)
            );
        }
        Ok(())
    }

    /// Returns the directory with all data of the cluster.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a field that `dev` has printed for a server, such as `name` or `data`.
    pub(crate) fn field(&self, n: usize, field: &str) -> BenchResult<&str> {
        let server = self.servers.get(n % self.servers.len().max(1));
        Ok(server.and_then(|server| server.get(field)?.as_str()).ok_or("no such field")?)
    }

    /// Returns the process id of a server.
    pub(crate) fn pid(&self, n: usize) -> BenchResult<String> {
        Ok(self.servers.get(n).and_then(|server| server.get("pid")).ok_or("no pid")?.to_string())
    }

    /// Sends a signal to a server, and returns its process id.
    pub(crate) fn signal(&self, n: usize, signal: &str) -> BenchResult<u64> {
        let pid =
            self.servers.get(n).and_then(|server| server.get("pid")?.as_u64()).ok_or("no pid")?;
        run(Command::new("kill").args([signal, &pid.to_string()])).map(|()| pid)
    }

    /// Kills a server, as a power failure would. Call [`Cluster::restart`] afterwards.
    pub(crate) fn kill(&mut self, n: usize) -> BenchResult<()> {
        let pid = self.signal(n, "-KILL")?;
        // A child of this process remains a zombie until it is waited for.
        let own = self.started.iter().position(|child| u64::from(child.id()) == pid);
        if let Some(mut child) = own.map(|index| self.started.swap_remove(index)) {
            child.wait()?;
        }
        Ok(())
    }

    /// Restarts a killed server, as an operator would.
    pub(crate) fn restart(&mut self, n: usize) -> BenchResult<()> {
        let data = self.field(n, "data")?.to_owned();
        let child = Command::new(program("knot-server")?)
            .args(["run", "--http-drain-seconds=5", "--data", &data])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        if let Some(server) = self.servers.get_mut(n) {
            server["pid"] = child.id().into();
        }
        self.started.push(child);
        Ok(())
    }

    /// Runs the only server without `dev`, which would stop its spaces when it is killed.
    pub(crate) fn leave_dev(&mut self) -> BenchResult<()> {
        self.kill(0)?;
        self.dev.wait()?;
        self.restart(0)
    }

    /// Requests a path of a server's API.
    pub(crate) async fn get(&self, n: usize, path: &str) -> BenchResult<Value> {
        let url = format!("{}/api/v1{path}", self.address(n)?);
        let request = self.http.get(url).bearer_auth(&self.token).timeout(TIMEOUT);
        Ok(request.send().await?.error_for_status()?.json().await?)
    }

    fn address(&self, n: usize) -> BenchResult<&str> {
        self.field(n, "http")
    }

    /// Returns the address that the n-th server listens on for HTTP.
    pub(crate) fn socket_address(&self, n: usize) -> BenchResult<SocketAddr> {
        Ok(self
            .address(n)?
            .trim_start_matches("http://")
            .replace("localhost", "127.0.0.1")
            .parse()?)
    }

    pub(crate) fn url(&self, n: usize) -> BenchResult<String> {
        Ok(format!("{}/api/v1/spaces", self.address(n)?))
    }

    /// Creates a `knot` command that uses the n-th server.
    pub(crate) fn knot(&self, n: usize) -> BenchResult<Command> {
        let mut knot = Command::new(self.directory.path().join("bin/knot"));
        knot.env("KNOT_URL", self.address(n)?).env("KNOT_TOKEN", &self.token);
        knot.env("HOME", self.directory.path()).stdin(Stdio::null());
        Ok(knot)
    }

    pub(crate) fn apply(&self, name: &str, fields: &str) -> BenchResult<()> {
        let file = self.directory.path().join("template.yaml");
        std::fs::write(&file, format!("name: {name}\n{fields}"))?;
        run(self.knot(0)?.args(["template", "apply"]).arg(&file))
    }

    /// Creates a space on the first server, and waits until it runs.
    pub(crate) fn start_space(&self, name: &str, template: &str) -> BenchResult<()> {
        let create = ["space", "create", name, "--template", template, "--start"];
        run(self.knot(0)?.args(create).args(["--server", self.field(0, "name")?]))
    }

    /// Adds an SSH key to the user.
    pub(crate) fn add_key(&self, file: &Path) -> BenchResult<()> {
        run(self.knot(0)?.args(["key", "add"]).arg(file))
    }

    /// Returns the address of the n-th server's SSH gateway.
    pub(crate) fn ssh(&self, n: usize) -> BenchResult<String> {
        let address = self.servers.get(n).and_then(|server| server.get("ssh")?.as_str());
        Ok(address.ok_or("no SSH address")?.to_owned())
    }

    /// Returns a server that the space's agent is connected to, and one that needs a relay.
    pub(crate) fn gateways(&self, space: &str) -> BenchResult<(usize, usize)> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            let is_direct = |n| -> BenchResult<Option<bool>> {
                let output = self.knot(n)?.args(["--json", "space", "show", space]).output()?;
                let space: Value = serde_json::from_slice(&output.stdout)?;
                Ok(space.pointer("/route/direct").and_then(Value::as_bool))
            };
            let links = (0..self.servers.len())
                .map(is_direct)
                .collect::<BenchResult<Option<Vec<bool>>>>()?;
            let Some(links) = links else { continue };
            // An agent connects to two servers.
            let linked = links.iter().filter(|direct| **direct).count();
            let find = |direct| links.iter().position(|link| *link == direct);
            if let (2, Some(direct), Some(relayed)) = (linked, find(true), find(false)) {
                return Ok((direct, relayed));
            }
        }
        Err(format!("the agent of {space} did not connect to exactly two of three servers").into())
    }

    /// Measures the time from requesting a space to the end of a command in it.
    fn shells(&self, template: &str) -> BenchResult<Times> {
        let mut times = Times::default();
        for n in 0..SHELL_ROUNDS {
            let space = format!("{template}-{n}");
            let began = Instant::now();
            let create = ["space", "create", &space, "--template", template, "--start"];
            run(self.knot(n)?.args(create))?;
            run(self.knot(n + 1)?.args(["space", "exec", &space, "--", "/bin/busybox", "true"]))?;
            times.add(began);
            run(self.knot(n)?.args(["space", "delete", &space]))?;
        }
        Ok(times)
    }

    /// Returns the ids of all spaces, as one server lists them.
    async fn list(&self, n: usize) -> BenchResult<Vec<String>> {
        let request = self.http.get(self.url(n)?).bearer_auth(&self.token);
        let response: Value = request.send().await?.error_for_status()?.json().await?;
        let spaces = response.get("spaces").and_then(Value::as_array).ok_or("no spaces")?;
        let ids = spaces.iter().filter_map(|space| Some(space.get("id")?.as_str()?.to_owned()));
        let mut ids: Vec<_> = ids.collect();
        ids.sort();
        Ok(ids)
    }

    pub(crate) fn resident(&self) -> BenchResult<Vec<u64>> {
        let pids = self.servers.iter().filter_map(|server| server.get("pid")?.as_u64());
        pids.map(|pid| usage::resident_of(&pid.to_string())).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.started.iter_mut().chain([&mut self.dev]) {
            if matches!(child.try_wait(), Ok(None)) {
                Command::new("kill").args(["-INT", &child.id().to_string()]).status().ok();
            }
            child.wait().ok();
        }
    }
}

/// Returns the path of a program that was built along with this one.
pub(crate) fn program(name: &str) -> BenchResult<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    if !path.exists() {
        return Err(format!(
            "{} is missing: run `cargo build --release -p knot-server`",
            path.display()
        )
        .into());
    }
    Ok(path)
}

/// A Docker image that contains only busybox.
struct Image(String);

impl Image {
    fn build() -> BenchResult<Option<Self>> {
        let missing = |what: &str| {
            println!("SKIPPED docker: {what}");
            Ok(None)
        };
        let mut info = Command::new("docker");
        info.arg("info").stdout(Stdio::null()).stderr(Stdio::null());
        if !info.status().is_ok_and(|status| status.success()) {
            return missing("no Docker engine responds");
        }
        let tar = Command::new("tar").args(["-C", "/", "-c", "bin/busybox"]).output()?;
        if !tar.status.success() {
            return missing("/bin/busybox is missing (Debian: busybox-static)");
        }
        let image = Self(format!("knot-bench-{}:1", uuid::Uuid::new_v4().simple()));
        let mut import = Command::new("docker")
            .args(["import", "-", &image.0])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        import.stdin.take().ok_or("no input")?.write_all(&tar.stdout)?;
        match import.wait()?.success() {
            true => Ok(Some(image)),
            false => Err("cannot import the image".into()),
        }
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let mut remove = Command::new("docker");
        remove.args(["rmi", "--force", &self.0]).stdout(Stdio::null()).status().ok();
    }
}

pub(crate) fn run(command: &mut Command) -> BenchResult<()> {
    let output = command.output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(format!("{command:?} failed: {stderr}").into());
    }
    Ok(())
}
