//! The agent as process 1, and what keeps a space from being idle.

use std::process::{Command, Output};

use knot_test_support::{
    commands::{Process, output, stdout},
    terminal_user::TerminalUser,
    wait::eventually,
};

use super::fixture::{Kind, Site, until_exists};
use crate::ssh::client::Piped;

/// A program that needs a moment to finish after SIGTERM. Any other signal ends it at once.
const SERVICE: &str = r#"trap 'sleep 1; echo $1 >> "$2/clean"; echo $1 has finished; exit' TERM
touch "$HOME/$1"; while :; do sleep 0.1; done"#;

#[test]
#[ignore = "slow"]
fn every_process_gets_sigterm_and_time_to_finish() {
    for kind in Kind::all() {
        let Some(mut site) = Site::start(kind) else { continue };
        let work = if kind == Kind::LOCAL { "$HOME/work" } else { "/work" };
        let service = |name: &str| format!("sh -c \"$SERVICE\" sh {name} {work}");
        site.run(
            "dev",
            &format!(
                "volumes: {{work: /work}}\nenvironment: {{SERVICE: {SERVICE:?}}}\n\
                 command: [sh, -c, 'exec {}']\nstartup_script: setsid {} &\n\
                 shutdown_script: echo not saved >&2; exit 3",
                service("command"),
                service("daemon"),
            ),
        );
        site.shell("dev", &format!("tmux -S ./tmux.sock new -d '{}'", service("tmux")));
        site.shell("dev", &format!("nohup {} >/dev/null 2>&1 &", service("nohup")));
        let mut user = TerminalUser::at(&mut site.admin.command(&["space", "terminal", "dev"]));
        user.sees("\x1b[?2004h");
        user.types(&format!("{}\r", service("terminal")));
        let names = ["command", "daemon", "nohup", "terminal", "tmux"];
        site.shell("dev", &names.map(until_exists).join("; "));

        site.admin.knot(&["space", "stop", "dev"]);
        let log = site.admin.knot(&["space", "logs", "dev"]);
        for line in ["not saved\n", "status 3", "command has finished\n", "daemon has finished\n"] {
            assert!(log.contains(line), "{kind:?}: {line} is missing in {log}");
        }
        assert!(!log.contains("killing"), "{kind:?}: a shell has used up the grace period: {log}");
        site.admin.knot(&["space", "start", "dev"]);
        assert_eq!(
            site.shell("dev", &format!("sort {work}/clean")),
            names.join("\n") + "\n",
            "{kind:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn processes_that_sudo_has_started_get_sigterm_too() {
    let Some(mut site) = Site::start(Kind::DOCKER) else { return };
    site.admin.knot(&["host-policy", "allow", "sudo"]);
    let start = r#"sudo env HOME=/tmp setsid -f sh -c "$SERVICE" sh root /tmp"#;
    site.run(
        "dev",
        &format!(
            "allow_sudo: true\nenvironment: {{SERVICE: {SERVICE:?}}}\nstartup_script: {start}"
        ),
    );
    site.shell("dev", &until_exists("/tmp/root"));
    site.admin.knot(&["space", "stop", "dev"]);
    site.wait_for_log("dev", "root has finished");
    site.admin.knot(&["space", "start", "dev"]);
}

#[test]
#[ignore = "slow"]
fn the_agent_ignores_signals_from_its_space() {
    for kind in Kind::all() {
        let Some(mut site) = Site::start(kind) else { continue };
        site.run("dev", "");
        let mut client = Piped::start(
            site.ssh(&[], "dev").arg("kill $PPID; kill -INT $PPID; read _; echo alive"),
        );
        eventually("both signals", || {
            let log = site.admin.knot(&["space", "logs", "dev"]);
            (log.matches("from inside the space ignored").count() == 2).then_some(())
        });
        client.types("\n");
        assert_eq!(client.line(), "alive", "{kind:?}");
        site.admin.knot(&["space", "stop", "dev"]);
        site.wait_for_log("dev", "agent stopping");
    }
}

#[test]
#[ignore = "slow"]
fn a_container_has_the_ipv6_address_of_loopback() {
    let Some(mut site) = Site::start(Kind::DOCKER) else { return };
    site.run("dev", "");
    if std::path::Path::new("/proc/sys/net/ipv6").exists() {
        let addresses = site.shell("dev", "awk '{print $1, $6}' /proc/net/if_inet6");
        assert_eq!(addresses, format!("{:032} lo\n", 1));
    }
}

#[test]
#[ignore = "slow"]
fn the_agent_outlives_programs_that_use_up_memory_or_processes() {
    let Some(mut site) = Site::start(Kind::DOCKER) else { return };
    site.run("dev", "memory: 96m\nmax_processes: 100");
    // While memory or processes are used up, any session may fail.
    let prints = |line: &str, text: &str| {
        let has_text = |output: Output| String::from_utf8_lossy(&output.stdout).contains(text);
        eventually(line, || has_text(output(site.ssh(&[], "dev").arg(line))).then_some(()));
    };
    // Each of them is smaller than the agent. They end once the kernel has killed one.
    let many = "$n = 3 << 20; fork or do { $x = q(a) x $n; sleep 1 until -s q(killed); exit } for 1 .. 60; \
                wait; print qq(signal $?)";
    output(site.ssh(&[], "dev").arg(format!("perl -e '{many}' > killed 2>&1 &")));
    prints("cat killed", "signal 9");
    prints("pgrep perl || echo none", "none");
    output(site.ssh(&[], "dev").arg("perl -e '1 while fork; sleep 6'"));
    prints("echo alive", "alive");
    assert_eq!(site.cluster.space(0, "dev")["generation"], "1.1");
}

#[test]
#[ignore = "slow"]
fn a_waiting_client_is_use_and_unwatched_output_is_not() {
    let Some(mut site) = Site::start(Kind::LOCAL) else { return };
    site.run("dev", "");
    let mut user = TerminalUser::at(&mut site.admin.command(&["space", "terminal", "dev"]));
    user.sees("\x1b[?2004h");
    user.types("while sleep 0.2; do echo $((6 * 7)); done\r");
    user.sees("42");
    drop(user);
    let mut client = Piped::start(site.ssh(&[], "dev").arg("echo ready; read _; echo finished"));
    assert_eq!(client.line(), "ready");

    // The other space is the clock: it is idle from later on, and has a longer timeout.
    site.apply("dev", "idle_timeout: 2s");
    site.run("clock", "idle_timeout: 4s");
    site.cluster.wait_for(0, "clock", "observed", "stopped");
    client.types("\n");
    assert_eq!(client.line(), "finished");
    let space = site.cluster.wait_for(0, "dev", "observed", "stopped");
    assert_eq!(space["cause"], "stopped after 2 s without use");
}

#[test]
#[ignore = "slow"]
fn a_connection_has_one_agent_socket_and_a_space_knows_its_ports() {
    let Some(mut site) = Site::start(Kind::LOCAL) else { return };
    site.run("dev", "ports: {my-app: 3000/http, db: 5432/tcp}");
    let (socket, control) = (site.directory().join("agent"), site.directory().join("control"));
    let _agent = Process(Command::new("ssh-agent").arg("-Da").arg(&socket).spawn().unwrap());
    eventually("ssh-agent", || socket.exists().then_some(()));
    stdout(Command::new("ssh-add").arg(site.directory().join("key")).env("SSH_AUTH_SOCK", &socket));
    let control_path = control.to_str().unwrap();
    let mut master = site.ssh(&["-AMN", "-S", control_path], "dev");
    let _master = Process(master.env("SSH_AUTH_SOCK", &socket).spawn().unwrap());
    eventually("the connection", || control.exists().then_some(()));

    let later = format!(
        "({}; ssh-add -l > o; mv o out) >/dev/null 2>&1 & echo $SSH_AUTH_SOCK",
        until_exists("go")
    );
    let first = stdout(site.ssh(&["-A", "-S", control_path], "dev").arg(later));
    let line = format!("echo $SSH_AUTH_SOCK; touch go; {}; cat out", until_exists("out"));
    let second = stdout(site.ssh(&["-S", control_path], "dev").arg(line));
    assert!(second.starts_with(&first) && second.contains("ED25519"), "{first} {second}");
    assert_eq!(site.shell("dev", "echo ${SSH_AUTH_SOCK-none}"), "none\n");

    let port = site.cluster.http(0).port();
    assert_eq!(
        site.shell("dev", "env | grep ^KNOT_PORT | LC_ALL=C sort"),
        format!(
            "KNOT_PORT_DOMAIN=localhost\nKNOT_PORT_MY_APP_URL=http://3000--dev--admin.localhost:{port}/\n\
             KNOT_PORT_URL=http://{{port}}--dev--admin.localhost:{port}/\n"
        )
    );
}
