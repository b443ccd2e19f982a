//! The agent's reports about its space: health, use, resource usage and the startup script.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use knot_protocol::agent::{
    CommandSpec, FromAgent, HealthCheck, Launch, MonitorConfig, Startup, TerminalSize, ToAgent,
};
use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use crate::fixture::{Agent, Link, Server, Session, connected_agent, run, shell, until, within};

fn check(probe: &str, failures: u64) -> MonitorConfig {
    let probe = probe.parse().unwrap();
    let health = HealthCheck::new(probe, Some(1), Some(5), Some(failures));
    MonitorConfig { health: Some(health), ..MonitorConfig::default() }
}

async fn wait_for_health(link: &Link, healthy: bool) -> String {
    let expected = |health: &knot_protocol::agent::Health| health.healthy == healthy;
    let report = link.report("health", |report| report.health.as_ref().is_some_and(expected)).await;
    report.health.unwrap().message
}

async fn started(script: &str, environment: &[(&str, &str)]) -> (Server, Agent, Link) {
    let mut server = Server::start(1, "a");
    let servers = vec![server.address.clone()];
    let launch = Launch { servers, startup_script: script.to_owned(), ..Launch::default() };
    let agent = Agent::with_settings(launch, environment);
    let link = server.link().await;
    (server, agent, link)
}

/// Answers each request for `/ready` with these bytes, and returns the port.
async fn serve(response: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1_024];
            let read = stream.read(&mut request).await.unwrap_or(0);
            let expected = b"GET /ready HTTP/1.1\r\nHost: localhost\r\n";
            let is_expected = request[..read].starts_with(expected);
            let response = if is_expected { response } else { "HTTP/1.1 400 Bad Request\r\n\r\n" };
            stream.write_all(response.as_bytes()).await.ok();
        }
    });
    port
}

#[tokio::test]
async fn a_failing_command_makes_a_space_unhealthy_until_it_succeeds() {
    let (server, _agent, link) = connected_agent().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("healthy");
    let command = format!("exec:cat {} || {{ echo gone >&2; exit 3; }}", file.display());
    server.monitor(check(&command, 2));
    let message = wait_for_health(&link, false).await;
    assert!(message.contains("status 3") && message.contains("gone"), "{message}");
    std::fs::write(&file, "all is well").unwrap();
    assert_eq!(wait_for_health(&link, true).await, "all is well");
    std::fs::remove_file(&file).unwrap();
    wait_for_health(&link, false).await;
    // Without a health check, the agent reports no health.
    server.monitor(MonitorConfig::default());
    link.report("no health", |report| report.health.is_none()).await;
}

#[tokio::test]
async fn health_checks_can_test_ports_and_pages() {
    let (server, _agent, link) = connected_agent().await;
    let port = serve("HTTP/1.1 204 No Content\r\n\r\n").await;
    server.monitor(check(&format!("tcp:{port}"), 1));
    wait_for_health(&link, true).await;
    server.monitor(check("tcp:1", 1));
    assert!(wait_for_health(&link, false).await.starts_with("cannot connect to port 1"));
    server.monitor(check(&format!("http://localhost:{port}/ready"), 1));
    assert_eq!(wait_for_health(&link, true).await, "HTTP/1.1 204 No Content");
    let broken = serve("HTTP/1.1 500 Oh No\r\n\r\n").await;
    server.monitor(check(&format!("http://localhost:{broken}/ready"), 1));
    assert_eq!(wait_for_health(&link, false).await, "unexpected status: HTTP/1.1 500 Oh No");
    // A server that does not speak TLS is unhealthy for a check over TLS.
    server.monitor(check("tcp:1", 1));
    server.monitor(check(&format!("https://localhost:{port}/ready"), 1));
    link.report("no TLS", |report| {
        report.health.as_ref().is_some_and(|health| health.message.contains("TLS"))
    })
    .await;
}

#[tokio::test]
async fn idleness_is_reported_after_the_idle_timeout() {
    let started_at = Instant::now();
    let (server, _agent, link) = connected_agent().await;
    server.monitor(MonitorConfig { idle_timeout: Some(2), ..MonitorConfig::default() });
    let mut session = Session::open(&link.connection, &shell("cat")).await;
    // The reported idle time cannot exceed the time from before one use to after the next.
    let (mut used, mut unused) = (started_at, Duration::ZERO);
    while started_at.elapsed().as_secs() < 3 {
        let before = Instant::now();
        session.input("x\n").await;
        session.output_up_to("x\n").await;
        unused = unused.max(used.elapsed());
        used = before;
        let idle = link.reports.borrow().idle;
        assert!(
            Duration::from_secs(idle) <= unused.max(Duration::from_secs(1)),
            "the space is in use"
        );
        tokio::task::yield_now().await;
    }
    session.send_frame(ToAgent::StdinEof).await;
    session.read_to_end().await;
    // A login shell at its prompt does not count as use.
    let terminal = Some(TerminalSize { columns: 80, rows: 24 });
    let login = CommandSpec { terminal, ..CommandSpec::default() };
    let _prompt = Session::open(&link.connection, &login).await;
    link.report("idleness", |report| report.idle >= 2).await;
}

