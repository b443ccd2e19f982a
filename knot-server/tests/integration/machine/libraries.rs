//! Other SSH clients than OpenSSH's get the same from spaces as from `sshd`. The cases are in `libraries.py`.

use std::{path::Path, process::Command};

use knot_test_support::{commands::stdout, tools::tool};

use super::{
    fixture::{Kind, Site},
    reference::Sshd,
};

/// Each library's report on `sshd`.
const WITH_SSHD: &str = "\
link: current -> release
exit: eof, status 3, close
signal: eof, signal TERM, close
terminal: status 4, close
input ends: eof, status 0, close
outputs close: stdout, eof, status 5, close
stdout closes: stderr, eof, status 0, close
background: status 6, stdout, eof, close
sftp ends: eof, status 0, close
sftp fails: eof, status 11, close
forward: echo
afterwards: connected
";

/// The results that differ in a space. The book gives the reasons.
const DIFFERENCES: [(&str, &str); 2] =
    [("status 6, stdout", "stdout, status 6"), ("status 11", "status 0")];

/// Runs the libraries with the port, user and key of an `ssh` command.
#[track_caller]
fn check(mut ssh: Command, expected: &str) {
    let Some(python) = tool("bin/python") else { return };
    let settings = stdout(&mut ssh);
    let setting = |name| settings.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/machine/libraries.py");
    let found = stdout(
        Command::new(python).arg(script).args(["port ", "user ", "identityfile "].map(setting)),
    );
    let of = |library: &str| -> String {
        found.split_inclusive('\n').filter_map(|line| line.strip_prefix(library)).collect()
    };
    assert_eq!(of("AsyncSSH "), expected);
    assert_eq!(of("paramiko "), expected.replace("forward: echo\n", ""));
}

#[test]
#[ignore = "slow"]
fn sshd_serves_libraries_as_expected() {
    let Some(sshd) = Sshd::start() else { return };
    check(sshd.ssh(&["-G"], "ada"), WITH_SSHD);
}

#[test]
#[ignore = "slow"]
fn spaces_serve_libraries_as_sshd_does() {
    let expected =
        DIFFERENCES.iter().fold(WITH_SSHD.to_owned(), |text, (from, to)| text.replace(from, to));
    for kind in Kind::all() {
        let Some(mut site) = Site::start(kind) else { continue };
        site.run(
            "dev",
            if kind == Kind::LOCAL { "environment: {SFTP_SERVER: built-in}" } else { "" },
        );
        check(site.ssh(&["-G"], "dev"), &expected);
    }
}
