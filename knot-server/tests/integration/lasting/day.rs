//! One session of stock `ssh` works through a rolling restart, a crash, a change of address and a pause.
//!
//! With `KNOT_LASTING=full`, it copies 2 GiB, and pauses for five minutes.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use knot_test_support::{
    commands::stdout,
    ports::port,
    terminal_user::TerminalUser,
    wait::{bounded, eventually},
};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::TcpListener;

use super::{laptop::Laptop, site::Site};
use crate::ssh::client::{Piped, checksum};

const POSTGRES: &str = r#"set -e
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
initdb --username=postgres --auth=trust --no-locale --no-sync --wal-segsize=1 db
pg_ctl --pgdata=db --log=db.log --options='-k /tmp -h 127.0.0.1 -c fsync=off' start
"#;

/// The remote shell of `rsync`. For each line of the FIFO `valve`, it passes that many bytes, and after the last line
/// all the rest. It can only join the open session.
const VALVE: &str = r#"exec 3<valve 4<&0
exec ssh -F none -S control -oProxyCommand=false "$@" < <(
    exec <&4
    while read -r bytes <&3; do stdbuf -o0 head -c "$bytes"; done
    exec cat
)
"#;

/// The number of portions in which the file passes. The faults need all but three.
const PORTIONS: u64 = 16;

#[test]
#[ignore = "slow"]
fn one_ssh_session_outlives_every_server_an_address_and_a_pause() {
    let (size, pause) = match std::env::var("KNOT_LASTING").as_deref() {
        Ok("full") => (2 << 30, Duration::from_secs(300)),
        // Longer than the silence after which the agent counts a stream as waiting.
        _ => (32 << 20, Duration::from_secs(6)),
    };
    let programs = ["/usr/lib/postgresql", "psql", "rsync", "stdbuf"];
    let Some(mut site) = Site::start(3, &programs, POSTGRES) else { return };
    let laptop = site.laptop("laptop", 0, &site.cluster.token());
    let mut work = Work::begin(&site, &laptop, size);
    work.advance();

    let mut pending = vec![0, 1, 2];
    while !pending.is_empty() {
        let n = busiest(&site, &pending);
        pending.retain(|other| *other != n);
        work.survive(&format!("the drain of server {n}"), || {
            site.cluster.servers[n].succeed(&["drain"]);
            assert!(site.cluster.servers[n].wait_for_end().success());
        });
        site.run(n);
    }

    let n = busiest(&site, &[0, 1, 2]);
    work.survive(&format!("the death of server {n}"), || site.cluster.kill(n));
    site.run(n);

    work.survive("a change of address", || site.uplink.enter_new_network());

    let ssh_and_knot = Pid::from_child(&work.shell.child);
    work.survive("a pause", || {
        kill_process_group(ssh_and_knot, Signal::STOP).unwrap();
        let end = Instant::now() + pause;
        while let Some(rest) = end.checked_duration_since(Instant::now()) {
            std::thread::park_timeout(rest);
        }
        kill_process_group(ssh_and_knot, Signal::CONT).unwrap();
    });

    work.finish(&laptop);
    assert_eq!(site.cluster.space(0, "dev")["generation"], "1.1");
}

/// Returns the one of these servers that has lately carried the most.
fn busiest(site: &Site, servers: &[usize]) -> usize {
    let traffic = site.uplink.take_traffic();
    servers.iter().copied().max_by_key(|n| traffic[*n]).unwrap()
}

/// The programs that share the session.
struct Work {
    /// The session's own shell. It also connects to the remote forward.
    shell: TerminalUser,
    psql: Piped,
    /// The local port that leads to PostgreSQL.
    database: u16,
    transfer: Transfer,
    /// The number of times that all programs have made progress.
    rounds: u64,
}

impl Work {
    fn begin(site: &Site, laptop: &Laptop, size: u64) -> Self {
        let database = port();
        let local = format!("-L{database}:127.0.0.1:5432");
        let remote = format!("-R7000:127.0.0.1:{}", start_echo_server(site));
        let options = ["-M", "-S", "control", "-oExitOnForwardFailure=yes", &local, &remote];
        let mut shell = TerminalUser::at(laptop.ssh(&options, "dev").process_group(0));
        shell.sees("\x1b[?2004h");
        shell.types("until exec 7<>/dev/tcp/127.0.0.1/7000; do sleep 0.1; done; echo rea''dy\r");
        shell.sees("ready");

        let mut psql = Piped::start(&mut database_client(laptop, database));
        psql.types("begin; create table rounds (n int);\n");

        let transfer = Transfer::begin(laptop, size, site.files.join("copy"));
        Self { shell, psql, database, transfer, rounds: 0 }
    }