#[tokio::test]
async fn resource_usage_is_reported() {
    let (_server, _agent, link) = connected_agent().await;
    let usage = link.report("memory", |report| report.usage.memory > 0).await.usage;
    assert!(usage.memory < 1 << 30, "{usage:?}");
}

#[tokio::test]
async fn the_startup_script_runs_before_the_main_command() {
    let directory = tempfile::tempdir().unwrap();
    let (first, second) = (directory.path().join("first"), directory.path().join("second"));
    let script = format!("echo from the script; echo $KNOT_SPACE > {}", first.display());
    let command = format!("cat {} > {}; exec sleep 1000", first.display(), second.display());
    let command = serde_json::to_string(&["sh", "-c", &command]).unwrap();
    let (_server, _agent, link) =
        started(&script, &[(knot_protocol::agent::COMMAND_VARIABLE, &command)]).await;
    link.report("the script to end", |report| report.startup == Startup::Done).await;
    let written = || std::fs::read_to_string(&second).is_ok_and(|text| text == "calm-otter\n");
    until("the main command to run", written).await;
}

#[tokio::test]
async fn a_failed_startup_script_is_reported_and_blocks_the_main_command() {
    let directory = tempfile::tempdir().unwrap();
    let marker = directory.path().join("mark");
    let command = serde_json::to_string(&["touch", marker.to_str().unwrap()]).unwrap();
    let (_server, _agent, link) = started(
        "echo no such database >&2; exit 9",
        &[(knot_protocol::agent::COMMAND_VARIABLE, &command)],
    )
    .await;
    let report = link.report("a failure", |report| report.startup != Startup::Running).await;
    let expected = "exited with status 9: no such database";
    assert_eq!(report.startup, Startup::Failed(expected.to_owned()));
    // The space still accepts sessions, so that users can investigate.
    assert!(run(&link, &shell("true")).await.exit.is_some());
    assert!(!marker.exists());
}

#[tokio::test]
async fn the_shutdown_script_runs_before_sessions_end() {
    let directory = tempfile::tempdir().unwrap();
    let marker = directory.path().join("mark");
    let mut server = Server::start(1, "a");
    let launch = Launch {
        servers: vec![server.address.clone()],
        shutdown_script: format!("echo saved > {}", marker.display()),
        ..Launch::default()
    };
    let mut agent = Agent::with_settings(launch, &[]);
    let link = server.link().await;
    link.report("the startup", |report| report.startup == Startup::Done).await;
    agent.signal(Signal::TERM);
    assert!(within("the agent to end", agent.0.wait()).await.unwrap().success());
    assert_eq!(std::fs::read_to_string(&marker).unwrap(), "saved\n");
}

#[tokio::test]
async fn a_running_startup_script_does_not_delay_the_agents_exit() {
    let (_server, mut agent, _link) = started("sleep 1000", &[]).await;
    agent.signal(Signal::TERM);
    assert!(within("the agent to end", agent.0.wait()).await.unwrap().success());
}

#[tokio::test]
async fn a_cancelled_startup_script_is_not_reported_as_failed() {
    let (_server, mut agent, mut link) = started("sleep 1000", &[]).await;
    link.report("the first", |report| report.usage.memory > 0).await;
    let mut stubborn =
        Session::open(&link.connection, &shell("trap 'sleep 1' TERM; echo on; cat")).await;
    assert!(matches!(stubborn.next().await, Some(FromAgent::Stderr(_))), "a notice comes first");
    stubborn.output_up_to("on\n").await;
    agent.signal(Signal::TERM);
    let mut states = Vec::new();
    while within("a report or the agent's end", link.reports.changed()).await.is_ok() {
        states.push(link.reports.borrow_and_update().startup.clone());
    }
    assert!(states.iter().all(|startup| *startup == Startup::Running), "{states:?}");
    assert!(within("the agent to end", agent.0.wait()).await.unwrap().success());
}

#[tokio::test]
async fn https_checks_accept_any_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let (key, certificate) = (directory.path().join("key"), directory.path().join("certificate"));
    let made = std::process::Command::new("openssl")
        .args([
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
        ])
        .args(["-subj", "/CN=nobody", "-days", "1", "-keyout"])
        .args([key.as_os_str(), "-out".as_ref(), certificate.as_os_str()])
        .stderr(Stdio::null())
        .status();
    if !made.is_ok_and(|made| made.success()) {
        assert!(std::env::var_os("CI").is_none(), "openssl is missing: CI must have it");
        println!("SKIPPED: openssl is missing");
        return;
    }
    let mut openssl = tokio::process::Command::new("openssl")
        .args(["s_server", "-www", "-accept", "127.0.0.1:0", "-key"])
        .args([key.as_os_str(), "-cert".as_ref(), certificate.as_os_str()])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut output = BufReader::new(openssl.stdout.take().unwrap()).lines();
    let port = within("the port of openssl", async {
        loop {
            let line = output.next_line().await.unwrap().expect("openssl listens");
            if let Some(port) = line.strip_prefix("ACCEPT 127.0.0.1:") {
                return port.to_owned();
            }
        }
    })
    .await;
    let (server, _agent, link) = connected_agent().await;
    server.monitor(check(&format!("https://localhost:{port}/"), 100));
    assert!(wait_for_health(&link, true).await.starts_with("HTTP/1.0 200"));
}
