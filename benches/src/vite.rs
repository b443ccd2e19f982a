//! The first load of a Vite app through a port, compared with `ssh -L` to OpenSSH's server.
//! `docs/src/benchmarks.md` has the method.
//!
//! `knot-server/tests/integration/project/packages.sh` installs Vite. Each module imports up to ten
//! others. One Vite serves both routes, which take turns. OpenSSH's client is already connected,
//! and Chromium sends six requests at a time through it.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use knot_test_support::{engine::have_programs, namespaces::Switch, tools::tool, wait::eventually};
use tokio::time::timeout;

use crate::{
    BenchResult,
    chromium::Page,
    dev::{TIMEOUT, run},
    figures::Times,
    machines::{self, HOSTS, command_on},
    relays::Relays,
    ssh::Sshd,
    table::{self, Aim},
};

const ROUNDS: usize = 7;
const KNOT: &str = "https://knot.test";
const PORT: &str = "https://5173--dev--admin.spaces.knot.test/";
const FORWARDED: &str = "http://127.0.0.1:5173/";
/// Without isolation, the space shares its machine's network. So both routes end at the same Vite.
const FLAGS: &[&str] = &[
    "--local-isolation=none",
    "--http-url=https://knot.test",
    "--http-trusted-proxies=10.0.0.1",
    "--ports-domain=spaces.knot.test",
];

pub(crate) async fn measure(switch: &Switch) -> BenchResult<()> {
    println!("The first load of a Vite app in Chromium, beside ssh -L");
    let vite = tool("project/node_modules/vite/bin/vite.js")
        .filter(|_| have_programs(&["caddy", "chromium", "node", "openssl"]));
    let (Some(vite), Some(sshd)) = (vite, Sshd::start(&switch.prefix(0), HOSTS[0])?) else {
        return Ok(());
    };
    let temporary = tempfile::tempdir()?;
    let directory = temporary.path();
    let key_hash = prepare(directory)?;
    let cluster = machines::start_with(switch, 1, None, FLAGS)?;
    cluster.apply("web", "platform: local\nany_port: true\n")?;
    cluster.start_space("dev", "web")?;
    let _vite = Process::start(command_on(switch, 0, "node").arg(vite).arg("app"), directory)?;
    let _caddy = Process::start(command_on(switch, 0, "caddy").arg("run"), directory)?;

    let relays = Relays::start(switch)?;
    let client = sshd.client_of(&relays.tcp(&sshd.client().address)?, "root");
    let mut ssh = client.command(&["-N", "-L", "127.0.0.1:5173:127.0.0.1:5173"])?;
    let _ssh = Process::start(&mut ssh, directory)?;
    let caddy = format!("{}:443", HOSTS[0]);
    eventually("Caddy", || std::net::TcpStream::connect(&caddy).ok());
    eventually("Vite", || {
        run(Command::new("curl").args(["-sf", "--noproxy", "*", FORWARDED])).ok()
    });

    let flags = [
        format!("--host-resolver-rules=MAP *knot.test {}", relays.tcp(&caddy)?),
        // If it ignored all errors of certificates, Chromium would save the work of caching.
        format!("--ignore-certificate-errors-spki-list={key_hash}"),
        "--no-proxy-server".to_owned(),
    ];
    let (mut knot, mut forwarded) = (Times::default(), Times::default());
    // In the first round, Vite compiles the modules.
    for round in 0..=ROUNDS {
        for (times, url) in [(&mut knot, PORT), (&mut forwarded, FORWARDED)] {
            let loaded = timeout(TIMEOUT, load(&flags, &cluster.password, url)).await;
            let time = loaded.map_err(|_| format!("the app at {url} did not load"))??;
            if round > 0 {
                times.push(time);
            }
        }
    }
    let label = "The first load of a Vite app with 1,000 modules, at 40 ms";
    table::times(
        label,
        knot.median(),
        ("`ssh -L` to `sshd`", forwarded.median()),
        Aim::AtMost(0.5),
    );
    Ok(())
}

/// Writes the app and Caddy's files. Returns the hash of Caddy's public key.
fn prepare(directory: &Path) -> BenchResult<String> {
    let script = include_str!("vite/prepare.sh");
    let output = Command::new("bash").args(["-c", script]).current_dir(directory).output()?;
    if !output.status.success() {
        let cause = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cannot prepare the app: {cause}").into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Returns how long a new browser takes to run all modules. It signs in for both routes, so that it is equally warm.
async fn load(flags: &[String], password: &str, url: &str) -> BenchResult<Duration> {
    let mut page = Page::start_with(flags).await?.ok_or("Chromium is missing")?;
    page.sign_in(KNOT, password).await?;
    let began = Instant::now();
    page.open(url).await?;
    page.until("document.title === 'loaded'").await?;
    Ok(began.elapsed())
}

/// A program that ends on drop.
struct Process(Child);

impl Process {
    /// Starts a program that keeps its files in `directory`.
    fn start(command: &mut Command, directory: &Path) -> BenchResult<Self> {
        command.current_dir(directory);
        command.envs(["XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, directory)));
        // Vite ends when its stdin does.
        Ok(Self(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
