//! Tests of `rotate-host-key`, which replaces the host key of all gateways.

use crate::ssh::client::{Client, Piped, stdout};
use knot_test_support::{files::path, programs::knot_server, wait::eventually};

#[test]
#[ignore = "slow, often"]
fn all_gateways_use_the_new_host_key_and_open_sessions_continue() {
    let Some(client) = Client::with_servers(2, "shell", true) else { return };
    let before = client.host_key();
    let mut session = Piped::start(&mut client.ssh(&["dev@gate2", "cat"]));
    session.types("before\n");
    assert_eq!(session.line(), "before");

    let rotated = knot_server(&["rotate-host-key", "--data", path(&client.cluster.data(1))]);
    let message = stdout(&rotated, "rotate-host-key");
    assert!(message.contains("knot ssh-config --write"), "{message}");
    let after = client.host_key();
    assert!(after != before && message.contains(&after), "{before} {after} {message}");

    for gate in ["gate1", "gate2"] {
        let output = eventually("the server to stop using the old host key", || {
            let output = client.ssh(&[&format!("dev@{gate}"), "true"]).output().unwrap();
            (!output.status.success()).then_some(output)
        });
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains("Host key verification failed"), "{stderr}");
    }
    let known_hosts = client.directory.join("known_hosts");
    std::fs::write(known_hosts, format!("cluster {after}\n")).unwrap();
    for gate in ["gate1", "gate2"] {
        let output = client.ssh(&[&format!("dev@{gate}"), "echo in"]).output().unwrap();
        assert_eq!(stdout(&output, gate), "in\n");
    }
    session.types("after\n");
    assert_eq!(session.line(), "after", "open connections must continue");
}
