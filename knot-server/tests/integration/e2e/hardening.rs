//! Tests that a server process withstands guessed passwords, and other users of its machine.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown},
    path::{Path, PathBuf},
};

use futures_util::{StreamExt as _, stream};
use reqwest::StatusCode;
use serde_json::json;

use crate::api::fixture::http;
use knot_test_support::{
    commands::{Process, describe, succeeded},
    files::path,
    ports::port,
    programs::{knot_server, run_server},
    wait::eventually,
};

/// How much more memory a server may use after many wrong passwords, in KiB. Each needs 19 MiB.
const MAX_GROWTH: u64 = 64 << 10;

/// Creates a cluster and starts its server, which trusts proxies on this machine. Returns its URL.
fn start(data: &Path) -> (Process, String) {
    let [http, quic, ssh] = [(); 3].map(|()| format!("127.0.0.1:{}", port()));
    let addresses = ["--http", &http, "--quic", &quic, "--ssh", &ssh];
    let arguments = ["init", "--data", path(data), "--http-trusted-proxies", "127.0.0.1"];
    succeeded(knot_server(&[&arguments[..], &addresses].concat()));
    let server = run_server(data, &[]);
    eventually("the server to respond", || {
        knot_server(&["token", "--data", path(data)]).status.success().then_some(())
    });
    (server, format!("http://{http}"))
}

/// Tries a wrong password, each time for another user and from another network.
async fn guess(client: &reqwest::Client, url: &str, number: u32) -> StatusCode {
    let request = client
        .post(format!("{url}/api/v1/sign-in"))
        .header("x-forwarded-for", Ipv4Addr::from(number).to_string())
        .json(&json!({"user": format!("user{number}"), "password": "wrong"}));
    request.send().await.unwrap().status()
}

fn resident_kib(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn wrong_passwords_leave_no_memory_behind() {
    let directory = tempfile::tempdir().unwrap();
    let (server, url) = start(&directory.path().join("data"));
    let client = http();
    let guess_all = async |numbers: std::ops::Range<u32>| {
        let guesses = stream::iter(numbers).map(|number| guess(&client, &url, number));
        let answers: Vec<_> = guesses.buffer_unordered(16).collect().await;
        assert!(answers.iter().all(|status| *status == StatusCode::UNAUTHORIZED), "{answers:?}");
    };
    guess_all(0..20).await;
    let before = resident_kib(server.0.id());
    guess_all(20..1_000).await;
    let after = resident_kib(server.0.id());
    assert!(after < before + MAX_GROWTH, "{before} KiB, then {after} KiB");
}

/// Returns the entries of a directory that other users could read or change, except the agent.
fn exposed(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let below = entries.flat_map(|path| if path.is_dir() { exposed(&path) } else { vec![path] });
    // A running server renames its temporary files.
    let is_exposed = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.mode() & 0o066 != 0);
    let mut found: Vec<_> = below.filter(|path| !path.iter().any(|part| part == "agent")).collect();
    found.push(directory.to_owned());
    found.retain(is_exposed);
    found
}

#[tokio::test]
async fn a_data_directory_that_was_open_becomes_private() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o777)).unwrap();
    let (server, url) = start(&data);
    // Until it answers, the server tries out the isolation of spaces in a directory with other modes.
    http().get(format!("{url}/readyz")).send().await.unwrap();
    assert_eq!(exposed(&data), Vec::<PathBuf>::new());
    drop(server);
    // As after a copy without modes.
    for file in ["identity", "knot.db"] {
        fs::set_permissions(data.join(file), fs::Permissions::from_mode(0o644)).unwrap();
    }
    let changes = knot_server(&["changes", "nobody", "--data", path(&data)]);
    assert!(describe(&changes).contains("nobody"), "{}", describe(&changes));
    assert_eq!(exposed(&data), Vec::<PathBuf>::new());

    if rustix::process::geteuid().is_root() {
        lchown(&data, Some(1), None).unwrap();
        let refused = describe(&knot_server(&["run", "--data", path(&data)]));
        assert!(refused.contains("chown -R 0"), "{refused}");
    }
}
