//! Commands on a terminal.

use knot_protocol::agent::{CommandSpec, Exit, TerminalSize, ToAgent};

use crate::fixture::{Session, command, connected_agent, run, runs, shell, until};

fn on_terminal(run: CommandSpec) -> CommandSpec {
    CommandSpec { terminal: Some(TerminalSize { columns: 100, rows: 30 }), ..run }
}

/// A `sleep` command that no other run of the tests on this machine uses.
fn sleep_of_this_run(seconds: u32) -> String {
    format!("sleep {seconds}.{}", std::process::id())
}

#[tokio::test]
async fn a_terminal_has_the_size_it_is_given() {
    let (_server, _agent, link) = connected_agent().await;
    let open = on_terminal(shell("stty -echo; stty size; read x; stty size; echo $TERM; exit 6"));
    let mut session = Session::open(&link.connection, &open).await;
    assert_eq!(session.output_up_to("\n").await, "30 100\r\n");
    session.send_frame(ToAgent::Resize(TerminalSize { columns: 132, rows: 50 })).await;
    session.input("\n").await;
    let outcome = session.read_to_end().await;
    assert_eq!(String::from_utf8(outcome.output).unwrap(), "50 132\r\nxterm-256color\r\n");
    assert_eq!((outcome.stderr.as_slice(), outcome.exit), (&b""[..], Some(Exit::Code(6))));
}

#[tokio::test]
async fn the_terminal_is_the_sessions_controlling_terminal() {
    let (_server, _agent, link) = connected_agent().await;
    let open = on_terminal(shell("tty; echo here >/dev/tty; exec sleep 1000"));
    let mut session = Session::open(&link.connection, &open).await;
    let output = session.output_up_to("here\r\n").await;
    assert!(output.starts_with("/dev/pts/"), "{output}");
    // Control-C.
    session.input("\u{3}").await;
    assert_eq!(session.read_to_end().await.exit, Some(Exit::Signal(2)));
}

#[tokio::test]
async fn a_login_shell_runs_what_is_typed_until_the_input_ends() {
    let (_server, _agent, link) = connected_agent().await;
    let mut session = Session::open(&link.connection, &on_terminal(CommandSpec::default())).await;
    session.input("PS1='re''ady> '; echo $((20+22)) \"$0\"\n").await;
    let output = session.output_up_to("ready> ").await;
    assert!(output.contains("42 -"), "{output}");
    session.send_frame(ToAgent::StdinEof).await;
    assert_eq!(session.read_to_end().await.exit, Some(Exit::Code(0)));
}

#[tokio::test]
async fn a_signal_reaches_the_foreground_process_group() {
    let (_server, _agent, link) = connected_agent().await;
    let sleep = sleep_of_this_run(1012);
    let script = format!("set -m; {sleep}; echo status $?; exit 0");
    let mut session = Session::open(&link.connection, &on_terminal(shell(&script))).await;
    // With job control, each job has its own process group, and the signal must reach it.
    let seconds = sleep.trim_start_matches("sleep ");
    let ready = format!("until grep -qsxzF {seconds} /proc/[0-9]*/cmdline; do :; done");
    let outcome = run(&link, &shell(&ready)).await;
    assert_eq!(outcome.exit, Some(Exit::Code(0)));
    session.send_frame(ToAgent::Signal(15)).await;
    let outcome = session.read_to_end().await;
    assert!(String::from_utf8_lossy(&outcome.output).contains("status 143"), "{outcome:?}");
}

#[tokio::test]
async fn a_process_that_ignores_the_hangup_of_its_terminal_lives_on() {
    let (_server, _agent, link) = connected_agent().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("done");
    let script = format!(
        "sleep 1000 & (trap '' HUP; echo $!; cat; while kill -0 $!; do sleep 0.01; done; touch {}); :",
        file.display()
    );
    let mut session = Session::open(&link.connection, &on_terminal(shell(&script))).await;
    let process = session.output_up_to("\n").await.trim().parse().unwrap();
    drop(session);
    until("the hangup to end the other process", || !runs(process)).await;
    until("the process to finish", || file.exists()).await;
}

#[tokio::test]
async fn a_terminal_delivers_all_output() {
    let (_server, _agent, link) = connected_agent().await;
    let outcome = run(&link, &on_terminal(shell("stty -onlcr; seq 1 200000"))).await;
    let expected: String = (1..=200_000).map(|n| format!("{n}\n")).collect();
    assert!(outcome.output.ends_with(expected.as_bytes()), "{} bytes", outcome.output.len());
    assert_eq!(outcome.exit, Some(Exit::Code(0)));
}

#[tokio::test]
async fn an_invalid_command_on_a_terminal_is_explained() {
    let (_server, _agent, link) = connected_agent().await;
    let outcome = run(&link, &on_terminal(command(&["no-such-program"]))).await;
    assert!(String::from_utf8_lossy(&outcome.output).contains("no-such-program"));
    assert_eq!(outcome.exit, Some(Exit::Code(127)));
}
