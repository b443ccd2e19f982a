//! Tests of terminals over SSH: size, modes, signals, and the login shell.

use rustix::process::{Pid, Signal, kill_process};

use crate::ssh::client::Client;
use knot_test_support::screen::resize;
use knot_test_support::terminal_user::TerminalUser;

#[test]
fn a_terminal_has_the_size_modes_and_type_of_the_clients() {
    let Some(client) = Client::shared("shell") else { return };
    let script = "stty size; stty -a | grep -o 'erase = ^.'; echo $TERM; \
        trap 'stty size; exit 9' WINCH; echo ready; while :; do sleep 0.1; done";
    let mut user = TerminalUser::at(&mut client.ssh(&["-tt", "space", script]));
    let output = user.sees("ready");
    assert!(output.contains("33 101"), "{output}");
    assert!(output.contains("erase = ^H"), "{output}");
    assert!(output.contains("xterm-256color"), "{output}");
    resize(&user.line, 77, 22);
    // The terminal is not the client's controlling terminal, so the kernel does not send the
    // signal.
    let pid = Pid::from_raw(i32::try_from(user.child.id()).unwrap()).unwrap();
    kill_process(pid, Signal::WINCH).unwrap();
    user.sees("22 77");
    assert_eq!(user.child.wait().unwrap().code(), Some(9));
}

#[test]
fn a_login_shell_receives_keys_and_returns_its_status() {
    let Some(client) = Client::shared("shell") else { return };
    let mut user = TerminalUser::at(&mut client.ssh(&["space"]));
    user.types("echo \"shell$0-$((40 + 2))\"\n");
    let output = user.sees("-42");
    // A login shell has a name that starts with `-`.
    assert!(output.contains("shell-"), "{output}");
    // The foreground process itself prints this, so the interrupt reaches it. It reads no input, so it
    // cannot swallow the next command.
    user.types("echo started-$((1 + 2)) > log; tail -f log\n");
    user.sees("started-3");
    user.types("\u{3}");
    user.types("echo interrupted-$?\n");
    user.sees("interrupted-130");
    user.types("exit 5\n");
    assert_eq!(user.child.wait().unwrap().code(), Some(5));
}
