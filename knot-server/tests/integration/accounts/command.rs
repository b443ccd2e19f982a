//! Signing the `knot` command in through a browser.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Command,
};
use url::Url;

use crate::api::fixture::{Client, Cluster, start_server, within};

pub(super) const VERIFIER: &str = "abc";

/// Returns the consent for a program whose verifier is [`VERIFIER`].
pub(super) fn approval() -> Value {
    let challenge = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    json!({"name": "knot on laptop", "challenge": challenge})
}

#[tokio::test]
async fn a_code_needs_its_verifier_and_grants_no_more_than_its_creator_has() {
    let server = start_server().await;
    let (root, nobody) = (server.root().await, server.anonymous());
    let scopes = json!({"name": "ci", "scopes": ["account"]});
    let secret = root.post("/me/tokens", scopes).await.ok()["secret"].as_str().map(str::to_owned);
    let limited = Client { token: secret, ..nobody.clone() };
    for (approver, status) in [(root, 200), (limited, 403)] {
        let code = approver.post("/me/command-codes", approval()).await.ok()["code"].clone();
        let redeem = async |verifier: &Value| {
            nobody.post("/sign-in/command", json!({"code": code, "verifier": verifier})).await
        };
        redeem(&approval()["challenge"]).await.problem("invalid_link");
        let token = redeem(&json!(VERIFIER)).await.ok()["token"].as_str().map(str::to_owned);
        let command = Client { token, ..nobody.clone() };
        assert_eq!(command.get("/me").await.ok()["name"], "root");
        assert_eq!(command.get("/variables").await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pasted_code_of_one_server_signs_in_at_another() {
    let cluster = Cluster::start().await;
    let home = tempfile::tempdir().unwrap();
    let mut login = Command::new(crate::knot());
    login.args(["login", &cluster.b.url(""), "--browser"]).env_clear().env("HOME", home.path());
    login.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut login = login.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(login.stderr.take().unwrap()).lines();
    let link = loop {
        let line = within(lines.next_line()).await.unwrap().unwrap();
        if line.starts_with("http") {
            break Url::parse(&line).unwrap();
        }
    };
    let consent = Value::from_iter(link.query_pairs().into_owned());
    assert_eq!(link.path(), "/sign-in/command");
    let browser = cluster.a.sign_in_browser("root").await;
    let mut codes = String::new();
    // The first code is for another program.
    for consent in [approval(), consent] {
        let approved = browser.post("/me/command-codes", consent).await.ok();
        codes += &format!(" {}\r\n", approved["code"].as_str().unwrap());
    }
    cluster.sync().await;
    login.stdin.take().unwrap().write_all(codes.as_bytes()).await.unwrap();
    let output = within(login.wait_with_output()).await.unwrap();
    let expected = format!("Signed in to {} as root\n", cluster.b.url(""));
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}
