//! `knot` and a server that stops responding without closing its connections.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Command, Stdio},
};

use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    commands::{describe, stdout},
    files::path,
    namespaces::Switch,
    ports::port,
    terminal_user::TerminalUser,
    wait::{TIMEOUT, bounded, eventually},
};
use rustix::process::Signal;

use super::balancers::start_on;
use crate::ssh::client::{Piped, write_random_file};

/// Starts servers, with the space `dev` on the last one. The space shares the test's network.
fn cluster_with_space(count: usize) -> TestCluster {
    let cluster =
        TestCluster::start_custom(count, |_, server| server.set("KNOT_LOCAL_ISOLATION", "none"));
    let script = "until [ -e go ]; do sleep 0.1; done; echo second";
    let command = format!("command: [sh, -c, 'cd; echo first; {script}; exec sleep 1000']");
    cluster.apply(count - 1, &format!("name: shell\ngroups: all\nplatform: local\n{command}\n"));
    let space = cluster.create_running_space("dev", count - 1);
    cluster.wait_for(0, &space, "observed", "running");
    cluster
}

/// Returns a command that lists all servers in order. Commands with the same `home` share their files.
fn knot(cluster: &TestCluster, home: &str, arguments: &[&str]) -> Command {
    let urls: Vec<_> = cluster.servers.iter().map(|one| format!("http://{}", one.http)).collect();
    let mut command = cluster.client(0);
    command.env("KNOT_URL", urls.join(",")).env("HOME", cluster.directory.path().join(home));
    command.args(arguments);
    command
}

/// Opens a terminal, and sets the shell variable `n` to 41.
fn terminal(command: &mut Command) -> TerminalUser {
    let mut user = TerminalUser::at(command.args(["space", "terminal", "dev"]));
    user.types("n=41; echo rea''dy\r");
    user.sees("ready");
    user
}

/// Starts a command that prints its input in capitals, and waits until it runs.
fn exec(command: &mut Command) -> TerminalUser {
    let arguments = ["space", "exec", "dev", "--", "sh", "-c", "echo ready; exec tr a-z A-Z"];
    let mut user = TerminalUser::at(command.args(arguments));
    user.sees("ready");
    user
}

