//! `knot-server dev`: a complete cluster on this machine. Each server is a process with its own
//! database, and they talk QUIC over loopback, as they would over a network.

mod advice;
mod command_link;
mod editor;
mod knot;
mod own_host;
mod ports;
mod repository;
mod servers;
mod shell;
mod template;

use std::{
    io::{self, Read as _, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use knot_cli::eprintln;
use knot_core::net::join::ParseError;
use knot_server_operations::{config, control};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use self::servers::Running;
use crate::node::{self, ClusterOptions, InitError, JoinError};

/// Name of the file that marks a directory of `knot-server dev` and holds its [`State`].
const FILE: &str = "dev.json";
/// How long a server may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of servers.
const MAX_SERVERS: usize = 30;

/// Options of `knot-server dev`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of servers [default: 1, or the number of servers already in the directory]
    #[arg(long, value_name = "N")]
    pub servers: Option<usize>,
    /// Directory for the data of all servers
    #[arg(long, default_value = ".knot", value_name = "DIR")]
    pub data: PathBuf,
    /// HTTP address of the first server; the others use the ports after it [default:
    /// 127.0.0.1:3000]
    #[arg(long, value_name = "ADDR", value_parser = config::values::http_address)]
    pub http: Option<SocketAddr>,
    /// Open a shell in a space at once, and stop everything when it ends
    #[arg(long)]
    pub shell: bool,
    /// Print one line of JSON once all servers are up
    #[arg(long, conflicts_with = "shell")]
    pub json: bool,
}

/// The options of `knot-server dev` that open a repository.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RepositoryOptions {
    /// Allow repositories, add the editor, open this git repository in a space, and print its link
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["shell", "json"])]
    repo: Option<String>,
    /// Download the editor without asking
    #[arg(long, short, requires = "repo")]
    yes: bool,
    /// Take the editor's archive from this file or mirror, unless the cluster has an editor
    #[arg(long, value_name = "FILE|URL", requires = "repo")]
    editor: Option<String>,
    /// Image that clones the repository, and runs it if it has no devcontainer.json [default: that of the
    /// starter `repository`]
    #[arg(long, value_name = "IMAGE", requires = "repo")]
    image: Option<String>,
    /// Also add this element to the host policy, such as registry:HOST (repeatable)
    #[arg(long, value_name = "ELEMENT", requires = "repo")]
    allow: Vec<String>,
}

/// The cluster could not be started. The servers that were started have been stopped again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The number of servers is out of range.
    #[error("invalid --servers {0}: expected 1 to {MAX_SERVERS}")]
    Servers(usize),
    /// The directory is used for something else.
    #[error(
        "{0} is not empty and was not created by `knot-server dev`: use another directory with --data"
    )]
    Folder(PathBuf),
    /// A file cannot be read or written.
    #[error("cannot read or write {path}: {source}")]
    File {
        /// Path of the file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Another `knot-server dev` uses the directory.
    #[error(
        "another `knot-server dev` is running on {0}: stop it, or use another directory with --data"
    )]
    InUse(PathBuf),
    /// The address given with `--http`, or one that follows from it, is in use.
    #[error("{0} is in use: choose another address with --http")]
    AddressTaken(SocketAddr),
    /// There is no free port.
    #[error("found no free port from {0} on")]
    NoPort(SocketAddr),
    /// A server's configuration could not be written or read.
    #[error(transparent)]
    Config(#[from] config::Error),
    /// The first server could not be initialised.
    #[error("{0}")]
    Init(#[source] Box<InitError>),
    /// Another server could not join.
    #[error("{0}")]
    Join(#[source] Box<JoinError>),
    /// A server returned an invalid join token.
    #[error(transparent)]
    Token(#[from] ParseError),
    /// A server process could not be started.
    #[error("cannot start {name}: {source}; if the program's file was replaced, try again")]
    NotStarted {
        /// The server's name.
        name: String,
        /// The cause.
        source: io::Error,
    },
    /// A server process was started, but the server did not come up.
    #[error("{name} did not start{why}: see {log}")]
    NotUp {
        /// The server's name.
        name: String,
        /// The cause or the time limit, with its own punctuation in front.
        why: String,
        /// The server's log file.
        log: PathBuf,
    },
    /// A control request to a server failed.
    #[error(transparent)]
    Control(#[from] control::Error),
    /// No space could be created for the repository of `--repo`.
    #[error("cannot open the repository: {0}")]
    Repository(String),
}

impl From<InitError> for Error {
    fn from(error: InitError) -> Self {
        Self::Init(Box::new(error))
    }
}

impl From<JoinError> for Error {
    fn from(error: JoinError) -> Self {
        Self::Join(Box::new(error))
    }
}

/// Content of [`FILE`]: the admin's password, and the names of the servers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct State {
    password: String,
    servers: Vec<String>,
}

/// The output of `--json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Up {
    /// The running servers.
    pub servers: Vec<UpServer>,
    /// The account to sign in with.
    pub admin: UpAdmin,
    /// Directory that contains the `knot` command; `None` if it could not be created.
    pub bin: Option<PathBuf>,
}

/// A running server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpServer {
    /// The server's name.
    pub name: String,
    /// The server's URL.
    pub http: String,
    /// Address of the server's SSH gateway, if it has one.
    pub ssh: Option<String>,
    /// The server's QUIC address.
    pub quic: SocketAddr,
    /// The server's data directory.
    pub data: PathBuf,
    /// The server's process id.
    pub pid: u32,
}

/// The account to sign in with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpAdmin {
    /// The user name.
    pub user: String,
    /// The password.
    pub password: String,
    /// An API token.
    pub token: String,
}

