//! `knot ssh`, for a user who has set up nothing.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    process::Output,
    thread,
};

use knot_test_support::dev::DevCluster;

use crate::ssh::client::{Piped, have_ssh, stdout};

#[test]
fn knot_ssh_needs_no_set_up_and_exits_like_the_command() {
    let Some(cluster) = have_ssh().then(|| DevCluster::start_on_shared_network(2)) else { return };
    cluster.json(2, &["create", "dev", "--template", "shell", "--start"]);
    cluster.wait_for_servers("all gateways", |server| server["ssh"].is_string());
    cluster.wait_for_space("dev");
    let home = cluster.directory.path().join("100% new");
    let knot = |arguments: &[&str]| -> Output {
        let mut command = cluster.client(2);
        command.env("HOME", &home).env_remove("SSH_AUTH_SOCK").args(arguments).output().unwrap()
    };
    let keys = || cluster.json(2, &["key", "ls"])["keys"].as_array().unwrap().clone();

    let first = knot(&["ssh", "dev", "echo", "$SSH_CONNECTION", "-n"]);
    assert!(stdout(&first, "the first use").ends_with(" -n\n"));
    let mut with_options = cluster.client(2);
    with_options.env("HOME", &home).env_remove("KNOT_URL").env_remove("KNOT_TOKEN");
    with_options.args(["--url", cluster.url(2), "--token", cluster.token()]);
    let second = with_options.args(["ssh", "dev.knot", "-T", "exit 7"]).output().unwrap();
    assert_eq!((second.status.code(), second.stderr.as_slice()), (Some(7), [].as_slice()));
    assert_eq!(keys().len(), 0);

    // Behind a web proxy that blocks the WebSocket, ssh needs a key.
    let blocked = without_ssh_route(cluster.url(2));
    let by_key =
        |line: &str| knot(&["--url", &blocked, "--no-failover", "space", "ssh", "dev", line]);
    for is_first in [true, false] {
        let output = by_key("echo in");
        assert_eq!(stdout(&output, "a key"), "in\n");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("added the SSH key"), is_first);
    }
    assert_eq!(keys().len(), 1);
    assert!(stdout(&knot(&["key", "ls"]), "the list").contains("with its API token"));
    assert!(!home.join(".ssh").exists());

    let removed = keys()[0]["fingerprint"].clone();
    cluster.json(2, &["key", "remove", removed.as_str().unwrap()]);
    assert_eq!(stdout(&by_key("echo again"), "a removed key"), "again\n");
    assert_ne!(keys()[0]["fingerprint"], removed);

    let mistyped = knot(&["ssh", "dve"]);
    assert_eq!(mistyped.status.code(), Some(125));
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("did you mean `dev`?"));

    // On both ways, an open connection ends with its token. So does the key.
    let token = cluster.json(2, &["token", "create", "laptop", "--scope", "all"]);
    let sessions = [cluster.url(2), blocked.as_str()].map(|url| {
        let mut with_token = cluster.client(2);
        with_token.env("HOME", &home).env("KNOT_TOKEN", token["secret"].as_str().unwrap());
        with_token.env("KNOT_URL", url).env("KNOT_NO_FAILOVER", "1").env_remove("SSH_AUTH_SOCK");
        let mut session = Piped::start(with_token.args(["ssh", "admin+dev", "echo up; exec cat"]));
        assert_eq!(session.line(), "up");
        session
    });
    assert_eq!(keys().len(), 2);
    cluster.json(2, &["token", "delete", "laptop"]);
    assert_eq!(sessions.map(|mut session| session.line()), ["", ""]);
    assert_eq!(keys().len(), 1);

    let own_keys = home.join(".config/knot/ssh-keys");
    assert!(own_keys.exists() && knot(&["logout"]).status.success() && !own_keys.exists());
}

/// Returns the URL of a web proxy that blocks the route for `knot ssh-proxy`.
fn without_ssh_route(url: &str) -> String {
    let server = url.trim_start_matches("http://").trim_end_matches('/').to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut near in listener.incoming().flatten() {
            let Ok(mut far) = TcpStream::connect(&server) else { return };
            let mut back = (far.try_clone().unwrap(), near.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut back.0, &mut back.1));
            thread::spawn(move || {
                // The head of a request arrives in one piece, and all bodies are text.
                let mut buffer = vec![0; 64 << 10];
                while let Ok(length @ 1..) = near.read(&mut buffer) {
                    let text = String::from_utf8_lossy(&buffer[..length]).replace("/ssh?", "/new?");
                    far.write_all(text.as_bytes()).ok();
                }
                far.shutdown(Shutdown::Both).ok();
            });
        }
    });
    proxy
}
