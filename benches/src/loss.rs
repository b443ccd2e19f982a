//! Downloads over a long path that loses packets, compared with OpenSSH's server on the same path.
//!
//! The home of the spaces and `sshd` are on one side of a wire, in a network namespace. The gateway and
//! the client are on the other. Needs root, and Debian's vde2 and openssh-server.

use std::{
    fs,
    io::Read as _,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use knot_test_support::{
    leftovers::kill_all_below,
    namespaces::{Switch, Wire},
    wait::eventually,
};
use serde_json::{Value, json};

use crate::{
    BenchResult,
    dev::{program, run},
    ssh::{Client, Sshd},
};

/// The paths, each with the options of `wirefilter`. These apply to each direction.
const PATHS: [(&str, &str); 3] = [
    ("80 ms, 2 % loss", "-d 40 -l 2"),
    ("80 ms", "-d 40"),
    ("80 ms, 1 MiB/s with a queue of 160 KiB", "-d 40 -b 1M -c 160K"),
];
/// Duration of a download, from its first byte.
const DOWNLOAD_TIME: Duration = Duration::from_secs(15);
/// The congestion controllers of TCP to compare with. Cubic is the default of Linux.
const TCP_CONTROLLERS: [&str; 2] = ["cubic", "bbr"];

pub(crate) fn measure() -> BenchResult<()> {
    println!("Downloads with `ssh` for {} s over a simulated wire", DOWNLOAD_TIME.as_secs());
    if !Path::new("/usr/bin/wirefilter").exists() {
        println!("SKIPPED: wirefilter is missing (Debian: vde2)");
        return Ok(());
    }
    let Some(switch) = Switch::enter() else { return Ok(()) };
    let mut wire = Wire::insert(&switch, 0);
    wire.set("-d 40");
    let Some(sshd) = Sshd::start(&switch.prefix(0), "10.0.0.1")? else { return Ok(()) };
    let servers = Servers::start(&switch, sshd.directory.path())?;
    servers.start_spaces()?;
    let client = |address: &str, user: &str| Client {
        directory: sshd.directory.path().to_owned(),
        address: address.to_owned(),
        user: user.to_owned(),
    };
    for (name, options) in PATHS {
        println!("  {name}");
        wire.set(options);
        let mut references = Vec::new();
        for controller in TCP_CONTROLLERS {
            let route =
                ["ip", "route", "replace", "10.0.0.254", "dev", "eth0", "congctl", controller];
            if run(Command::new("env").args(switch.prefix(0)).args(route)).is_err() {
                println!("    SKIPPED sshd with {controller}: this kernel does not offer it");
                continue;
            }
            let rate = download(&client(&sshd.address, "root"))?;
            println!("    sshd with {controller}: {rate:.2} MB/s");
            references.push((controller, rate));
        }
        for (space, link) in [("direct", "to the agent"), ("relayed", "between servers")] {
            let rate = download(&client("10.0.0.2:2222", space))?;
            let ratio = |(name, other): &(&str, f64)| format!(", ×{:.1} {name}", rate / other);
            let ratios: String = references.iter().map(ratio).collect();
            println!("    knot, with the wire {link}: {rate:.2} MB/s{ratios}");
        }
    }
    Ok(())
}

/// Returns the rate of a download, in MB/s.
fn download(client: &Client) -> BenchResult<f64> {
    let mut command = client.command(&["-c", "aes256-gcm@openssh.com"])?;
    let mut ssh =
        command.arg("cat /dev/zero").stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let (mut output, mut buffer) = (ssh.stdout.take().ok_or("no output")?, vec![0; 1 << 16]);
    output.read_exact(&mut [0])?;
    let (began, mut received) = (Instant::now(), 0);
    while began.elapsed() < DOWNLOAD_TIME {
        match output.read(&mut buffer)? {
            0 => return Err(format!("the download from {} ended", client.address).into()),
            count => received += count,
        }
    }
    let rate = received as f64 / 1e6 / began.elapsed().as_secs_f64();
    ssh.kill()?;
    ssh.wait()?;
    Ok(rate)
}

/// The home on the first machine, and the gateway on the second.
struct Servers {
    directory: PathBuf,
    running: Vec<Child>,
    token: String,
}

impl Servers {
    fn start(switch: &Switch, directory: &Path) -> BenchResult<Self> {
        let program = program("knot-server")?;
        symlink(&program, directory.join("knot"))?;
        let mut servers =
            Self { directory: directory.to_owned(), running: Vec::new(), token: String::new() };
        let server = |n: usize, arguments: &[&str]| {
            let mut command = Command::new("env");
            command.args(switch.prefix(n)).arg(&program).args(arguments);
            command.arg("--data").arg(directory.join(n.to_string())).stdin(Stdio::null());
            command
        };
        let printed = |arguments: &[&str]| {
            let output = eventually("the home to run", || {
                server(0, arguments).output().ok().filter(|output| output.status.success())
            });
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        };
        for (n, name) in ["home", "gateway"].into_iter().enumerate() {
            let (data, host) = (directory.join(n.to_string()), format!("10.0.0.{}", n + 1));
            fs::create_dir(&data)?;
            let config = format!(
                "name = '{name}'\n[http]\nlisten = '{host}:3000'\nallow_plain = true\n\
                 [quic]\nadvertise = '{host}:7300'\n[docker]\nenabled = false\n"
            );
            fs::write(data.join("knot.toml"), config)?;
            match n {
                0 => run(&mut server(n, &["init"]))?,
                _ => run(&mut server(n, &["join", "10.0.0.1:7300", &printed(&["token"])]))?,
            }
            servers.running.push(server(n, &["run"]).stderr(Stdio::null()).spawn()?);
        }
        let password = printed(&["admin", "admin"]);
        let credentials = json!({"user": "admin", "password": password, "token_name": "bench"});
        servers.token = eventually("a sign-in", || {
            let mut curl = Command::new("curl");
            curl.args(["-s", "--noproxy", "*", "-H", "content-type: application/json", "-d"]);
            curl.args([&credentials.to_string(), "http://10.0.0.2:3000/api/v1/sign-in"]);
            let reply: Value = serde_json::from_slice(&curl.output().ok()?.stdout).ok()?;
            Some(reply.get("token")?.as_str()?.to_owned())
        });
        Ok(servers)
    }

    /// Returns a `knot` command that uses the gateway.
    fn knot(&self, arguments: &[&str]) -> Command {
        let mut knot = Command::new(self.directory.join("knot"));
        knot.env("KNOT_URL", "http://10.0.0.2:3000").env("KNOT_TOKEN", &self.token);
        knot.env("HOME", &self.directory).args(arguments).stdin(Stdio::null());
        knot
    }

    /// Starts the space `direct`, whose agent is linked to the gateway, and `relayed`, whose agent is
    /// linked only to its home.
    fn start_spaces(&self) -> BenchResult<()> {
        run(self.knot(&["key", "add"]).arg(self.directory.join("key.pub")))?;
        for (space, links) in [("direct", 2), ("relayed", 1)] {
            let file = self.directory.join("template.yaml");
            fs::write(&file, format!("name: {space}\nplatform: local\nagent_links: {links}\n"))?;
            run(self.knot(&["template", "apply"]).arg(&file))?;
            let options = ["--template", space, "--server", "home", "--start"];
            run(self.knot(&["space", "create", space]).args(options))?;
        }
        let is_direct = |space| {
            let shown = self.knot(&["--json", "space", "show", space]).output().ok()?;
            serde_json::from_slice::<Value>(&shown.stdout).ok()?.pointer("/route/direct")?.as_bool()
        };
        eventually("a direct route", || is_direct("direct").filter(|direct| *direct));
        eventually("a relayed route", || {
            if is_direct("relayed")? {
                // An agent chooses its server at random.
                run(&mut self.knot(&["space", "restart", "relayed"])).ok();
                return None;
            }
            Some(())
        });
        Ok(())
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for server in &mut self.running {
            server.kill().ok();
            server.wait().ok();
        }
        kill_all_below(&self.directory);
    }
}
