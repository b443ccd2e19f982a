//! Compares the agent's SFTP server with OpenSSH's: the same cases must give the same output, exit
//! status and files.

mod cases;
mod packets;

use std::{
    fs,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    process::Stdio,
};

use knot_protocol::{
    agent::{Answer, Open},
    wire::{MAX_AGENT_FRAME, read_frame},
};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy},
    net::unix::pipe,
    process::Command,
};

use self::cases::{CASES, DIFFERENCES, FILES};
use crate::fixture::{Agent, Link, Server, open, within};

const OPENSSH: &str = "/usr/lib/openssh/sftp-server";

/// Shell functions for the cases. Both clients reach the server through two FIFOs.
const CLIENTS: &str = r#"
    scp() { command scp -D "$TOP/relay" "$@"; }
    batch() { for line; do printf '%s\n' "-$line"; done | sftp -D "$TOP/relay" $FLAGS -b -; }
    E8=$(printf 'caf\350') E9=$(printf 'caf\351') LONG=$(printf '%0255d' 0)
"#;
const RELAY: &str = "#!/bin/sh\ncat \"$TOP/responses\" 2>&- & exec cat >\"$TOP/requests\"\n";

#[derive(Clone, Copy, Debug)]
enum Side {
    OpenSsh,
    BuiltIn,
}

type Stream = (Box<dyn AsyncRead + Unpin>, Box<dyn AsyncWrite + Unpin>);

/// A directory with the servers' `home` and the clients' `local`, and an agent that serves it.
struct Bench {
    top: PathBuf,
    link: Link,
    _kept: (Server, Agent, TempDir),
}

/// Runs a test on a thread whose child processes must obey permissions, even if they run as root.
fn with_bench(test: impl AsyncFnOnce(&Bench) + Send + 'static) {
    if !Path::new(OPENSSH).exists() || !Path::new("/usr/bin/sftp").exists() {
        assert!(std::env::var_os("CI").is_none(), "OpenSSH is missing: CI must have it");
        return println!("SKIPPED: OpenSSH's sftp or sftp-server is missing");
    }
    let run = move || {
        if rustix::process::geteuid().is_root() {
            for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
                remove_capability_from_bounding_set(capability).unwrap();
            }
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { test(&Bench::start().await).await });
    };
    std::thread::spawn(run).join().unwrap();
}

impl Bench {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        let home = top.join("home");
        fs::create_dir(&home).unwrap();
        let mut server = Server::start(1, "a");
        let environment = [("HOME", home.to_str().unwrap()), ("SFTP_SERVER", "built-in")];
        let agent = Agent::with(vec![server.address.clone()], &environment);
        let bench = Self { top, link: server.link().await, _kept: (server, agent, directory) };
        let script = r#"printf %s "$RELAY" >relay; chmod +x relay"#;
        assert!(bench.shell(script).env("RELAY", RELAY).status().await.unwrap().success());
        bench
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{CLIENTS}\n{script}")]).current_dir(&self.top);
        command.env("TOP", &self.top).env("TZ", "UTC").env("LC_ALL", "C");
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Gives both directories their initial files, and connects to a server.
    async fn connect(&self, side: Side) -> Stream {
        let reset = format!(
            "chmod -R u+rwx .; rm -rf home local requests responses; mkfifo requests responses
            mkdir home local; cd home; {FILES}\ncd ../local; {FILES}"
        );
        assert!(self.shell(&reset).status().await.unwrap().success());
        if let Side::BuiltIn = side {
            let (send, mut receive) = open(&self.link.connection, &Open::Sftp).await;
            let answer = read_frame(&mut receive, MAX_AGENT_FRAME).await.unwrap();
            assert_eq!(answer, Some(Answer::Ready));
            return (Box::new(receive), Box::new(send));
        }
        // The server exits at the end of its input.
        let mut server = Command::new(OPENSSH);
        server.current_dir(self.top.join("home")).env("TZ", "UTC");
        let mut server = server.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        (Box::new(server.stdout.take().unwrap()), Box::new(server.stdin.take().unwrap()))
    }