#[test]
#[ignore = "slow"]
fn every_command_leaves_a_frozen_server_and_remembers_it() {
    let cluster = cluster_with_space(2);
    cluster.servers[0].signal(Signal::STOP);
    let commands = [
        ("read", &["space", "ls"][..]),
        ("write", &["group", "create", "once"]),
        (
            "keyed",
            &["space", "create", "new", "--template", "shell", "--key", "k", "--server", "beta"],
        ),
        ("exec", &["space", "exec", "dev", "--", "true"]),
        ("logs", &["space", "logs", "dev"]),
    ];
    std::thread::scope(|scope| {
        for (home, arguments) in commands {
            let mut command = knot(&cluster, home, arguments);
            scope.spawn(move || stdout(&mut command));
        }
    });
    cluster.servers[0].signal(Signal::CONT);
    let uses = |home, n| {
        stdout(&mut knot(&cluster, home, &["whoami"])).contains(&cluster.http(n).to_string())
    };
    assert!(commands.iter().all(|(home, _)| uses(*home, 1)));
    // The write has reached only the second server, or the first would have created a namesake.
    cluster.wait_until_connected();
    cluster.wait_for_write(0, "once");
    assert_eq!(cluster.written(0).len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_vanished_machine_is_left_and_remembered() {
    let Some(switch) = Switch::enter() else { return };
    let cluster = start_on(&switch, crate::SERVER);
    let space = cluster.create_running_space("dev", 2);
    cluster.wait_for(0, &space, "observed", "running");
    let mut user = terminal(&mut knot(&cluster, "terminal", &[]));
    switch.set_connected(0, false);
    stdout(&mut knot(&cluster, "write", &["group", "create", "once"]));
    user.types("echo sum:$((n + 1))\r");
    user.sees("sum:42");
    switch.set_connected(0, true);
    for home in ["write", "terminal"] {
        let shown = stdout(&mut knot(&cluster, home, &["whoami"]));
        assert!(!shown.contains(&cluster.http(0).to_string()), "{shown}");
    }
}

#[test]
#[ignore = "slow"]
fn open_streams_continue_through_another_server() {
    let cluster = cluster_with_space(2);
    let mut user = terminal(&mut knot(&cluster, "terminal", &[]));
    let mut logs =
        TerminalUser::at(&mut knot(&cluster, "logs", &["space", "logs", "dev", "--follow"]));
    logs.sees("first\r\n");
    let (service, local) = (TcpListener::bind("127.0.0.1:0").unwrap(), port());
    let ports = format!("{local}:{}", service.local_addr().unwrap().port());
    let mut forward =
        Piped::start(&mut knot(&cluster, "forward", &["port-forward", "dev", &ports]));
    assert!(forward.line().starts_with("Forwarding"));
    cluster.apply(
        0,
        "name: slow\nplatform: local\nstartup_script: until [ -e ~/go ]; do sleep 0.1; done\n",
    );
    let create = ["space", "create", "slow", "--template", "slow", "--start", "--server", "beta"];
    let mut waiting = TerminalUser::at(&mut knot(&cluster, "events", &create));
    waiting.sees("slow: starting");

    cluster.servers[0].signal(Signal::STOP);
    user.types("n=$((n + 1)); touch ~/go; echo sum:$n\r");
    user.sees("sum:42");
    assert!(!logs.sees("second").contains("first"));
    TcpStream::connect(("127.0.0.1", local)).unwrap().write_all(b"forwarded").unwrap();
    let mut received = [0; 9];
    service.accept().unwrap().0.read_exact(&mut received).unwrap();
    assert_eq!(&received, b"forwarded");
    stdout(cluster.client(1).args(["space", "exec", "slow", "--", "sh", "-c", "touch ~/go"]));
    assert!(bounded(waiting.child.id(), || waiting.child.wait().unwrap()).success());

    // The input that has waited in the frozen server must not arrive a second time.
    cluster.servers[0].signal(Signal::CONT);
    cluster.wait_until_connected();
    user.types("echo still:$n\r");
    user.sees("still:42");
}

#[test]
#[ignore = "slow"]
fn a_copy_continues_through_another_server() {
    let cluster = cluster_with_space(2);
    let [source, copy] = ["source", "copy"].map(|name| cluster.directory.path().join(name));
    fs::create_dir(&source).unwrap();
    write_random_file(&source.join("large"), 24 << 20);
    // The space can write there, since it is not isolated.
    let remote = cluster.path("remote");
    let in_space = format!("dev:{}", path(&remote));
    for (home, from, to, created) in [
        ("up", path(&source), in_space.as_str(), &remote),
        ("down", in_space.as_str(), path(&copy), &copy),
    ] {
        let mut command = knot(&cluster, home, &["cp", "-r", from, to]);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        eventually("the copy to begin", || {
            let part = fs::read_dir(created).ok()?.next()?.ok()?;
            (part.metadata().ok()?.len() > 0).then_some(())
        });
        cluster.servers[0].signal(Signal::STOP);
        let output = bounded(child.id(), || child.wait_with_output().unwrap());
        cluster.servers[0].signal(Signal::CONT);
        // The stream has continued, so the copy has not begun again.
        let began_again = describe(&output).contains("resum");
        assert!(output.status.success() && !began_again, "{}", describe(&output));
        let names = fs::read_dir(created).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(Vec::from_iter(names), ["large"], "{home}");
        assert!(
            fs::read(created.join("large")).unwrap() == fs::read(source.join("large")).unwrap()
        );
        cluster.wait_until_connected();
        eventually("a route to the space", || {
            let mut command = cluster.client(0);
            let run = command.args(["--no-failover", "space", "exec", "dev", "--", "true"]);
            run.output().unwrap().status.success().then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_open_command_leaves_a_frozen_server_and_a_terminal_waits_if_no_other_one_answers() {
    let cluster = cluster_with_space(2);
    let mut with_choice = exec(&mut knot(&cluster, "choice", &[]));
    // As in a pause of the user's network, the other server does not answer either.
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = format!("{},{}", cluster.http(0), mute.local_addr().unwrap());
    let paused = || knot(&cluster, "paused", &["--no-failover", "--url", &urls]);
    let mut user = terminal(&mut paused());

    cluster.servers[0].signal(Signal::STOP);
    let mut write = Piped::start(paused().args(["group", "create", "late"]));
    with_choice.types("typed\n\x04");
    with_choice.sees("TYPED");
    assert!(with_choice.child.wait().unwrap().success());

    cluster.servers[0].signal(Signal::CONT);
    assert!(write.line().contains("late"));
    user.types("echo sum:$((n + 1))\r");
    assert!(!user.sees("sum:42").contains("continues through"));
    assert!(!cluster.path("paused/.config/knot/silent.json").exists());
}

#[test]
#[ignore = "slow"]
fn an_open_command_waits_for_its_only_server() {
    let cluster = cluster_with_space(2);
    let url = cluster.http(1).to_string();
    let mut user = exec(&mut knot(&cluster, "home", &["--no-failover", "--url", &url]));
    cluster.servers[1].signal(Signal::STOP);
    user.sees("reconnecting");
    cluster.servers[1].signal(Signal::CONT);
    user.sees("reconnected");
    user.types("typed\n\x04");
    user.sees("TYPED");
    assert!(user.child.wait().unwrap().success());
}

#[test]
#[ignore = "slow"]
fn terminals_and_reads_leave_a_frozen_server_behind_a_load_balancer() {
    let cluster = cluster_with_space(3);
    let servers = [0, 1, 2].map(|n| cluster.http(n));
    let Some(balancer) = Balancer::start(Product::HaProxy, cluster.directory.path(), servers)
    else {
        return;
    };
    let url = balancer.address.to_string();
    let through = || knot(&cluster, "home", &["--no-failover", "--url", &url]);
    let mut users = [(); 3].map(|()| terminal(&mut through()));
    cluster.servers[0].signal(Signal::STOP);
    std::thread::scope(|scope| {
        for mut command in [(); 3].map(|()| through()) {
            scope.spawn(move || stdout(command.args(["space", "ls"])));
        }
    });
    for user in &mut users {
        user.types("echo sum:$((n + 1))\r");
        user.sees("sum:42");
    }
}

#[test]
#[ignore = "slow"]
fn every_listener_queues_a_thousand_connections() {
    let limit = fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    let count = limit.trim().parse::<usize>().unwrap().min(1_000);
    let [ssh, metrics, ports] = [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], port())));
    let cluster = TestCluster::start_custom(1, |_, server| {
        server.set("KNOT_SSH_LISTEN", ssh);
        server.set("KNOT_METRICS_LISTEN", metrics);
        server.set("KNOT_PORTS_LISTEN", ports);
    });
    cluster.servers[0].wait_for_log("SSH gateway up");
    cluster.servers[0].signal(Signal::STOP);
    for address in [cluster.http(0), ssh, metrics, ports] {
        for n in 0..count {
            let connected = TcpStream::connect_timeout(&address, TIMEOUT);
            assert!(connected.is_ok(), "connection {n} to {address}: {connected:?}");
        }
    }
}
