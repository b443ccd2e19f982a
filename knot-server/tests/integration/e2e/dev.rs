//! Tests what `knot-server dev` offers to somebody who tries knot for the first time.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use knot_test_support::{
    commands::{Process, describe},
    dev::assign_ports,
    terminal_user::TerminalUser,
    wait::bounded,
};

#[test]
fn the_printed_environment_provides_a_signed_in_knot() {
    let directory = tempfile::tempdir().unwrap();
    assign_ports(directory.path(), 1);
    knot_test_support::budget::take_servers(1);
    let mut dev = Command::new(crate::SERVER)
        .args(["dev", "--data"])
        .arg(directory.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    let dev = Process(dev);
    let printed: Vec<String> =
        bounded(dev.0.id(), || lines.take_while(|line| !line.starts_with("Ctrl-C")).collect());
    let exports = printed.iter().filter_map(|line| line.find("export ").map(|at| &line[at..]));
    let script = exports.chain(["command -v knot", "knot whoami"]).collect::<Vec<_>>().join("\n");

    let output = Command::new("sh")
        .args(["-c", &script])
        .env("HOME", directory.path())
        .env_remove("XDG_CONFIG_HOME")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let knot = directory.path().join("bin/knot");
    let expected = format!("{}\nadmin (admin) on http://127.0.0.1:", knot.display());
    assert!(
        String::from_utf8_lossy(&output.stdout).starts_with(&expected),
        "{}",
        describe(&output)
    );
}

#[test]
fn one_command_leads_to_a_shell_in_a_space() {
    let directory = tempfile::tempdir().unwrap();
    assign_ports(directory.path(), 1);
    knot_test_support::budget::take_servers(1);
    let mut dev = Command::new(crate::SERVER);
    let mut user = TerminalUser::at(dev.args(["dev", "--shell", "--data"]).arg(directory.path()));
    user.sees("is running on");
    user.types("echo answer-$((6 * 7))\n");
    user.sees("answer-42");
    user.types("exit\n");
    let status = bounded(user.child.id(), || user.child.wait()).unwrap();
    assert!(status.success(), "{status}");
}
