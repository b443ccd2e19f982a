//! Real networks between servers and agents, in network namespaces: pauses, missing links, new
//! addresses and blocked UDP.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use knot_test_support::{
    cluster::TestCluster,
    commands::{on, stdout},
    engine::have_programs,
    files::path,
    namespaces::Switch,
    terminal_user::TerminalUser,
    wait::{TIMEOUT, bounded, eventually},
};
use serde_json::json;

use super::{balancers::start_on, runbook::follow};
use crate::ssh::{
    client::{Piped, have_ssh},
    forwards::connect,
};

const PAUSE: Duration = Duration::from_secs(20);

/// Starts three servers, and a space `dev` on the first. Returns the space's id.
fn start_with_space(switch: &Switch) -> (TestCluster, String) {
    let cluster = start_on(switch, crate::SERVER);
    let id = cluster.create_running_space("dev", 0);
    for n in 0..3 {
        eventually("a route", || cluster.space(n, &id)["route"].as_object().map(drop));
    }
    (cluster, id)
}

/// Returns an `ssh` command for the space `dev`, once the n-th server accepts the key.
fn ssh(cluster: &TestCluster, n: usize) -> Command {
    let key = cluster.path("key");
    if !key.exists() {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-f", path(&key)]).status().unwrap();
        cluster.knot(0, &["key", "add", path(&key.with_extension("pub"))]);
    }
    let command = || {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "none", "-p", "2222", "-i", path(&key), "-o", "BatchMode=yes"])
            .args(["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"])
            .args(["-o", "LogLevel=ERROR", &format!("dev@{}", cluster.http(n).ip())]);
        ssh
    };
    eventually("the gateway", || {
        command().arg("true").output().ok()?.status.success().then_some(())
    });
    command()
}

/// Starts a server that sends back what it receives, and returns its port.
fn echo_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
    port
}

fn echoes(mut stream: &TcpStream) -> bool {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"x").is_ok() && stream.read_exact(&mut [0]).is_ok()
}

/// One session of each kind through one server.
struct Sessions {
    /// An SSH session that forwards a local port to the space, and that port of the space back here.
    ssh: Piped,
    /// A command that fills all windows during the pause, and then ends.
    job: Piped,
    _port_forward: Piped,
    terminal: TerminalUser,
    /// The local ports of `ssh` and `knot port-forward`, each with an open connection.
    forwarded: [(u16, TcpStream); 2],
}

impl Sessions {
    fn open(cluster: &TestCluster, n: usize, echo: u16) -> Self {
        let [inside, by_ssh, by_knot] = [9000, 9100, 9200].map(|base| base + n as u16);
        let mut ssh = Piped::start(ssh(cluster, n).args([
            &format!("-R{inside}:127.0.0.1:{echo}"),
            &format!("-L{by_ssh}:127.0.0.1:{inside}"),
            "echo up; exec cat",
        ]));
        let script = "echo up; until [ -e go ]; do sleep 0.2; done; seq 200000; exit 7";
        let mut job = Piped::start(
            cluster.client(n).args(["space", "exec", "dev", "--", "sh", "-c", script]),
        );
        assert_eq!([ssh.line(), job.line()], ["up", "up"]);
        let pair = format!("{by_knot}:{inside}");
        let _port_forward = Piped::start(cluster.client(n).args(["port-forward", "dev", &pair]));
        let mut terminal = TerminalUser::at(cluster.client(n).args(["space", "terminal", "dev"]));
        terminal.types("kept=4; echo here-$((1 + 1))\n");
        terminal.sees("here-2");
        let forwarded = [by_ssh, by_knot].map(|port| {
            (port, eventually("a forwarded port", || Some(connect(port)).filter(echoes)))
        });
        Self { ssh, job, _port_forward, terminal, forwarded }
    }

    fn type_ahead(&mut self) {
        self.ssh.types("typed in the pause\n");
        self.terminal.types("echo still-$kept\n");
    }

    fn check(mut self) {
        assert_eq!(self.ssh.line(), "typed in the pause");
        self.terminal.sees("still-4");
        let (job, mut output) = (&mut self.job.0, String::new());
        bounded(job.id(), || job.stdout.take().unwrap().read_to_string(&mut output)).unwrap();
        assert!(output.lines().eq((1..=200_000).map(|n| n.to_string())), "output was lost");
        assert_eq!(job.wait().unwrap().code(), Some(7));
        for (port, open) in &self.forwarded {
            assert!(echoes(open), "the connection through port {port} has ended");
            eventually("a new connection", || echoes(&connect(*port)).then_some(()));
        }
    }
}

/// The agent is linked to two of the servers, and the third needs a relay. The pause separates all
/// three, and so the agent from at least one of its servers.
#[test]
#[ignore = "slow"]
fn twenty_seconds_without_a_network_end_no_session() {
    let Some(switch) = Switch::enter().filter(|_| have_ssh()) else { return };
    let (cluster, id) = start_with_space(&switch);
    let echo = echo_server();
    let mut sessions = [0, 1, 2].map(|n| Sessions::open(&cluster, n, echo));

    switch.partition([0, 1, 2]);
    let began = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while let Some(left) = PAUSE.checked_sub(began.elapsed()) {
                std::thread::park_timeout(left);
            }
            switch.partition([0; 3]);
        });
        sessions.iter_mut().for_each(Sessions::type_ahead);
        // A new session needs none of the silent routes.
        eventually("a direct route", || {
            (cluster.space(0, &id)["route"]["direct"] == true).then_some(())
        });
        cluster.knot(0, &["space", "exec", "dev", "--", "touch", "go"]);
    });

    sessions.into_iter().for_each(Sessions::check);
    assert_eq!(cluster.wait_for(0, &id, "observed", "running")["generation"], "1.1");
}

