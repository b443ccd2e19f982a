//! Tests of what SSH sessions see when their space is stopped, restarted or deleted.

use std::{io::Read as _, process::Stdio};

use crate::ssh::client::{Client, Piped, stdout};
use crate::ssh::forwards::{connect, echo_server};
use knot_test_support::ports::port;
use knot_test_support::terminal_user::TerminalUser;

/// Starts a connection without a session that forwards a port in each direction.
fn start_forwarding(client: &Client) -> Piped {
    let (_, address) = echo_server();
    let (local, remote_port) = (port(), port());
    let (local_forward, remote_forward) = (
        format!("{local}:127.0.0.1:{}", address.port()),
        format!("{remote_port}:127.0.0.1:{}", address.port()),
    );
    let mut command = client.ssh(&["-N", "-L", &local_forward, "-R", &remote_forward, "dev@gate"]);
    command.stderr(Stdio::piped()).env("LC_ALL", "C");
    let connection = Piped::start(&mut command);
    drop(connect(remote_port));
    connection
}

/// Returns the stderr of a client that must have lost its connection.
fn stderr_after_disconnect(mut connection: Piped) -> String {
    let _input = connection.0.stdin.take();
    let mut stderr = String::new();
    connection.0.stderr.as_mut().unwrap().read_to_string(&mut stderr).unwrap();
    assert_eq!(connection.0.wait().unwrap().code(), Some(255), "{stderr}");
    stderr
}

#[test]
fn sessions_are_notified_when_their_space_stops() {
    let Some(client) = Client::start() else { return };
    let mut user = TerminalUser::at(&mut client.ssh(&["dev@gate"]));
    user.types("echo here-$((1 + 1)); exec sleep 1000\n");
    user.sees("here-2");
    let connection = start_forwarding(&client);
    let mut without_terminal =
        Piped::start(client.ssh(&["dev@gate", "echo up; exec sleep 1000"]).stderr(Stdio::piped()));
    assert_eq!(without_terminal.line(), "up");
    client.cluster.knot(1, &["space", "stop", "dev"]);
    user.sees("knot: dev is being stopped");
    assert!(!user.child.wait().unwrap().success());
    let stderr = stderr_after_disconnect(connection);
    assert!(stderr.contains("dev was stopped"), "{stderr}");
    let _input = without_terminal.0.stdin.take();
    let mut stderr = String::new();
    without_terminal.0.stderr.as_mut().unwrap().read_to_string(&mut stderr).unwrap();
    assert!(stderr.contains("knot: dev is being stopped"), "{stderr}");
    assert!(!stderr.contains("lost"), "{stderr}");
    assert!(!without_terminal.0.wait().unwrap().success());
}

#[test]
#[ignore = "slow, often"]
fn sessions_are_notified_when_their_space_is_restarted_or_deleted() {
    let Some(client) = Client::start() else { return };
    let start_session = || {
        let mut command =
            client.ssh(&["dev@gate", "trap '' HUP TERM; echo up; sleep 1000; exit 9"]);
        let mut session = Piped::start(command.stderr(Stdio::piped()));
        assert_eq!(session.line(), "up");
        session
    };
    let stderr_of = |mut session: Piped| {
        let _input = session.0.stdin.take();
        let mut stderr = String::new();
        session.0.stderr.as_mut().unwrap().read_to_string(&mut stderr).unwrap();
        assert!(!session.0.wait().unwrap().success());
        stderr
    };
    let (session, connection) = (start_session(), start_forwarding(&client));
    client.cluster.knot(1, &["space", "restart", "dev"]);
    let message = stderr_of(session);
    assert!(
        message.contains("knot: dev is being restarted") || message.contains("was restarted"),
        "{message}"
    );
    let message = stderr_after_disconnect(connection);
    assert!(
        message.contains("dev was restarted") || message.contains("dev was stopped"),
        "{message}"
    );

    // A connection that only jumps through the space continues.
    client.cluster.json(1, &["space", "create", "other", "--template", "shell", "--start"]);
    assert_eq!(stdout(&client.run("echo again"), "again"), "again\n");
    let mut jumped =
        Piped::start(&mut client.ssh(&["-J", "dev@gate", "other", "echo up; exec cat"]));
    assert_eq!(jumped.line(), "up");
    let session = start_session();
    client.cluster.knot(1, &["space", "delete", "dev"]);
    let message = stderr_of(session);
    assert!(message.contains("knot: dev was deleted"), "{message}");
    jumped.types("still here\n");
    assert_eq!(jumped.line(), "still here");
}
