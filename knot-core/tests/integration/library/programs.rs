//! The two programs of the tutorial, as processes. This test program starts itself again as each.

#[path = "../../../examples/first.rs"]
mod first;
#[path = "../../../examples/flags.rs"]
mod flags;

use std::{
    env, fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::{Instant, interval, timeout},
};

use super::relay::{Relay, free_address};
use crate::cluster::fixture::TIMEOUT;

/// Environment variable with the example that this program turns into.
const PROGRAM: &str = "KNOT_EXAMPLE";

#[test]
#[ignore = "the other tests start this one as a process"]
fn process() {
    match env::var(PROGRAM).as_deref() {
        Ok("first") => first::main().unwrap(),
        Ok("flags") => flags::main().unwrap(),
        _ => {}
    }
}

struct Process {
    directory: PathBuf,
    variables: Vec<(&'static str, String)>,
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(directory: PathBuf, variables: Vec<(&'static str, String)>) -> Self {
        // To the test harness, `init` is the name of a test that does not exist.
        let init = (!directory.exists()).then_some("init");
        fs::create_dir_all(&directory).unwrap();
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "library::programs::process", "--ignored", "--nocapture", "--quiet"])
            .args(init)
            .current_dir(&directory)
            .env_clear()
            .env("TOKIO_WORKER_THREADS", "2")
            .envs(variables.clone())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { directory, variables, child, output }
    }

    /// Sends SIGKILL, and waits for the end.
    async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }

    fn restart(&mut self) {
        *self = Self::start(self.directory.clone(), self.variables.clone());
    }

    /// Returns the next line that is not from the test harness.
    async fn line(&mut self) -> String {
        loop {
            let line = timeout(TIMEOUT, self.output.next_line()).await.expect("no answer");
            let line = line.unwrap().expect("the program has ended");
            if !(line.is_empty() || line.starts_with("running ") || line.starts_with("test ")) {
                return line;
            }
        }
    }

    async fn ask(&mut self, command: &str) -> String {
        let input = self.child.stdin.as_mut().unwrap();
        input.write_all(format!("{command}\n").as_bytes()).await.unwrap();
        self.line().await
    }

    async fn run(&mut self, commands: &str) {
        for command in commands.split(", ") {
            assert_eq!(self.ask(command).await, "ok", "{command}");
        }
    }
}