/// Starts a cluster and waits until `stop` is cancelled. Then stops the servers that it started.
///
/// `cluster` applies if the directory has no cluster yet. If the options name a repository, the
/// output ends with a link to its space.
pub async fn run(
    options: Options,
    cluster: ClusterOptions,
    wanted_repository: RepositoryOptions,
    stop: CancellationToken,
) -> Result<(), Error> {
    // First, so that a mistyped address changes nothing. clap's message would quote a password in it.
    let address = wanted_repository.repo.as_deref().map(repository::parse).transpose();
    let address = address.map_err(|why| Error::Repository(why.to_string()))?;
    if let Some(address) = &address {
        own_host::check_loopback(&address.url).await.map_err(Error::Repository)?;
    }
    let dir = std::path::absolute(&options.data)
        .map_err(|source| Error::File { path: options.data.clone(), source })?;
    let _lock = lock(&dir)?;
    let state = read_state(&dir)?;
    let known = state.as_ref().map_or(0, |state| state.servers.len());
    let wanted = options.servers.unwrap_or(known.max(1));
    if !(1..=MAX_SERVERS).contains(&wanted) {
        return Err(Error::Servers(wanted));
    }
    let mut running = Running::default();
    let start = async {
        let state = state.unwrap_or_default();
        let (up, path) = bring_up(&dir, state, wanted, options.http, cluster, &mut running).await?;
        let Some(address) = &address else {
            return Ok((up, path, None));
        };
        let platform = running.best_platform().await?;
        let request = repository::Request { address, options: &wanted_repository };
        let opened = request.open(&up, platform).await?;
        Ok::<_, Error>((up, path, Some(opened)))
    };
    let up = tokio::select! {
        up = Box::pin(start) => up,
        () = stop.cancelled() => {
            running.stop().await;
            return Ok(());
        }
    };
    match up {
        Ok((up, path, opened)) => {
            announce(&options, &up, &path, opened.as_ref());
            if options.shell {
                if let Some(Err(error)) = stop.run_until_cancelled(shell::open(&up)).await {
                    eprintln!("cannot open a shell: {error}");
                }
            } else {
                running.wait(&stop).await;
            }
            running.stop().await;
            Ok(())
        }
        Err(error) => {
            running.stop().await;
            Err(error)
        }
    }
}

async fn bring_up(
    dir: &Path,
    mut state: State,
    wanted: usize,
    http: Option<SocketAddr>,
    cluster: ClusterOptions,
    running: &mut Running,
) -> Result<(Up, String), Error> {
    let mut ports = ports::Ports::new(http, servers::inherited_quic());
    for n in 1..=wanted.max(state.servers.len()) {
        let name = state.servers.get(n - 1).cloned().unwrap_or_else(|| format!("knot-{n}"));
        let config = servers::configure(dir, &name, n - 1, &mut ports)?;
        if state.servers.len() < n {
            if n == 1 {
                state.password = node::init(&config, cluster).await?.password;
            } else {
                running.join(&config).await?;
            }
            state.servers.push(name);
            write_state(dir, &state)?;
        }
        running.start(config).await?;
    }
    running.wait_until_linked().await?;
    let (path, token) = running.sign_in("admin").await?;
    let admin = UpAdmin { user: "admin".to_owned(), password: state.password, token };
    let bin = command_link::create(dir).inspect_err(|error| {
        let link = dir.join("bin/knot");
        eprintln!("cannot create the link {}: {error}; install `knot` another way", link.display());
    });
    Ok((Up { servers: running.describe(), admin, bin: bin.ok() }, path))
}

