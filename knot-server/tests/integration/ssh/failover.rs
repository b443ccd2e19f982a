//! Tests with three servers: users can connect through any of them, and when a server stops, only
//! connections through it end.

use std::{
    io::Read as _,
    net::TcpStream,
    process::Stdio,
    time::{Duration, Instant},
};

use crate::ssh::client::{Client, Piped, stdout};
use crate::ssh::forwards::{connect, echo_server, exchange, try_exchange};
use knot_test_support::{
    commands::succeeded, files::path, ports::port, programs::knot_server, wait::eventually,
};

/// The routes from the servers to the agent of the space `dev`.
struct Routes {
    /// The servers that the agent is connected to.
    direct: Vec<usize>,
    /// The server that reaches the agent through another one.
    relayed: usize,
    home: usize,
}

impl Routes {
    fn of(client: &Client) -> Self {
        eventually("the agent to be connected to two servers", || {
            let space_on = |n| client.cluster.json(n, &["space", "show", "dev"]);
            let direct: Vec<usize> =
                (1..=3).filter(|n| space_on(*n)["route"]["direct"] == true).collect();
            let relayed = (1..=3).find(|n| !direct.contains(n))?;
            let via = &space_on(relayed)["route"]["via"];
            let server = space_on(1)["home"].clone();
            let home = (1..=3).find(|n| server == client.cluster.name(*n))?;
            let ready = direct.len() == 2 && via.as_array().is_some_and(|all| !all.is_empty());
            ready.then_some(Self { direct, relayed, home })
        })
    }
}

fn run_through(client: &Client, n: usize, line: &str) -> (String, Duration) {
    let started = Instant::now();
    let output = client.ssh(&[&format!("dev@gate{n}"), line]).output().unwrap();
    (stdout(&output, &format!("through {n}: {line}")), started.elapsed())
}

/// Starts a session through the n-th server, which runs until its stdin closes.
fn start_session(client: &Client, n: usize) -> Piped {
    let to = format!("dev@gate{n}");
    let mut command = client.ssh(&["-o", "ServerAliveInterval=2", &to, "echo up; exec cat"]);
    let mut session = Piped::start(command.stderr(Stdio::piped()));
    assert_eq!(session.line(), "up");
    session
}

/// Returns the stderr of a client that must have lost its connection.
fn stderr_after_disconnect(mut session: Piped) -> String {
    let _input = session.0.stdin.take();
    let mut stderr = String::new();
    session.0.stderr.as_mut().unwrap().read_to_string(&mut stderr).unwrap();
    assert_eq!(session.0.wait().unwrap().code(), Some(255), "{stderr}");
    stderr
}

#[test]
#[ignore = "slow, often"]
fn sessions_through_other_servers_work_after_a_server_is_killed() {
    let Some(mut client) = Client::with_servers(3, "shell", true) else { return };
    let routes = Routes::of(&client);
    // All servers have the same host key, or the client would reject some of them.
    let (process, _) =
        run_through(&client, routes.direct[0], "sleep 100000 >/dev/null 2>&1 & echo $!");
    let process = process.trim().to_owned();
    let is_alive = format!("kill -0 {process} && echo lives");
    for n in 1..=3 {
        let (output, elapsed) = run_through(&client, n, &is_alive);
        let route = if n == routes.relayed { "relayed" } else { "directly" };
        println!("through {n}, {route}: {elapsed:?}");
        assert_eq!(output, "lives\n");
    }
    // The relaying server uses the first server in `via`.
    let space = client.cluster.json(routes.relayed, &["space", "show", "dev"]);
    let first = space["route"]["via"][0].as_str().unwrap().to_owned();
    let killed = (1..=3).find(|n| client.cluster.name(*n) == first).unwrap();
    println!(
        "killed: {killed}, which is{} the home",
        if killed == routes.home { "" } else { " not" }
    );
    let lost_session = start_session(&client, killed);
    let (_server, address) = echo_server();
    let remote_port = port();
    let remote_forward = format!("{remote_port}:127.0.0.1:{}", address.port());
    let relayed = format!("dev@gate{}", routes.relayed);
    let _forwarding = Piped::start(&mut client.ssh(&["-N", "-R", &remote_forward, &relayed]));
    assert_eq!(exchange(connect(remote_port), b"before"), b"before");
    let started = Instant::now();
    client.cluster_mut().kill(killed);
    let (output, elapsed) = run_through(&client, routes.relayed, &is_alive);
    assert_eq!(output, "lives\n");
    println!(
        "new session through {}, which used the killed server as a relay: {elapsed:?}",
        routes.relayed
    );
    let other = (1..=3).find(|n| *n != killed && *n != routes.relayed).unwrap();
    let (output, elapsed) = run_through(&client, other, &is_alive);
    assert_eq!(output, "lives\n");
    println!("new session through {other}: {elapsed:?}");
    // The relaying server resumes the remote forward over another route.
    let reconnecting = Instant::now();
    eventually("the remote forward to work again", || {
        let stream = TcpStream::connect(("127.0.0.1", remote_port)).ok()?;
        (try_exchange(stream, b"after")? == b"after").then_some(())
    });
    println!("the remote forward worked again after {:?}", reconnecting.elapsed());
    stderr_after_disconnect(lost_session);
    println!("the session through the killed server ended after at most {:?}", started.elapsed());
    run_through(&client, other, &format!("kill {process}"));
}

