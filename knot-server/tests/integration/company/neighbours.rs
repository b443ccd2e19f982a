//! One short meeting with each program that a company runs next to knot, on a network without a way out. The steps
//! are in the scripts of `neighbours/`.

use std::{net::SocketAddr, process::Command};

use knot_test_support::{budget, commands::describe, namespaces::Switch, programs::server_program};

use super::gitea::{Gitea, PASSWORD};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/company/neighbours");

/// Runs a script in an empty directory. All its processes end with it.
fn meet(_network: &Switch, script: &str, arguments: &[&str]) {
    budget::take_servers(2);
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "300", "unshare", "--pid", "--kill-child", "--mount-proc"]);
    command.arg(format!("{SCRIPTS}/{script}")).args(arguments).current_dir(&directory);
    command.env_clear().env("HOME", directory.path()).env("PATH", "/usr/sbin:/usr/bin");
    let output = command.env("SERVER", server_program()).output().unwrap();
    assert!(output.status.success(), "{}", describe(&output));
}

#[test]
#[ignore = "run it with `.ci/release neighbours`"]
fn prometheus_loads_the_rules_and_has_data_for_the_dashboard() {
    let Some(network) = Switch::enter() else { return };
    meet(&network, "prometheus.sh", &[concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples")]);
}

#[test]
#[ignore = "run it with `.ci/release neighbours`"]
fn exim_accepts_mail_in_plain_with_starttls_and_with_tls() {
    let Some(network) = Switch::enter() else { return };
    meet(&network, "exim.sh", &[]);
}

#[test]
#[ignore = "run it with `.ci/release neighbours`"]
fn gitea_serves_repositories_and_signs_users_in() {
    let Some(network) = Switch::enter() else { return };
    let listen = SocketAddr::from(([127, 0, 0, 1], 3300));
    let Some(gitea) = Gitea::start("127.0.0.1", listen, None) else { return };
    meet(&network, "gitea.sh", &[&gitea.url, &gitea.ssh.to_string(), &gitea.token, PASSWORD]);
}

#[test]
#[ignore = "run it with `.ci/release neighbours`"]
fn firefox_signs_in_and_uses_a_terminal() {
    let Some(network) = Switch::enter() else { return };
    meet(&network, "firefox.sh", &[]);
}
