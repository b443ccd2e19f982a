//! `knot ssh`, for a user who has set up nothing.

use std::process::Output;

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
    assert!(String::from_utf8_lossy(&first.stderr).contains("added the SSH key"));
    let second = knot(&["ssh", "dev.knot", "-T", "exit 7"]);
    assert_eq!((second.status.code(), second.stderr.as_slice()), (Some(7), [].as_slice()));
    assert_eq!(keys().len(), 1);
    assert!(stdout(&knot(&["key", "ls"]), "the list").contains("with its API token"));
    assert!(!home.join(".ssh").exists());

    let removed = keys()[0]["fingerprint"].clone();
    cluster.json(2, &["key", "remove", removed.as_str().unwrap()]);
    assert_eq!(stdout(&knot(&["space", "ssh", "dev", "echo again"]), "a removed key"), "again\n");
    assert_ne!(keys()[0]["fingerprint"], removed);

    let mistyped = knot(&["ssh", "dve"]);
    assert_eq!(mistyped.status.code(), Some(125));
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("did you mean `dev`?"));

    // The key of another token ends with that token, also in an open connection.
    let token = cluster.json(2, &["token", "create", "laptop", "--scope", "all"]);
    let mut with_token = cluster.client(2);
    with_token.env("HOME", &home).env("KNOT_TOKEN", token["secret"].as_str().unwrap());
    with_token.env_remove("SSH_AUTH_SOCK").args(["ssh", "admin+dev", "echo up; exec cat"]);
    let mut session = Piped::start(&mut with_token);
    assert_eq!((session.line().as_str(), keys().len()), ("up", 2));
    cluster.json(2, &["token", "delete", "laptop"]);
    assert_eq!((session.line().as_str(), keys().len()), ("", 1));

    let own_keys = home.join(".config/knot/ssh-keys");
    assert!(own_keys.exists() && knot(&["logout"]).status.success() && !own_keys.exists());
}
