//! Bad input gets a one-line error and a non-zero exit status, and changes nothing.

use std::{net::TcpListener, process::Output};

use knot_test_support::{commands::describe, dev::DevCluster, files::path, programs::knot_server};

/// Asserts that a command failed with exit status `code`, and printed one line that contains
/// `expected`.
fn assert_error(output: &Output, code: i32, expected: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{}", describe(output));
    assert!(message.contains(expected), "no `{expected}` in: {message}");
    assert_eq!(message.trim_end().lines().count(), 1, "more than one line: {message}");
}

#[test]
fn the_client_reports_bad_input() {
    let cluster = DevCluster::start(1);
    let before = (cluster.json(1, &["space", "ls"]), cluster.json(1, &["template", "ls"]));
    let file = cluster.directory.path().join("bad.yaml");
    let bad = path(&file);
    let cases: [(&[&str], &str, i32, &str); 9] = [
        (&["space", "show", "nothing"], "", 4, "nothing"),
        (&["space", "start", "nothing"], "", 4, "nothing"),
        (&["space", "exec", "nothing", "--", "true"], "", 125, "nothing"),
        (&["space", "create", "dev", "--template", "nothing"], "", 4, "nothing"),
        (&["space", "create", "Bad Name", "--template", "shell"], "", 1, "Bad Name"),
        (&["template", "apply", bad], "name: x\nplatform: [", 1, "line 2"),
        (&["template", "apply", bad], "name: x\nplatfrom: local\n", 1, "platfrom"),
        (&["template", "apply", bad], "name: x\nplatform: nomad\n", 1, "nomad"),
        (&["template", "apply", "/nonexistent"], "", 1, "/nonexistent"),
    ];
    for (arguments, text, code, expected) in cases {
        std::fs::write(&file, text).unwrap();
        let output = cluster.client(1).args(arguments).output().unwrap();
        assert_error(&output, code, expected);
    }
    let unauthorized =
        cluster.client(1).args(["space", "ls"]).env("KNOT_TOKEN", "knot_wrong").output();
    assert_error(&unauthorized.unwrap(), 3, "sign in");
    let unreachable =
        cluster.client(1).args(["space", "ls"]).env("KNOT_URL", "http://127.0.0.1:9").output();
    assert_error(&unreachable.unwrap(), 6, "127.0.0.1:9");
    assert_eq!(before, (cluster.json(1, &["space", "ls"]), cluster.json(1, &["template", "ls"])));
}

#[test]
fn a_second_server_on_the_same_directory_is_rejected() {
    let cluster = DevCluster::start(1);
    let second = knot_server(&["run", "--data", path(&cluster.data(1))]);
    assert_error(&last_line(second), 1, "in use by another process");
    let dev = knot_server(&["dev", "--data", path(cluster.directory.path())]);
    assert_error(&dev, 1, "another `knot-server dev` is running");
    cluster.knot(1, &["server", "ls"]);
}

/// Reduces stderr to its last line. The lines before it are the server's log.
fn last_line(output: Output) -> Output {
    let stderr = String::from_utf8(output.stderr).unwrap();
    let last = stderr.trim_end().lines().last().unwrap_or_default().to_owned();
    Output { stderr: last.into_bytes(), ..output }
}

#[test]
fn the_server_reports_bad_input() {
    let directory = tempfile::tempdir().unwrap();
    let (data, file) = (directory.path().join("data"), directory.path().join("knot.toml"));
    std::fs::write(&file, "nmae = 'x'\n").unwrap();
    let used_address = TcpListener::bind("127.0.0.1:0").unwrap();
    let used_address = used_address.local_addr().unwrap().to_string();
    let cases: [(&[&str], &str); 8] = [
        (&["token", "--data", path(&data)], "no server is running on"),
        (&["config", "check", "--config", "/nonexistent"], "/nonexistent"),
        (&["init", "--data", path(&data), "--http", "0.0.0.0:3000"], "http.allow_plain"),
        (
            &["init", "--data", path(&data), "--quic-advertise", "localhost:7300"],
            "no other machine reaches this server",
        ),
        (&["join", "127.0.0.1:9", "nonsense", "--data", path(&data)], "invalid join token"),
        (&["dev", "--data", path(&data), "--http", &used_address], "in use"),
        (&["dev", "--data", path(&data), "--servers", "0"], "--servers 0"),
        (&["remove", "nobody", "--data", path(&data)], "no server is running on"),
    ];
    for (arguments, expected) in cases {
        assert_error(&knot_server(arguments), 1, expected);
    }
    // A supervisor must not restart it.
    assert_error(&knot_server(&["run", "--data", path(&data)]), 78, "no server in");
    let checked = knot_server(&["config", "check", "--config", path(&file)]);
    assert!(
        !checked.status.success() && describe(&checked).contains("nmae"),
        "{}",
        describe(&checked)
    );
    let other = directory.path().join("full");
    std::fs::create_dir(&other).unwrap();
    std::fs::write(other.join("thesis.txt"), "").unwrap();
    assert_error(&knot_server(&["dev", "--data", path(&other)]), 1, "is not empty");
}
