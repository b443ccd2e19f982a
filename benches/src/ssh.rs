//! SSH access to spaces, compared with OpenSSH's server: how long a keystroke takes to be echoed, and the throughput
//! of transfers. A connection to the space's home is compared with one to `sshd` on that machine. One through another
//! server is compared with a jump host. A *lasting* connection ends SSH in `knot`, which reaches the home over HTTP.
//!
//! All use OpenSSH's client, and take turns, so that other load on the machine affects all of them.

use std::{
    fs,
    io::{Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use knot_test_support::{namespaces::Switch, wait::eventually};
use serde_json::Value;
use uuid::Uuid;

use crate::{
    BenchResult,
    dev::{Cluster, run},
    figures::Times,
    machines::{self, HOSTS, command_on},
    table::{self, Aim, Figure},
};

/// The extent of a run.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// Number of rounds of keystrokes.
    rounds: usize,
    /// Size of a transfer, in bytes.
    transfer: u64,
}

pub(crate) const FULL: Sizes = Sizes { rounds: 10, transfer: 512 << 20 };
pub(crate) const QUICK: Sizes = Sizes { rounds: 2, transfer: 96 << 20 };
/// Number of keystrokes per round, after those for warming up.
const KEYS_PER_ROUND: usize = 200;
const WARMUP_KEYS: usize = 20;
/// The pause between two keystrokes during a download.
const KEY_INTERVAL: Duration = Duration::from_millis(5);
/// Number of keystrokes during a download.
const BUSY_KEYS: usize = 400;
/// Number of transfers in each direction and over each route.
const TRANSFERS: usize = 3;
const ECHO: &str = "stty raw -echo; printf r; exec cat";
/// How long `sshd` may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const JUMP: &str = "`sshd` through a jump host";
/// The label of a row that repeats the one before it.
pub(crate) const LASTING: &str = "The same on a lasting connection";

pub(crate) fn measure(switch: &Switch, sizes: Sizes) -> BenchResult<()> {
    println!("SSH to a local space, beside OpenSSH's sshd");
    let start = |n: usize, host| Sshd::start(&switch.prefix(n), host);
    let (Some(sshd), Some(jump)) = (start(0, HOSTS[0])?, start(1, HOSTS[1])?) else {
        return Ok(());
    };
    let cluster = machines::start(switch, 2)?;
    cluster.add_key(&sshd.directory.path().join("key.pub"))?;
    start_space_at_home(&cluster, "bench")?;
    let [home, relayed] = [0, 1].map(|n| sshd.client_of(cluster.field(n, "ssh"), "bench"));
    let jumping = Client { proxy: Proxy::Jump(Box::new(jump.client())), ..sshd.client() };
    let clients =
        [home, sshd.client(), Client::lasting(&cluster, &[0], "bench")?, relayed, jumping];

    let [home, plain, lasting, ..] = echoes(&clients, sizes.rounds)?;
    table::times("SSH: from a keystroke to its echo", home, ("`sshd`", plain), Aim::None);
    table::times(LASTING, lasting, ("`sshd`", plain), Aim::None);
    let [home, plain, lasting, relayed, jumping] = clients.each_ref().map(busy_echo);
    let plain = ("`sshd`", plain?);
    table::times("The echo during a download", home?, plain, Aim::AtMost(2.0));
    table::times(LASTING, lasting?, plain, Aim::AtMost(2.0));
    table::times("The same through another server", relayed?, (JUMP, jumping?), Aim::AtMost(2.0));
    let [download, plain, lasting, relayed, jumping] =
        rates(clients.each_ref(), sizes.transfer, false)?;
    table::row("A download", download, ("`sshd`", plain), Aim::None);
    table::row(LASTING, lasting, ("`sshd`", plain), Aim::AtLeast(0.77));
    table::row("A download through another server", relayed, (JUMP, jumping), Aim::None);
    let [home, plain, lasting, ..] = &clients;
    let [upload, plain, lasting] = rates([home, plain, lasting], sizes.transfer, true)?;
    println!(
        "  an upload: {upload}, and {lasting} on a lasting connection, against {plain} with sshd"
    );

    // The agent of a local space reaches its home over loopback, which carries longer packets.
    run(command_on(switch, 0, "ip").args(["link", "set", "lo", "mtu", "1500"]))?;
    run(cluster.knot(0).args(["space", "delete", "bench"]))?;
    start_space_at_home(&cluster, "bench")?;
    let [short] = rates([home], sizes.transfer, false)?;
    println!(
        "  a download with packets of 1,500 bytes from the agent too: {short}, against {download}"
    );
    Ok(())
}

/// Starts a space on the first server whose agent is linked to no other.
pub(crate) fn start_space_at_home(cluster: &Cluster, space: &str) -> BenchResult<()> {
    cluster.apply("one-link", "platform: local\nagent_links: 1\n")?;
    cluster.start_space(space, "one-link")?;
    eventually("a link to the home", || {
        let shown = cluster.knot(0).args(["--json", "space", "show", space]).output().ok()?;
        let shown: Value = serde_json::from_slice(&shown.stdout).ok()?;
        if !shown.pointer("/route/direct")?.as_bool()? {
            // An agent chooses its server at random.
            run(cluster.knot(0).args(["space", "restart", space])).ok();
            return None;
        }
        Some(())
    });
    Ok(())
}

/// Returns the median time of an echo for each client.
fn echoes<const N: usize>(clients: &[Client; N], rounds: usize) -> BenchResult<[Duration; N]> {
    let mut times = [(); N].map(|()| Times::default());
    let mut open: Vec<_> = clients.iter().map(Shell::open).collect::<BenchResult<_>>()?;
    for _ in 0..rounds {
        for (shell, times) in open.iter_mut().zip(&mut times) {
            for _ in 0..WARMUP_KEYS {
                shell.key()?;
            }
            for _ in 0..KEYS_PER_ROUND {
                let began = Instant::now();
                shell.key()?;
                times.add(began);
            }
        }
    }
    Ok(times.map(|times| times.median()))
}

/// Returns the median time of an echo while another connection downloads over the same route.
fn busy_echo(client: &Client) -> BenchResult<Duration> {
    let (mut shell, mut times) = (Shell::open(client)?, Times::default());
    let mut ssh = client
        .command(&[])?
        .arg("cat /dev/zero")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let (mut output, mut buffer) = (ssh.stdout.take().ok_or("no output")?, vec![0; 1 << 16]);
    output.read_exact(&mut buffer)?;
    thread::spawn(move || while output.read_exact(&mut buffer).is_ok() {});
    let typed = (0..BUSY_KEYS).try_for_each(|_| {
        thread::park_timeout(KEY_INTERVAL);
        let began = Instant::now();
        shell.key().map(|()| times.add(began))
    });
    ssh.kill()?;
    ssh.wait()?;
    typed.map(|()| times.median())
}

/// Returns the median rate of a transfer of `length` bytes for each client.
fn rates<const N: usize>(
    clients: [&Client; N],
    length: u64,
    is_upload: bool,
) -> BenchResult<[Figure; N]> {
    let mut times = [(); N].map(|()| Times::default());
    for _ in 0..TRANSFERS {
        for (client, times) in clients.iter().zip(&mut times) {
            times.push(client.transfer(length, is_upload)?);
        }
    }
    let megabytes = length as f64 / 1e6;
    Ok(times.map(|times| Figure::Amount(megabytes / times.median().as_secs_f64(), "MB/s")))
}

/// How to connect to one server.
pub(crate) struct Client {
    directory: PathBuf,
    pub(crate) address: String,
    user: String,
    proxy: Proxy,
}

/// The program between `ssh` and its server.
enum Proxy {
    None,
    Jump(Box<Client>),
    /// `knot`, with this API token. The client's address lists the URLs of servers, and its user is a space.
    Knot(String),
}

impl Client {
    /// Returns a client for `ssh SPACE.knot` that tries these servers in order. It has a new home directory, and no key.
    pub(crate) fn lasting(cluster: &Cluster, servers: &[usize], space: &str) -> BenchResult<Self> {
        let directory = cluster.directory().join(Uuid::new_v4().to_string());
        fs::create_dir(&directory)?;
        eventually("a gateway for the configuration of OpenSSH", || {
            run(cluster.knot(0).env("HOME", &directory).args(["ssh-config", "--write"])).ok()
        });
        let urls = Vec::from_iter(servers.iter().map(|n| cluster.field(*n, "http")));
        let proxy = Proxy::Knot(cluster.token.clone());
        Ok(Self { directory, address: urls.join(","), user: space.to_owned(), proxy })
    }

    pub(crate) fn command(&self, options: &[&str]) -> BenchResult<Command> {
        let mut command = Command::new("ssh");
        match &self.proxy {
            Proxy::None => {}
            Proxy::Jump(jump) => {
                let proxy = jump.command(&["-W", "%h:%p"])?;
                let words = Vec::from_iter(proxy.get_args().map(|word| word.to_string_lossy()));
                command.arg(format!("-oProxyCommand=ssh {}", words.join(" ")));
            }
            Proxy::Knot(token) => {
                command.env("KNOT_URL", &self.address).env("KNOT_TOKEN", token);
                command.env("HOME", &self.directory).env_remove("XDG_CONFIG_HOME");
                command
                    .env_remove("SSH_AUTH_SOCK")
                    .arg("-F")
                    .arg(self.directory.join(".ssh/knot_config"));
                command.args(["-oIdentityFile=none", "-oBatchMode=yes", "-oLogLevel=ERROR"]);
                command.args(options).arg(format!("{}.knot", self.user));
                return Ok(command);
            }
        }
        let (host, port) = self.address.rsplit_once(':').ok_or("no port")?;
        command
            .args(["-F", "none", "-p", port, "-i"])
            .arg(self.directory.join("key"))
            .args(["-o", "IdentitiesOnly=yes", "-o", "BatchMode=yes", "-o", "LogLevel=ERROR"])
            // The servers are temporary, so their host keys are unknown.
            .args(["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"])
            .args(options)
            .arg(format!("{}@{host}", self.user));
        Ok(command)
    }

    /// Returns how long a transfer takes, without connecting.
    fn transfer(&self, length: u64, is_upload: bool) -> BenchResult<Duration> {
        let mut buffer = vec![0; 1 << 16];
        let line = if is_upload {
            "cat > /dev/null".to_owned()
        } else {
            format!("head -c {length} /dev/zero")
        };
        let mut command = self.command(&[])?;
        let mut ssh = command
            .arg(format!("echo; {line}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (mut input, mut output) = ssh.stdin.take().zip(ssh.stdout.take()).ok_or("no pipes")?;
        output.read_exact(&mut [0])?;
        let began = Instant::now();
        for _ in 0..length >> 16 {
            if is_upload { input.write_all(&buffer) } else { output.read_exact(&mut buffer) }?;
        }
        drop(input);
        match ssh.wait()?.success() {
            true => Ok(began.elapsed()),
            false => Err(format!("ssh to {} failed", self.address).into()),
        }
    }
}

/// A terminal that echoes each keystroke.
pub(crate) struct Shell {
    pub(crate) ssh: Child,
    keys: ChildStdin,
    screen: ChildStdout,
}

impl Shell {
    pub(crate) fn open(client: &Client) -> BenchResult<Self> {
        let mut command = client.command(&["-tt"])?;
        let mut ssh = command.arg(ECHO).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (keys, screen) =
            (ssh.stdin.take().ok_or("no input")?, ssh.stdout.take().ok_or("no output")?);
        let mut shell = Self { ssh, keys, screen };
        shell.read()?;
        Ok(shell)
    }

    fn read(&mut self) -> BenchResult<()> {
        Ok(self.screen.read_exact(&mut [0])?)
    }

    pub(crate) fn key(&mut self) -> BenchResult<()> {
        self.keys.write_all(b"k")?;
        self.read()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.ssh.kill().ok();
        self.ssh.wait().ok();
    }
}

/// OpenSSH's server with temporary keys.
pub(crate) struct Sshd {
    pub(crate) directory: tempfile::TempDir,
    address: String,
    process: Child,
}

impl Sshd {
    /// Starts the server at an IP address, after the command line `prefix`. Prints a message and
    /// returns `None` if it is not installed.
    pub(crate) fn start(prefix: &[String], host: &str) -> BenchResult<Option<Self>> {
        let program = Path::new("/usr/sbin/sshd");
        if !program.exists() {
            println!("SKIPPED: {} is missing (Debian: openssh-server)", program.display());
            return Ok(None);
        }
        let directory = tempfile::tempdir()?;
        let at = |name: &str| directory.path().join(name);
        for name in ["host", "key"] {
            let mut keygen = Command::new("ssh-keygen");
            run(keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(at(name)))?;
        }
        fs::copy(at("key.pub"), at("authorized"))?;
        // The directory that `sshd` needs for privilege separation.
        fs::create_dir_all("/run/sshd")
            .and_then(|()| fs::set_permissions("/run/sshd", fs::Permissions::from_mode(0o755)))?;
        let port = std::net::TcpListener::bind("0.0.0.0:0")?.local_addr()?.port();
        let text = format!(
            "Port {port}\nListenAddress {host}\nHostKey {}\nAuthorizedKeysFile {}\nPidFile none\nUsePAM no\nStrictModes no\n\
             PermitRootLogin yes\nSetEnv HOME={}\n",
            at("host").display(),
            at("authorized").display(),
            // Otherwise the shell would run the user's start-up files, which a space does not have.
            directory.path().display(),
        );
        fs::write(at("config"), text)?;
        let process = Command::new("env")
            .args(prefix)
            .arg(program)
            .args(["-D", "-e", "-f"])
            .arg(at("config"))
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let address = format!("{host}:{port}");
        let began = Instant::now();
        while std::net::TcpStream::connect(&address).is_err() {
            if began.elapsed() > START_TIMEOUT {
                return Err("sshd does not listen".into());
            }
            thread::park_timeout(Duration::from_millis(20));
        }
        Ok(Some(Self { directory, address, process }))
    }

    pub(crate) fn client(&self) -> Client {
        self.client_of(&self.address, "root")
    }

    /// Returns a client of another server, with the key that this one accepts.
    pub(crate) fn client_of(&self, address: &str, user: &str) -> Client {
        let directory = self.directory.path().to_owned();
        Client { directory, address: address.to_owned(), user: user.to_owned(), proxy: Proxy::None }
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