/// Waits until each process lists these flags: key, state, count and rules.
async fn expect(processes: &mut [Process], flags: &[(&str, bool, u32, &[&str])]) {
    let shown = flags.iter().map(|(key, on, uses, rules)| {
        format!("{key:?}: Flag {{ on: {on}, uses: {uses}, rules: {rules:?} }}")
    });
    let expected = format!("{{{}}}", shown.collect::<Vec<_>>().join(", "));
    let (deadline, mut polls) = (Instant::now() + 2 * TIMEOUT, interval(Duration::from_millis(20)));
    for process in processes {
        loop {
            let listed = process.ask("list").await;
            if listed == expected {
                break;
            }
            let name = process.directory.display();
            assert!(Instant::now() < deadline, "{name} lists\n{listed}\nbut not\n{expected}");
            polls.tick().await;
        }
    }
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

#[tokio::test]
async fn three_members_and_ten_observers_agree_after_kills_a_partition_and_a_restore() {
    let root = tempfile::tempdir().unwrap();
    let start = |name: String, mut variables: Vec<_>| {
        variables.push((PROGRAM, "flags".to_owned()));
        Process::start(root.path().join(name), variables)
    };

    // All traffic to a member passes its relay. The partition cuts the third member off from the
    // other two, but not from its observers.
    let listen: [SocketAddr; 3] = std::array::from_fn(|_| free_address());
    let (is_cut, mut relays) = (Arc::new(AtomicBool::new(false)), Vec::new());
    let mut all: Vec<Process> = Vec::new();
    for (at, own) in listen.into_iter().enumerate() {
        let (relay, is_cut) = (Relay::bind().await, Arc::clone(&is_cut));
        relays.push(relay.forward(own, move |datagram| {
            let from = listen.iter().position(|member| *member == datagram.client);
            !(is_cut.load(Relaxed) && from.is_some_and(|from| (from == 2) != (at == 2)))
        }));
        let mut variables =
            vec![("LISTEN", own.to_string()), ("ADVERTISE", relay.address().to_string())];
        if let Some(previous) = all.last_mut() {
            variables.push(("JOIN", previous.ask("invite").await));
        }
        all.push(start(format!("member-{at}"), variables));
    }
    for at in 0..10 {
        let ticket = all[at % 3].ask("invite observers").await;
        all.push(start(format!("observer-{at}"), vec![("OBSERVE", ticket)]));
    }
    all[0].run("on dark, rule dark a, rule dark b, rule dark c, use dark, on beta, use beta").await;
    expect(&mut all, &[("beta", true, 1, &[]), ("dark", true, 1, &["a", "b", "c"])]).await;
    assert!(all[3].ask("on dark").await.starts_with("error: an observer can only list"));

    // Kills, right after acknowledged edits. The first member's directory becomes a backup.
    for at in [0, 1] {
        all[at].run("use dark, use dark").await;
        all[at].kill().await;
    }
    all[3].kill().await;
    let (data, backup) = (all[0].directory.join("data"), root.path().join("backup"));
    copy_directory(&data, &backup);
    all[2].run("use dark").await;
    [0, 1, 3].into_iter().for_each(|at| all[at].restart());
    all[0].run("use dark").await;
    expect(&mut all, &[("beta", true, 1, &[]), ("dark", true, 7, &["a", "b", "c"])]).await;

    // A partition, with a kill on its smaller side.
    is_cut.store(true, Relaxed);
    all[0].run("use dark, off dark, move dark 2 0, delete beta, on beta, use beta").await;
    all[2].run("use dark, rule dark d, use beta, delete beta, on beta, use beta, off new").await;
    all[2].kill().await;
    all[2].restart();
    all[2].run("use dark").await;
    expect(&mut all[..2], &[("beta", true, 1, &[]), ("dark", false, 8, &["c", "a", "b"])]).await;
    let new = ("new", false, 0, &[][..]);
    let apart = [("beta", true, 1, &[][..]), ("dark", true, 9, &["a", "b", "c", "d"]), new];
    expect(&mut all[2..3], &apart).await;
    is_cut.store(false, Relaxed);
    expect(&mut all, &[("beta", true, 2, &[]), ("dark", false, 10, &["c", "a", "b", "d"]), new])
        .await;

    // The first member goes back to the backup, and counts before it can have caught up.
    all[0].kill().await;
    all[4].kill().await;
    fs::remove_dir_all(&data).unwrap();
    copy_directory(&backup, &data);
    all[1].run("use dark, delete new").await;
    [0, 4].into_iter().for_each(|at| all[at].restart());
    all[0].run("use dark, use dark").await;
    expect(&mut all, &[("beta", true, 2, &[]), ("dark", false, 13, &["c", "a", "b", "d"])]).await;
}

#[tokio::test]
async fn the_first_program_invites_replicates_and_survives_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let program = (PROGRAM, "first".to_owned());
    let mut one = Process::start(root.path().join("one"), vec![program.clone()]);
    let ticket = one.line().await.strip_prefix("next member: ").unwrap().to_owned();
    while !one.line().await.contains("uses: 1") {}
    let mut two = Process::start(root.path().join("two"), vec![program, ("TICKET", ticket)]);
    while !one.line().await.contains("uses: 2") {}
    one.kill().await;
    one.restart();
    while !two.line().await.contains("Flag { on: true, uses: 3 }") {}
}

/// Returns an example as the tutorial shows it: without what only this repository needs.
fn as_shown(source: &str) -> String {
    let (_, code) = source.split_once("\n\n").unwrap();
    code.replace("#[rustfmt::skip]\n", "").replace("pub(crate) ", "")
}

#[test]
fn the_tutorial_shows_both_programs_and_they_are_short() {
    let (first, flags) =
        (include_str!("../../../examples/first.rs"), include_str!("../../../examples/flags.rs"));
    for source in [first, flags] {
        assert!(include_str!("../../../TUTORIAL.md").contains(&as_shown(source)), "{source}");
    }
    assert!(as_shown(first).lines().count() <= 15);
    assert!(flags.lines().count() < 80);
}