    /// Causes a fault while data is on its way. Afterwards, each program must continue.
    fn survive(&mut self, what: &str, fault: impl FnOnce()) {
        self.transfer.release();
        fault();
        let began = Instant::now();
        self.advance();
        println!("continued {:?} after {what}", began.elapsed());
    }

    fn advance(&mut self) {
        self.rounds += 1;
        let rounds = self.rounds;
        self.transfer.release();
        self.psql.types(&format!("insert into rounds values ({rounds});\n"));
        self.psql.types("select count(*) from rounds;\n");
        // The remote forward has an old connection, and gets a new one.
        self.shell.types(
            "n=$((n + 1)); echo $n >&7; read old <&7; \
             { echo $n >&8; read new <&8; } 8<>/dev/tcp/127.0.0.1/7000; echo round:$n:$old:$new.\r",
        );
        self.shell.sees(&format!("round:{rounds}:{rounds}:{rounds}."));
        assert_eq!(self.psql.line(), rounds.to_string());
        self.transfer.wait_for_arrival();
    }

    fn finish(self, laptop: &Laptop) {
        let Self { mut shell, mut psql, database, transfer, rounds } = self;
        psql.types("commit;\n");
        assert!(bounded(psql.0.id(), || psql.0.wait()).unwrap().success());
        let mut count = database_client(laptop, database);
        assert_eq!(
            stdout(count.arg("--command=select count(*) from rounds")),
            format!("{rounds}\n")
        );

        let copy = transfer.finish();
        let [sent, received] =
            [laptop.path("source"), copy].map(|file| checksum(File::open(file).unwrap()));
        assert_eq!(sent, received);

        shell.types("exit 7\r");
        let status = bounded(shell.child.id(), || shell.child.wait()).unwrap();
        assert_eq!(status.code(), Some(7));
    }
}

fn database_client(laptop: &Laptop, port: u16) -> Command {
    let mut psql = laptop.command("psql");
    psql.args(["-XAtq", "--set=ON_ERROR_STOP=1", "--host=127.0.0.1", "--username=postgres"]);
    psql.arg(format!("--port={port}"));
    psql
}

/// Starts a server on the laptop's side that sends everything back at once. Returns its port.
fn start_echo_server(site: &Site) -> u16 {
    let listener = site.cluster.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    site.cluster.runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut input, mut output) = stream.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut input, &mut output).await });
        }
    });
    port
}

/// An upload with `rsync`, which proceeds only as far as the test allows.
struct Transfer {
    rsync: Piped,
    valve: File,
    /// The file in the space.
    copy: PathBuf,
    /// The size of a portion, in bytes.
    portion: u64,
    /// The number of bytes that may pass.
    released: u64,
}

impl Transfer {
    fn begin(laptop: &Laptop, size: u64, copy: PathBuf) -> Self {
        stdout(laptop.command("sh").args(["-c", &format!("head -c {size} /dev/urandom >source")]));
        fs::write(laptop.path("valve.sh"), VALVE).unwrap();
        stdout(Command::new("mkfifo").arg(laptop.path("valve")));
        // Only for writing, the FIFO would not open before its reader has.
        let valve = File::options().read(true).write(true).open(laptop.path("valve")).unwrap();
        let mut rsync = laptop.command("rsync");
        rsync.args(["--inplace", "--stats", "--rsh=bash valve.sh", "source", "dev.knot:copy"]);
        let rsync = Piped(rsync.stdout(Stdio::piped()).spawn().unwrap());
        Self { rsync, valve, copy, portion: size / PORTIONS, released: 0 }
    }

    fn release(&mut self) {
        self.released += self.portion;
        self.valve.write_all(format!("{}\n", self.portion).as_bytes()).unwrap();
    }

    /// Waits until half of the last portion has arrived. `rsync` keeps the last bytes in its buffer.
    fn wait_for_arrival(&mut self) {
        eventually("the portion to arrive", || {
            assert_eq!(self.rsync.0.try_wait().unwrap(), None, "rsync has ended early");
            let arrived = fs::metadata(&self.copy).ok()?.len();
            (arrived > self.released - self.portion / 2).then_some(())
        });
    }

    /// Lets the rest pass, and returns the path of the copy.
    fn finish(self) -> PathBuf {
        let Self { mut rsync, valve, copy, .. } = self;
        drop(valve);
        let output = rsync.0.stdout.take().unwrap();
        let report = bounded(rsync.0.id(), || std::io::read_to_string(output)).unwrap();
        assert!(rsync.0.wait().unwrap().success(), "{report}");
        // `rsync` would mend a damaged copy in a second pass, with the matching parts of the first.
        assert!(report.contains("Matched data: 0 bytes"), "{report}");
        copy
    }
}