#[test]
#[ignore = "slow"]
fn logs_usage_and_commands_pass_through_a_third_server() {
    let Some(switch) = Switch::enter() else { return };
    let cluster = start_on(&switch, crate::SERVER);
    switch.set_linked(0, 1, false);
    cluster.wait_for_doctor(1, "alpha is reachable only through other servers");
    // So the agent may be linked to its home alone.
    cluster.apply(0, "name: one\nplatform: local\nagent_links: 1\nstartup_script: echo hello\n");
    let id = cluster.create_space("dev", "one", 0);
    cluster.wait_for(1, &id, "observed", "running");

    assert!(cluster.text(1, &format!("/spaces/{id}/logs")).contains("hello"));
    let keepers = cluster.text(1, "/keepers");
    assert!(!keepers.contains("does not answer"), "{keepers}");
    cluster.wait_for_doctor(1, "would split the cluster");
    cluster.get(1, &format!("/spaces/{id}/usage")).ok();
    for _ in 0..2 {
        cluster.knot(1, &["space", "restart", "dev"]);
        assert_eq!(cluster.knot(1, &["space", "exec", "dev", "--", "echo", "back"]), "back\n");
    }
}

#[test]
#[ignore = "slow"]
fn one_command_joins_servers_and_spaces_that_all_have_new_addresses() {
    let Some(switch) = Switch::enter() else { return };
    let (mut cluster, id) = start_with_space(&switch);
    for (n, host) in [11, 12, 13].into_iter().enumerate() {
        cluster.kill(n);
        switch.renumber(n, host);
        let server = &mut cluster.servers[n];
        [server.http, server.quic] =
            [3000, 7300].map(|port| SocketAddr::from(([10, 0, 0, host], port)));
        server.set("KNOT_QUIC_ADVERTISE", server.quic);
        server.write_config();
    }
    (0..3).for_each(|n| cluster.run(n));
    let advice = cluster.wait_for_doctor(0, "knot-server connect");
    assert!(!advice.contains("remove"), "{advice}");
    let wrong = ["connect", "10.0.0.11:7300", "10.0.0.2:7300", "nonsense"];
    let errors = cluster.servers[0].try_command(&wrong).unwrap_err();
    for cause in ["own address", "no reply over UDP from 10.0.0.2:7300", "expected HOST:PORT"] {
        assert!(errors.contains(cause), "{errors}");
    }

    follow(&mut cluster, "All servers have new addresses");
    for n in 0..3 {
        eventually("a route", || cluster.space(n, &id)["route"].as_object().map(drop));
        assert_eq!(cluster.knot(n, &["space", "exec", "dev", "--", "echo", "in"]), "in\n");
    }
    assert_eq!(cluster.space(0, &id)["generation"], "1.1");

    // A server that advertises its old address still links to the others, by dialling them.
    cluster.kill(2);
    cluster.servers[2].set("KNOT_QUIC_ADVERTISE", "10.0.0.3:7300");
    cluster.run(2);
    cluster.wait_for_doctor(0, "gamma does not respond at 10.0.0.3:7300");
}

#[test]
#[ignore = "slow"]
fn the_agent_the_space_and_doctor_name_blocked_udp() {
    let Some(switch) = Switch::enter().filter(|_| have_programs(&["curl"])) else { return };
    let cluster = TestCluster::start_custom(1, |_, server| server.listen_on([10, 0, 0, 254]));
    cluster.apply(0, "name: own\nplatform: manual\n");
    let request = json!({"name": "dev", "template": "own", "start": true});
    let id = cluster.post(0, "/spaces", request).ok()["id"].as_str().unwrap().to_owned();
    cluster.wait_for(0, &id, "observed", "starting");
    let command = cluster.knot(0, &["space", "agent-command", "dev"]);
    let is_called_used = || {
        let output = cluster.user(0).output("space agent-command dev");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), command.trim());
        String::from_utf8_lossy(&output.stderr).contains("`knot space restart dev --no-wait`")
    };
    assert!(!is_called_used());
    let (download, start) = command.split_once("chmod +x knot-agent && ").unwrap();
    let (directory, log) = (cluster.directory.path(), cluster.path("agent.log"));
    let on_machine = |script: &str| {
        let mut command = on(&switch.prefix(0), "sh");
        command.args(["-c", script]);
        command.current_dir(directory).env("HOME", directory).stdin(Stdio::null());
        command.env("XDG_STATE_HOME", directory);
        command
    };
    stdout(&mut on_machine(&format!("{download} chmod +x knot-agent")));
    let cause = || cluster.space(0, &id)["cause"].as_str().unwrap_or_default().to_owned();
    let complaints = || fs::read_to_string(&log).unwrap().matches("no reply over UDP").count();

    switch.set_connected(0, false);
    let mut agent = on_machine(&format!("exec env {start}"));
    let _agent = Piped::start(agent.stderr(File::create(&log).unwrap()));
    eventually("the agent to name UDP", || (complaints() > 0).then_some(()));
    assert!(cause().contains("UDP"), "{}", cause());
    assert!(cluster.wait_for_doctor(0, "have not connected: dev").contains("UDP"));

    switch.set_connected(0, true);
    cluster.wait_for(0, &id, "observed", "running");
    cluster.wait_for_doctor(0, "nothing is wrong");
    assert!(is_called_used());

    let before = complaints();
    switch.set_connected(0, false);
    assert!(cluster.wait_for_doctor(0, "reach no server: dev").contains("UDP"));
    assert!(cause().contains("UDP") && complaints() > before, "{}", cause());
    let exec = cluster.user(0).output("space exec dev -- true");
    assert!(String::from_utf8_lossy(&exec.stderr).contains("UDP"), "{exec:?}");
}