    /// Runs a script that starts one client. Returns its output and status, and all files.
    async fn run(&self, side: Side, script: &str) -> Vec<String> {
        let (mut reader, mut writer) = self.connect(side).await;
        let mut fifo = pipe::OpenOptions::new();
        fifo.read_write(true);
        let mut requests = fifo.open_receiver(self.top.join("requests")).unwrap();
        let mut responses = fifo.open_sender(self.top.join("responses")).unwrap();
        let mut shell = self.shell(&format!("cd local; exec >../output 2>&1; {script}"));
        let relay = async {
            tokio::try_join!(copy(&mut requests, &mut writer), copy(&mut reader, &mut responses))
        };
        let status = tokio::select! {
            status = within(script, shell.status()) => status.unwrap(),
            ended = relay => panic!("{script}: {ended:?}"),
        };
        writer.shutdown().await.unwrap();
        let output = fs::read(self.top.join("output")).unwrap();
        let output =
            output.split(|byte| *byte == b'\n').map(|line| line.escape_ascii().to_string());
        output.chain([status.to_string()]).chain(self.files()).collect()
    }

    /// Returns a line for each entry in both directories.
    fn files(&self) -> Vec<String> {
        let (mut pending, mut lines) =
            (vec![self.top.join("home"), self.top.join("local")], vec![]);
        while let Some(path) = pending.pop() {
            let Ok(found) = fs::symlink_metadata(&path) else { continue };
            let mut content = Vec::new();
            if found.is_dir() {
                let entries = fs::read_dir(&path).into_iter().flatten();
                pending.extend(entries.map(|entry| entry.unwrap().path()));
            } else if let Ok(target) = fs::read_link(&path) {
                content = target.as_os_str().as_bytes().to_vec();
            } else if found.is_file() {
                content = fs::read(&path).unwrap_or_default();
            }
            let name = path.strip_prefix(&self.top).unwrap().as_os_str().as_bytes().escape_ascii();
            // The cases set times before 2010. All others are the time of the test.
            let time = Some(found.mtime()).filter(|time| *time < 1_262_304_000);
            let (mode, owner, links) = (found.mode(), (found.uid(), found.gid()), found.nlink());
            let content = content.escape_ascii();
            lines.push(format!("{name} {mode:o} {owner:?} {links} {time:?} {content}"));
        }
        lines.sort();
        lines
    }
}

/// Returns the lines that only one side has, with their side.
fn difference(openssh: &[String], built_in: &[String]) -> String {
    let only = |side: Side, lines: &[String], other: &[String]| -> String {
        let lines = lines.iter().filter(|line| !other.contains(line));
        lines.map(|line| format!("  {side:?}: {line}\n")).collect()
    };
    only(Side::OpenSsh, openssh, built_in) + &only(Side::BuiltIn, built_in, openssh)
}

fn shows(lines: &[String], expected: &str) -> bool {
    lines.iter().any(|line| line.contains(expected))
}

#[test]
fn stock_clients_get_the_same_from_both_servers() {
    with_bench(async |bench: &Bench| {
        let mut failures = String::new();
        for (script, expected) in CASES {
            let openssh = bench.run(Side::OpenSsh, script).await;
            let built_in = bench.run(Side::BuiltIn, script).await;
            if !shows(&openssh, expected) {
                failures += &format!("{script}\n  no `{expected}` in {openssh:#?}\n");
            } else if openssh != built_in {
                failures += &format!("{script}\n{}", difference(&openssh, &built_in));
            }
        }
        assert!(failures.is_empty(), "{failures}");
    });
}

#[test]
fn the_agent_fails_where_openssh_would_hang_or_lose_something() {
    with_bench(async |bench: &Bench| {
        for (script, expected) in DIFFERENCES {
            let lines = bench.run(Side::BuiltIn, script).await;
            assert!(shows(&lines, expected), "{script}: no `{expected}` in {lines:#?}");
        }
    });
}
