//! Commands whose output nobody reads.

use std::{fs, io, process::Command};

use knot_test_support::cluster::TestCluster;

/// Runs a command whose stdout and stderr are a closed pipe, and returns its exit code.
fn unread(command: &mut Command) -> Option<i32> {
    let (_, pipe) = io::pipe().unwrap();
    command.stdout(pipe.try_clone().unwrap()).stderr(pipe).status().unwrap().code()
}

#[test]
#[ignore = "slow"]
fn a_closed_pipe_neither_crashes_nor_interrupts_a_command() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    let (server, store, kit) = (&cluster.servers[0], cluster.beside("store"), cluster.kit());
    fs::create_dir(&store).unwrap();
    for command in [
        &["backup", "setup", &store, "--kit", &kit][..],
        &["backup", "now"],
        &["backup", "list"],
        &["status"],
        &["token"],
        &["config", "check"],
    ] {
        assert_eq!(unread(&mut server.command(command)), Some(141), "{command:?}");
    }
    // `setup` adds the passwords after its first line of output.
    let kit: knot_backups::cuts::Kit = fs::read_to_string(kit).unwrap().parse().unwrap();
    assert_eq!(kit.restic_passwords.len(), 1);
    assert_eq!(unread(&mut server.command(&["init"])), Some(1));
    let token = ["token", "create", "unread", "--scope", "all"];
    assert_eq!(unread(cluster.client(0).args(token)), Some(141));

    let full = fs::File::create("/dev/full").unwrap();
    let output = server.command(&["status"]).stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("its output is lost"));
}