fn announce(options: &Options, up: &Up, path: &str, opened: Option<&repository::Opened>) {
    let first = up.servers.first().map(|server| server.http.as_str()).unwrap_or_default();
    let text = if options.json {
        serde_json::to_string(up).unwrap_or_default()
    } else {
        let mut text = String::new();
        for server in &up.servers {
            text.push_str(&format!(
                "{:8} {}   {}\n",
                server.name,
                server.http,
                server.data.display()
            ));
        }
        let UpAdmin { user, password, token } = &up.admin;
        text.push_str(&format!(
            "\nSign in:  {first}{path}\n          as {user}, password {password}\n"
        ));
        text.push_str(&format!("CLI:      export KNOT_URL={first} KNOT_TOKEN={token}\n"));
        let bin = up.bin.as_ref().map(|bin| bin.display().to_string());
        if let Some(Ok(bin)) = bin.as_deref().map(shlex::try_quote) {
            text.push_str(&format!("          export PATH={bin}:\"$PATH\"\n"));
        }
        let end =
            if options.shell { "Leave the shell with `exit` to stop" } else { "Ctrl-C stops" };
        text.push_str(&format!("{end} everything.\n"));
        if let Some(opened) = opened {
            text.push_str(&opened.ending(&format!("{first}{path}")));
        }
        text
    };
    let mut out = io::stdout().lock();
    // Ignored: the servers keep running even if nothing reads the output any longer.
    writeln!(out, "{text}").and_then(|()| out.flush()).ok();
}

/// Returns the data directories of the servers that `knot-server dev` keeps in `dir`, or in the
/// default directory if `dir` is `None`. Empty if `knot-server dev` did not create that
/// directory.
pub fn server_directories(dir: Option<&Path>) -> Vec<PathBuf> {
    let dir = dir.unwrap_or(Path::new(".knot"));
    let state = read_state(dir).ok().flatten().unwrap_or_default();
    state.servers.iter().map(|name| dir.join(name)).collect()
}

/// Cancels `stop` when standard input ends, because then the parent process is gone.
pub fn stop_when_input_ends(stop: CancellationToken) {
    // A separate thread, because a blocked read on the runtime would delay its shutdown.
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        let mut input = io::stdin().lock();
        while matches!(input.read(&mut buffer), Ok(n) if n > 0) {}
        stop.cancel();
    });
}

/// Creates the directory and locks it until this process ends.
fn lock(dir: &Path) -> Result<std::fs::File, Error> {
    let path = dir.join("dev.lock");
    let failed = |source| Error::File { path: path.clone(), source };
    let is_empty = dir.read_dir().map_or(true, |mut entries| entries.next().is_none());
    if !is_empty && !dir.join(FILE).exists() && !path.exists() {
        return Err(Error::Folder(dir.to_owned()));
    }
    knot_server_operations::data::make_private(dir).map_err(failed)?;
    let file = std::fs::File::create(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(Error::InUse(dir.to_owned())),
        Err(std::fs::TryLockError::Error(source)) => Err(failed(source)),
    }
}

fn read_state(dir: &Path) -> Result<Option<State>, Error> {
    let path = dir.join(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| Error::File { path, source: error.into() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::File { path, source }),
    }
}

/// Writes the directory's state. Only the owner can read the file, because it contains the
/// password.
fn write_state(dir: &Path, state: &State) -> Result<(), Error> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let path = dir.join(FILE);
    let failed = |source| Error::File { path: path.clone(), source };
    let draft = dir.join("dev.json.new");
    let text = serde_json::to_vec_pretty(state).map_err(|error| failed(error.into()))?;
    let mut options = std::fs::OpenOptions::new();
    let mut file =
        options.write(true).create(true).truncate(true).mode(0o600).open(&draft).map_err(failed)?;
    file.write_all(&text).map_err(failed)?;
    std::fs::rename(&draft, &path).map_err(failed)
}
