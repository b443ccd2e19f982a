//! Tests of several sessions over one connection, which must not block each other.

use std::{fs::File, process::Stdio, time::Instant};

use crate::ssh::client::{Client, Piped, stdout};
use knot_test_support::wait::eventually;

#[test]
#[ignore = "slow, often"]
fn a_blocked_channel_does_not_block_the_others() {
    let Some(client) = Client::shared("shell") else { return };
    let socket = client.directory.join("master");
    let control_path = format!("ControlPath={}", socket.display());
    let _master = Piped::start(&mut client.ssh(&[
        "-o",
        &control_path,
        "-o",
        "ControlMaster=yes",
        "-N",
        "space",
    ]));
    eventually("the control socket", || socket.exists().then_some(()));
    let run_shared = |line: &str| {
        let output =
            client.ssh(&["-o", &control_path, "-o", "ControlMaster=no", "space", line]).output();
        stdout(&output.unwrap(), line)
    };
    assert_eq!(run_shared("echo one"), "one\n");

    // One command never reads its stdin, and nobody reads the output of the other.
    let start_blocked = |line: &str| {
        let mut command =
            client.ssh(&["-o", &control_path, "-o", "ControlMaster=no", "space", line]);
        command.stdin(File::open("/dev/zero").unwrap()).stdout(Stdio::piped());
        command.spawn().unwrap()
    };
    let mut not_reading = start_blocked("exec sleep 1000");
    let mut not_read = client
        .ssh(&["-o", &control_path, "-o", "ControlMaster=no", "space", "exec yes"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let started = Instant::now();
    for round in 0..20 {
        assert_eq!(run_shared(&format!("echo {round}")), format!("{round}\n"));
    }
    let bytes = run_shared("head -c 20000000 /dev/zero | tr '\\0' x").len();
    assert_eq!(bytes, 20_000_000);
    println!("20 commands and 20 MB next to two blocked channels: {:?}", started.elapsed());
    assert!(not_reading.try_wait().unwrap().is_none(), "the blocked command ended");
    for child in [&mut not_reading, &mut not_read] {
        child.kill().ok();
        child.wait().ok();
    }
    // A large upload still works afterwards.
    let mut upload = client.ssh(&["-o", &control_path, "-o", "ControlMaster=no", "space", "wc -c"]);
    let zeros = client.directory.join("zeros");
    std::fs::write(&zeros, vec![0; 9_000_000]).unwrap();
    let output = upload.stdin(File::open(&zeros).unwrap()).output().unwrap();
    assert_eq!(stdout(&output, "wc").trim(), "9000000");
}

#[test]
fn a_slow_reader_receives_the_complete_input() {
    let Some(client) = Client::shared("shell") else { return };
    let file = client.directory.join("large");
    crate::ssh::client::write_random_file(&file, 24 << 20);
    // The file is larger than the buffers, so the client has to wait.
    let mut command = client.ssh(&["space", "sleep 2; cksum"]);
    let output = command.stdin(File::open(&file).unwrap()).output().unwrap();
    assert_eq!(stdout(&output, "cksum"), crate::ssh::client::checksum(File::open(&file).unwrap()));
}
