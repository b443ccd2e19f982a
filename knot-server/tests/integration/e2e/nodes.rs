//! Tests of `init`, `token`, `join`, `run` and `admin`, with real server processes.

use std::{path::Path, process::Command};

use knot_test_support::{
    commands::{describe, succeed, succeeded},
    files::path,
    ports::port,
    programs::{knot_server, run_server},
    wait::eventually,
};

/// Returns the flags of a server on the loopback interface.
fn flags(data: &Path, name: &str, http: u16, quic: u16) -> Vec<String> {
    let pairs = [
        ("--data", path(data).to_owned()),
        ("--name", name.to_owned()),
        ("--http", format!("127.0.0.1:{http}")),
        ("--quic", format!("127.0.0.1:{quic}")),
    ];
    pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect()
}

fn run(command: &[&str], flags: &[String]) -> std::process::Output {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    knot_server(&[command, &flags].concat())
}

/// Waits until the server of a data directory is running, and returns a join token for its cluster.
fn wait_for_join_token(flags: &[String]) -> String {
    eventually("a join token", || {
        let token = run(&["token"], &flags[..2]);
        token.status.success().then(|| String::from_utf8(token.stdout).unwrap())
    })
}

/// Signs in as `admin`, and returns the API token that the client stored.
fn sign_in(home: &Path, url: &str, password: &str) -> String {
    let mut login = Command::new(crate::knot());
    login.args(["login", url, "--user", "admin", "--password-stdin"]);
    succeed(login.env("HOME", home).env_remove("XDG_CONFIG_HOME"), password.as_bytes());
    let config = std::fs::read_to_string(home.join(".config/knot/config.toml")).unwrap();
    let config: toml::Table = config.parse().unwrap();
    config["tokens"][url].as_str().unwrap().to_owned()
}

#[test]
fn two_servers_form_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    knot_test_support::budget::take_servers(2);
    let [http, quic] = [(); 2].map(|()| [port(), port()]);
    let one = flags(&directory.path().join("one"), "one", http[0], quic[0]);
    let two = flags(&directory.path().join("two"), "two", http[1], quic[1]);
    let output = succeeded(run(&["init"], &one));
    assert!(output.contains("Account `admin`"), "{output}");
    // `run` reads the configuration that `init` and `join` wrote.
    let _one = run_server(&one[1], &[]);
    let token = wait_for_join_token(&one);
    let address = format!("127.0.0.1:{}", quic[0]);
    succeeded(run(&["join", &address, token.trim()], &two));
    let _two = run_server(&two[1], &[]);

    // An API token of the second server is valid on the first.
    wait_for_join_token(&two);
    let password = succeeded(run(&["admin", "admin"], &two[..2]));
    let signed_in = sign_in(directory.path(), &format!("http://127.0.0.1:{}", http[1]), &password);
    eventually("the first server to list both as live", || {
        let servers = Command::new(crate::knot())
            .args(["server", "ls", "--json"])
            .env("HOME", directory.path())
            .env("KNOT_URL", format!("http://127.0.0.1:{}", http[0]))
            .env("KNOT_TOKEN", &signed_in)
            .output()
            .unwrap();
        let servers: serde_json::Value = serde_json::from_slice(&servers.stdout).ok()?;
        let servers = servers["servers"].as_array()?.clone();
        let live = servers.iter().filter(|server| server["state"] == "live").count();
        (live == 2).then_some(())
    });

    // A join token works only once.
    let three = flags(&directory.path().join("three"), "three", 9, 0);
    let rejected = run(&["join", &address, token.trim()], &three);
    assert!(!rejected.status.success());
    assert!(describe(&rejected).contains("rejected the join token"), "{}", describe(&rejected));
}

#[test]
fn an_admin_can_be_created_while_no_server_runs() {
    let directory = tempfile::tempdir().unwrap();
    let flags = flags(directory.path(), "one", 9, 0);
    // A running server could not use QUIC port 0, but none runs here.
    succeeded(run(&["init"], &flags));
    let password = succeeded(run(&["admin", "somebody"], &flags));
    assert_eq!(password.trim().len(), 24);
}
