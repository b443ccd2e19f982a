//! SSH access to spaces, compared with OpenSSH's server on the same machine: how long a keystroke
//! takes to be echoed, and the throughput of transfers. Measures gateways with a direct link to the
//! agent, and gateways that use a relay.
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

use crate::{
    BenchResult,
    dev::{Cluster, run},
    figures::{Times, print_ratio},
};

const ROUNDS: usize = 10;
/// Number of keystrokes per round, after those for warming up.
const KEYS_PER_ROUND: usize = 200;
const WARMUP_KEYS: usize = 20;
/// The pause between two keystrokes during a download.
const KEY_INTERVAL: Duration = Duration::from_millis(5);
/// Number of downloads and of uploads with each cipher and route.
const DOWNLOADS: usize = 9;
const UPLOADS: usize = 3;
/// Size of a transfer, in MiB.
const TRANSFER_MIB: u64 = 512;
/// Ciphers that both OpenSSH and the gateway offer. The first is the default of OpenSSH's client.
const CIPHERS: [&str; 2] = ["chacha20-poly1305@openssh.com", "aes256-gcm@openssh.com"];
const ECHO: &str = "stty raw -echo; printf r; exec cat";
/// How long `sshd` may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn measure() -> BenchResult<()> {
    println!("SSH, through `knot-server dev --servers 3` and OpenSSH's sshd");
    let Some(sshd) = Sshd::start(&[], "127.0.0.1")? else { return Ok(()) };
    let cluster = Cluster::start()?;
    cluster.add_key(&sshd.directory.path().join("key.pub"))?;
    cluster.apply("plain", "platform: local\n")?;
    cluster.start_space("bench", "plain")?;
    let (direct, relayed) = cluster.gateways("bench")?;
    let user = Command::new("id").arg("-un").output()?;
    let user = String::from_utf8(user.stdout)?.trim().to_owned();
    let client = |address: &str, user: &str| Client {
        directory: sshd.directory.path().to_owned(),
        address: address.to_owned(),
        user: user.to_owned(),
    };
    let clients = [
        ("sshd", client(&sshd.address, &user)),
        ("direct", client(cluster.field(direct, "ssh"), "bench")),
        ("relayed", client(cluster.field(relayed, "ssh"), "bench")),
    ];
    measure_echoes(&clients)?;
    measure_busy_echoes(&clients)?;
    for cipher in CIPHERS {
        measure_transfers(&clients, cipher)?;
    }
    Ok(())
}

fn measure_echoes(clients: &[(&str, Client)]) -> BenchResult<()> {
    let mut times: Vec<_> = clients.iter().map(|_| Times::default()).collect();
    let mut open: Vec<_> =
        clients.iter().map(|(_, client)| Shell::open(client)).collect::<BenchResult<_>>()?;
    for _ in 0..ROUNDS {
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
    for ((name, _), times) in clients.iter().zip(&times) {
        times.print(&format!("  keystroke and its echo: {name}"));
    }
    if let [sshd, others @ ..] = times.as_slice() {
        for ((name, _), times) in clients.iter().skip(1).zip(others) {
            let difference = |percent| {
                1_000.0
                    * (times.percentile(percent).as_secs_f64()
                        - sshd.percentile(percent).as_secs_f64())
            };
            println!(
                "  {name} minus sshd: p50 {:+.3} ms, p99 {:+.3} ms",
                difference(50),
                difference(99)
            );
        }
    }
    Ok(())
}

/// Types while another connection downloads over the same route.
fn measure_busy_echoes(clients: &[(&str, Client)]) -> BenchResult<()> {
    let [cipher, _] = CIPHERS;
    for (name, client) in clients {
        let (mut shell, mut times) = (Shell::open(client)?, Times::default());
        thread::scope(|scope| -> BenchResult<()> {
            let download = scope.spawn(|| client.transfer(cipher, false));
            while !download.is_finished() {
                let began = Instant::now();
                shell.key()?;
                times.add(began);
                thread::park_timeout(KEY_INTERVAL);
            }
            let result = download.join().map_err(|_| "the thread of a download has panicked")?;
            result.map_err(|error| format!("the download from {name} failed: {error}").into())
        })?;
        times.print(&format!("  keystroke and its echo during a download: {name}"));
    }
    Ok(())
}

fn measure_transfers(clients: &[(&str, Client)], cipher: &str) -> BenchResult<()> {
    for (direction, is_upload, rounds) in [("down", false, DOWNLOADS), ("up", true, UPLOADS)] {
        let mut times: Vec<_> = clients.iter().map(|_| Times::default()).collect();
        for round in 0..=rounds {
            for ((_, client), times) in clients.iter().zip(&mut times) {
                let began = Instant::now();
                client.transfer(cipher, is_upload)?;
                // The first transfer only fills caches.
                if round > 0 {
                    times.add(began);
                }
            }
        }
        let sshd_time = times.first().map(Times::median).unwrap_or_default();
        for ((name, _), times) in clients.iter().zip(&times) {
            let rate = (TRANSFER_MIB << 20) as f64 / 1e6 / times.median().as_secs_f64();
            println!(
                "  {TRANSFER_MIB} MiB {direction}, {cipher}: {name}: {rate:.0} MB/s, including connecting"
            );
            // The ratio of the rates, so the inverse ratio of the times.
            print_ratio(&format!("  {name} / sshd"), sshd_time, times.median());
        }
    }
    Ok(())
}

/// How to connect to one server.
pub(crate) struct Client {
    pub(crate) directory: PathBuf,
    pub(crate) address: String,
    pub(crate) user: String,
}

impl Client {
    pub(crate) fn command(&self, options: &[&str]) -> BenchResult<Command> {
        let (host, port) = self.address.rsplit_once(':').ok_or("no port")?;
        let mut command = Command::new("ssh");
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

    fn transfer(&self, cipher: &str, is_upload: bool) -> BenchResult<()> {
        let mut command = self.command(&["-c", cipher])?;
        if is_upload {
            command.arg("cat > /dev/null").stdout(Stdio::null());
            command.stdin(Stdio::piped());
        } else {
            command.arg(format!("head -c {} /dev/zero", TRANSFER_MIB << 20));
            command.stdin(Stdio::null()).stdout(Stdio::piped());
        }
        let mut child = command.spawn()?;
        let mut buffer = vec![0; 1 << 16];
        if let Some(mut stdin) = child.stdin.take() {
            for _ in 0..(TRANSFER_MIB << 20) / (1 << 16) {
                stdin.write_all(&buffer)?;
            }
        }
        if let Some(mut stdout) = child.stdout.take() {
            let mut seen = 0;
            loop {
                match stdout.read(&mut buffer)? {
                    0 => break,
                    count => seen += count as u64,
                }
            }
            if seen != TRANSFER_MIB << 20 {
                return Err(format!("received only {seen} bytes").into());
            }
        }
        match child.wait()?.success() {
            true => Ok(()),
            false => Err(format!("ssh to {} failed", self.address).into()),
        }
    }
}

/// A terminal that echoes each keystroke.
struct Shell {
    ssh: Child,
    keys: ChildStdin,
    screen: ChildStdout,
}

impl Shell {
    fn open(client: &Client) -> BenchResult<Self> {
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

    fn key(&mut self) -> BenchResult<()> {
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
    pub(crate) address: String,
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
        let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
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
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
