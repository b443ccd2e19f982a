//! Transfers over a long path that may lose packets, compared with OpenSSH's server on the same path.
//!
//! The home of the spaces and `sshd` are on one side of a wire. The gateway and the client are on the other. Needs
//! Debian's vde2 and openssh-server.
//!
//! `wirefilter` damages packets if both directions are busy, so measure one direction at a time.
//! It also shares the machine's cores with the servers, which limits knot's rate on this path.

use std::{
    io::{Read as _, Write as _},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use knot_test_support::namespaces::{Switch, Wire};

use crate::{
    BenchResult,
    dev::run,
    machines::{self, HOSTS, command_on},
    ssh::{Client, LASTING, Sshd, start_space_at_home},
    table::{self, Aim, Figure},
};

/// Duration of a transfer, from its first byte.
const TRANSFER_TIME: Duration = Duration::from_secs(10);
/// The rate that `sshd` must reach without loss, in MB/s. Otherwise the wire is the limit.
const MIN_WIRE_RATE: f64 = 15.0;

/// Numbers of cases. The first one is a download without loss.
pub(crate) const FULL: usize = CASES.len();
pub(crate) const QUICK: usize = 1;

/// Each case has a label, the options of `wirefilter` for each direction, a congestion controller, whether it is an
/// upload, and the aim of a lasting connection. Cubic is the default of Linux.
const CASES: [(&str, &str, &str, bool, f64); 3] = [
    ("A download at 80 ms", "-d 40", "cubic", false, 1.33),
    ("An upload at 80 ms", "-d 40", "cubic", true, 1.0),
    ("A download at 80 ms with 2 % loss", "-d 40 -l 2", "bbr", false, 1.0),
];

pub(crate) fn measure(switch: &Switch, cases: usize) -> BenchResult<()> {
    println!("Transfers with `ssh` for {} s over a simulated wire", TRANSFER_TIME.as_secs());
    if !Path::new("/usr/bin/wirefilter").exists() {
        println!("SKIPPED: wirefilter is missing (Debian: vde2)");
        return Ok(());
    }
    let mut wire = Wire::insert(switch, 0);
    wire.set("-d 40");
    let Some(sshd) = Sshd::start(&switch.prefix(0), HOSTS[0])? else { return Ok(()) };
    let cluster = machines::start(switch, 2)?;
    cluster.add_key(&sshd.directory.path().join("key.pub"))?;
    start_space_at_home(&cluster, "relayed")?;
    cluster.apply("plain", "platform: local\n")?;
    cluster.start_space("direct", "plain")?;
    let [relayed, direct] =
        ["relayed", "direct"].map(|space| sshd.client_of(cluster.field(1, "ssh"), space));
    let lasting = Client::lasting(&cluster, &[1], "relayed")?;
    let distant = Client::lasting(&cluster, &[0], "relayed")?;
    for (label, options, controller, is_upload, aim) in CASES.into_iter().take(cases) {
        wire.set(options);
        let route = ["route", "replace", "10.0.0.254", "dev", "eth0", "congctl", controller];
        if run(command_on(switch, 0, "ip").args(route)).is_err() {
            println!("  SKIPPED {label}: this kernel does not offer {controller}");
            continue;
        }
        let theirs = transfer(&sshd.client(), is_upload)?;
        if options == "-d 40" && !is_upload && theirs < MIN_WIRE_RATE {
            println!("  the wire is too slow for this comparison: stop other work on this machine");
        }
        let (ours, peer) = (transfer(&relayed, is_upload)?, format!("`sshd` with {controller}"));
        let rate = |rate| Figure::Amount(rate, "MB/s");
        table::row(label, rate(ours), (&peer, rate(theirs)), Aim::AtLeast(1.0));
        println!(
            "  the same with the wire before the agent: {}",
            rate(transfer(&direct, is_upload)?)
        );
        let ours = transfer(&lasting, is_upload)?;
        table::row(LASTING, rate(ours), (&peer, rate(theirs)), Aim::AtLeast(aim));
        println!(
            "  the same with the wire between `knot` and the home: {}",
            rate(transfer(&distant, is_upload)?)
        );
    }
    Ok(())
}

/// Returns the rate of a transfer, in MB/s. That of an upload counts until all has arrived.
fn transfer(client: &Client, is_upload: bool) -> BenchResult<f64> {
    let mut command = client.command(&["-c", "aes256-gcm@openssh.com"])?;
    command.arg(if is_upload { "echo; cat > /dev/null" } else { "cat /dev/zero" });
    let mut ssh = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut input, mut output) = ssh.stdin.take().zip(ssh.stdout.take()).ok_or("no pipes")?;
    output.read_exact(&mut [0])?;
    let (began, mut buffer, mut moved) = (Instant::now(), vec![0; 1 << 16], 0);
    while began.elapsed() < TRANSFER_TIME {
        match if is_upload { input.write(&buffer)? } else { output.read(&mut buffer)? } {
            0 => return Err(format!("the transfer with {} ended", client.address).into()),
            count => moved += count,
        }
    }
    drop(input);
    if !is_upload {
        ssh.kill()?;
    }
    ssh.wait()?;
    Ok(moved as f64 / 1e6 / began.elapsed().as_secs_f64())
}