#[test]
#[ignore = "slow, often"]
fn the_written_ssh_configuration_works_with_every_server() {
    let Some(mut client) = Client::with_servers(3, "shell", true) else { return };
    let (home, written) = (client.home(), client.write_knot_config());
    let hosts = written.lines().filter(|line| line.starts_with("Host ")).count();
    assert_eq!(hosts, 5, "three servers, any server, and the spaces: {written}");
    assert_eq!(written.matches("StrictHostKeyChecking yes").count(), hosts, "{written}");
    assert_eq!(
        std::fs::read_to_string(home.join(".ssh/knot_known_hosts")).unwrap().lines().count(),
        1
    );
    for n in 1..=3 {
        let host = format!("dev@{}.knot-server", client.cluster.name(n));
        let output =
            client.program("ssh", "written", &[&host, "echo $KNOT_SPACE"]).output().unwrap();
        assert_eq!(stdout(&output, &host), "dev\n");
    }
    // The client rejects a server with another host key.
    client.keygen("other", &["-t", "ed25519"]);
    let other = std::fs::read_to_string(client.directory.join("other.pub")).unwrap();
    let known_hosts = home.join(".ssh/knot_known_hosts");
    let pinned = std::fs::read_to_string(&known_hosts).unwrap();
    let alias = pinned.split(' ').next().unwrap();
    let key: Vec<&str> = other.split(' ').take(2).collect();
    std::fs::write(&known_hosts, format!("{alias} {}\n", key.join(" "))).unwrap();
    let host_of = |n| format!("dev@{}.knot-server", client.cluster.name(n));
    for host in [host_of(1), host_of(2), host_of(3), "dev@knot-servers".to_owned()] {
        let output = client.program("ssh", "written", &[&host, "true"]).output().unwrap();
        assert_eq!(output.status.code(), Some(255));
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains("Host key verification failed"), "{stderr}");
    }
    std::fs::write(&known_hosts, pinned).unwrap();
    // If the first server in the configuration does not respond, the client uses the next one.
    Routes::of(&client);
    let command = written.lines().find(|line| line.contains("ProxyCommand")).unwrap();
    let position = |n: &usize| command.find(&client.address(*n).1).unwrap();
    let first = (1..=3).min_by_key(position).unwrap();
    client.cluster_mut().kill(first);
    for host in ["dev.knot", "dev@knot-servers"] {
        let started = Instant::now();
        let output =
            client.program("ssh", "written", &[host, "echo $KNOT_SPACE"]).output().unwrap();
        assert_eq!(stdout(&output, host), "dev\n");
        println!("{host} without the first server: {:?}", started.elapsed());
    }
}

#[test]
#[ignore = "slow, often"]
fn a_removed_server_ends_all_sessions_and_rejects_new_ones() {
    let Some(client) = Client::with_servers(3, "shell", true) else { return };
    let routes = Routes::of(&client);
    let removed = (1..=3).rev().find(|n| *n != routes.home).unwrap();
    let remaining = (1..=3).find(|n| *n != removed && *n != routes.home).unwrap();
    let ssh_session = start_session(&client, removed);
    let exec = |n| {
        let mut command = client.cluster.client(n);
        command.arg("--no-failover");
        command.args(["space", "exec", "dev", "--", "sh", "-c", "echo up; exec sleep 1000"]);
        command.stderr(Stdio::piped());
        command
    };
    let mut exec_session = Piped::start(&mut exec(removed));
    assert_eq!(exec_session.line(), "up");
    let mut terminal = knot_test_support::terminal_user::TerminalUser::at(
        client.cluster.client(removed).args(["space", "terminal", "dev"]),
    );
    terminal.types("echo here-$((1 + 1))\n");
    terminal.sees("here-2");

    let name = client.cluster.name(removed);
    let started = Instant::now();
    succeeded(knot_server(&[
        "remove",
        name,
        "--abandon",
        "--data",
        path(&client.cluster.data(remaining)),
    ]));
    let output = stderr_after_disconnect(ssh_session);
    assert!(output.contains("knot: this server was removed from its cluster"), "{output}");
    let mut output = String::new();
    exec_session.0.stderr.as_mut().unwrap().read_to_string(&mut output).unwrap();
    assert!(output.contains("this server was removed from its cluster"), "{output}");
    terminal.sees("this server was removed from its cluster");
    println!("all sessions were notified after {:?}", started.elapsed());

    let again = client.ssh(&[&format!("dev@gate{removed}"), "true"]).output().unwrap();
    assert_eq!(again.status.code(), Some(255));
    let rejected = exec(removed).output().unwrap();
    let output = String::from_utf8_lossy(&rejected.stderr);
    assert!(
        !rejected.status.success() && output.contains("was removed from its cluster"),
        "{output}"
    );
    let (output, _) = run_through(&client, remaining, "echo here");
    assert_eq!(output, "here\n");
}
