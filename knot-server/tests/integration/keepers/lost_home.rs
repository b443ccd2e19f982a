//! The home of a space dies, and its owner continues on another server.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use knot_core::clock::Timestamp;
use knot_test_support::{
    commands::Process,
    wait::{bounded, eventually},
};

use super::fixture::{Keepers, ON_REQUEST};
use crate::ssh::client::have_ssh;

#[test]
#[ignore = "slow"]
fn ssh_and_knot_offer_to_continue_once_the_space_cannot_be_reached() {
    if !have_ssh() {
        return;
    }
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    site.save("echo work > note");
    let (backup, saved) = (site.backups().remove(0), Timestamp::now().to_string());
    site.through = 1;
    let mut ssh = ssh(&site, "cat note");

    // The space outlives its server.
    site.cluster.kill(0);
    eventually("the space to be reachable without its home", || {
        let is_noticed = site.space()["home_reachable"] == false;
        (is_noticed && ssh.output().unwrap().stdout == b"work\n").then_some(())
    });
    assert!(site.space()["continuation"].is_null());
    let refusal = site.refused("space continue dev");
    assert!(refusal.contains("can be reached"), "{refusal}");

    site.lose(0);
    site.wait_for_offer();
    let offer = site.space()["continuation"].take();
    assert_eq!(offer["snapshot"], backup["id"], "{offer}");
    let true_times = backup["time"].as_str().unwrap()..saved.as_str();
    assert!(true_times.contains(&offer["files_time"].as_str().unwrap()), "{true_times:?}: {offer}");
    assert_offers(&mut ssh);
    assert_offers(site.cluster.client(1).args(["space", "exec", "dev", "--", "true"]));
    assert_eq!(site.space()["home"], "alpha", "knot has continued unasked");

    site.continue_space();
    assert_eq!(ssh.output().unwrap().stdout, b"work\n");
    site.knot("space continue dev");
    assert_eq!(site.space()["term"], 2, "the repeated command has recovered the space again");
}

/// Registers a key, and returns a command that runs a line in `dev` through the gateway of `beta`.
fn ssh(site: &Keepers, line: &str) -> Command {
    let mut keygen = Command::new("ssh-keygen");
    keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(site.path("key"));
    assert!(keygen.status().unwrap().success());
    site.knot("key add key.pub");
    let host = "beta.knot-server";
    eventually("the gateway", || site.try_knot("ssh-config").ok().filter(|all| all.contains(host)));
    site.knot("ssh-config --write");
    let mut ssh = Command::new("ssh");
    ssh.arg("-F").arg(site.path(".ssh/knot_config")).arg("-i").arg(site.path("key"));
    ssh.args(["-oBatchMode=yes", "-oIdentitiesOnly=yes", "-l", "dev", host, line]);
    ssh.env_remove("SSH_AUTH_SOCK").stdin(Stdio::null());
    ssh
}

/// Runs a command until it prints the offer. It would then still wait for the home.
#[track_caller]
fn assert_offers(command: &mut Command) {
    let mut process = Process(command.stderr(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(process.0.stderr.take().unwrap()).lines().map_while(Result::ok);
    let mut lines = lines.inspect(|line| println!("{line}"));
    let parts = ["continue on beta with the files of", " old)", "`knot space continue dev`"];
    let is_offer = |line: String| parts.iter().all(|part| line.contains(part));
    assert!(bounded(process.0.id(), || lines.any(is_offer)), "no offer from {command:?}");
    process.0.kill().ok();
}
