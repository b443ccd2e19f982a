//! Upgrades of the last release's cluster, one server at a time. `.ci/release` builds it, and runs these tests.

use std::{
    env,
    io::{BufRead as _, BufReader, Lines, Write as _},
    process::{Child, ChildStdout, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    engine::have_docker,
    namespaces::Switch,
    wait::eventually,
};

use super::{
    containers::Containers,
    programs::{Knot, program, replace},
};
use crate::{
    api::fixture::{Client, fetch},
    availability::{balancers::start_on, load::Load},
};

/// The last release.
const LAST: &str = "216484d";

/// An SSH session that the last release's `knot` has opened. Its shell counts the lines that it gets.
struct Session {
    ssh: Child,
    answers: Lines<BufReader<ChildStdout>>,
    sent: usize,
}

impl Session {
    fn open(knot: &Knot, space: &str) -> Self {
        let count = "n=0; while read line; do n=$((n + 1)); echo $n; done";
        let mut ssh = knot.command(&["ssh", space, "--", count]);
        ssh.env("PATH", env::var_os("PATH").unwrap());
        let mut ssh = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(ssh.stdout.take().unwrap()).lines();
        let mut session = Self { ssh, answers, sent: 0 };
        session.check();
        session
    }

    /// Checks that the same shell still answers.
    fn check(&mut self) {
        writeln!(self.ssh.stdin.as_ref().unwrap()).unwrap();
        self.sent += 1;
        assert_eq!(self.answers.next().unwrap().unwrap(), self.sent.to_string());
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.ssh.kill().ok();
        self.ssh.wait().ok();
    }
}

/// Sets its flag on drop, so also after a failed assertion.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "needs .ci/build-release"]
fn containers_and_systems_keep_running() {
    if !have_docker() {
        return;
    }
    let mut spaces = Containers::start(LAST);
    let before = spaces.list();
    for n in 0..2 {
        replace(&mut spaces.cluster, n..n + 1);
        spaces.check();
        assert_eq!(spaces.list(), before);
    }
    spaces.knot("space restart running");
    assert_eq!(spaces.list(), before);
    spaces.finish("");
}

#[test]
#[ignore = "needs .ci/build-release"]
fn the_last_releases_command_runs_a_space() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    let knot = Knot::of(LAST, &cluster, format!("http://{}", cluster.http(0)));
    knot.run("create web --template shell --start");
    assert_eq!(knot.shell("web", "echo hello | tee file"), "hello\n");
    knot.run("space restart web");
    assert_eq!(knot.shell("web", "cat file"), "hello\n");
    assert!(knot.run("space show web").contains("running"));
    assert!(knot.run("ls").contains("web"));
    knot.run("stop web");
    knot.run("space delete web");
    assert!(!knot.run("ls").contains("web"));
}

#[test]
#[ignore = "needs .ci/build-release"]
fn no_request_fails_and_no_session_ends() {
    let Some(switch) = Switch::enter() else { return };
    let mut cluster = start_on(&switch, &program(LAST, "knot-server"));
    let addresses = [0, 1, 2].map(|n| cluster.http(n));
    let Some(balancer) = Balancer::start(Product::HaProxy, cluster.directory.path(), addresses)
    else {
        return;
    };
    let url = format!("http://{}", balancer.address);
    let knot = Knot::of(LAST, &cluster, url.clone());
    let spaces = ["one", "two", "three"];
    for (home, space) in spaces.into_iter().enumerate() {
        cluster.create_running_space(space, home);
        knot.shell(space, &format!("echo {space} >file"));
    }
    let mut sessions = spaces.map(|space| Session::open(&knot, space));
    let client = Client { base: url, ..Client::admin(&cluster, 0) };
    let load = Load::start(&cluster, &client, Duration::from_millis(200));
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _done = SetOnDrop(&done);
        scope.spawn(|| {
            for space in spaces.iter().cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                assert_eq!(knot.shell(space, "cat file"), format!("{space}\n"));
                assert!(knot.run("space ls").contains(space));
            }
        });
        for n in 0..3 {
            cluster.servers[n].succeed(&["drain"]);
            cluster.servers[n].wait_for_end();
            *cluster.servers[n].program.last_mut().unwrap() = crate::SERVER.to_owned();
            cluster.run(n);
            cluster.wait_until_ready(n);
            assert_eq!(load.failures(), [""; 0]);
            check_versions(&cluster, n + 1);
            sessions.iter_mut().for_each(Session::check);
            // A space with today's agent, reached through a server that may still be old.
            let space = format!("new-{n}");
            cluster.create_running_space(&space, n);
            cluster.wait_for((n + 1) % 3, &space, "observed", "running");
            cluster.knot((n + 1) % 3, &["space", "exec", &space, "--", "true"]);
        }
    });
    assert_eq!(load.failures(), [""; 0]);
    load.verify(&cluster, &[0, 1, 2]);
    for space in spaces {
        assert_eq!(cluster.wait_for(0, space, "observed", "running")["generation"], "1.1");
    }
}

/// Checks that `doctor` and the page *Servers* show the old version while it runs, on new and old servers.
fn check_versions(cluster: &TestCluster, upgraded: usize) {
    for n in 0..3 {
        eventually("the page to mark the older servers", || {
            let request = cluster.http_client.get(format!("http://{}/servers", cluster.http(n)));
            let page = cluster.block_on(fetch(request.bearer_auth(cluster.token()))).text;
            (page.matches("Outdated</span>").count() == 3 - upgraded).then_some(())
        });
        let report = cluster.servers[n].doctor();
        assert_eq!(report.contains("different versions"), upgraded < 3, "{report}");
    }
}
