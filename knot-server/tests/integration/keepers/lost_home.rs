//! The home of a space dies, and its owner continues on another server.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use knot_core::clock::Timestamp;
use knot_test_support::{
    commands::Process,
    wait::{bounded, eventually},
};

use super::fixture::{Keepers, ON_REQUEST, copy, files_below, set_full};
use crate::ssh::client::have_ssh;

#[test]
#[ignore = "slow"]
fn the_home_dies_in_mid_backup() {
    // This command runs after the home has sent the files, and before it writes the snapshot.
    let template = "backup: {after: 'if test -e hold; then touch held; sleep 600; fi'}";
    let mut site = Keepers::start_with(2, template, |_, _| ());
    let keeper = site.save("echo first | tee note > data/note");
    let before = files_below(&site.kept(keeper)).len();
    site.shell("dev", "echo second | tee note > data/note; touch hold");
    site.knot("backup now dev --no-wait");
    eventually("the backup to hang", || site.try_knot("space exec dev -- test -e held").ok());
    assert!(files_below(&site.kept(keeper)).len() > before, "the keeper has received nothing");

    site.lose(0);
    site.continue_space();
    assert_eq!(site.shell("dev", "cat note data/note; test ! -e hold"), "first\nfirst\n");
}

#[test]
#[ignore = "slow"]
fn the_home_dies_before_its_record_has_spread() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    let keeper = site.save("echo first > note");
    let first = site.backups().remove(0);
    let (data, earlier) = (site.cluster.servers[keeper].data.clone(), site.path("earlier"));
    site.restart(keeper, |_| copy(&data, &earlier));
    site.cluster.wait_until_connected();
    let edited = Timestamp::now().to_string();
    site.save("echo second > note");
    let second = site.backups().remove(0);

    // Objects and records share a link. So the keeper gets both, and then forgets all but the objects.
    site.lose(0);
    site.restart(keeper, |_| {
        copy(&data.join("kept"), &earlier.join("kept"));
        copy(&earlier, &data);
    });
    // The command's causality token names the forgotten record.
    fs::remove_dir_all(site.path(".config")).unwrap();
    assert!(site.has(keeper, &second));

    site.wait_for_offer();
    let offer = site.space()["continuation"].take();
    assert_eq!(offer["snapshot"], first["id"], "{offer}");
    let true_times = first["time"].as_str().unwrap()..edited.as_str();
    assert!(true_times.contains(&offer["files_time"].as_str().unwrap()), "{true_times:?}: {offer}");
    site.continue_space();
    assert_eq!(site.shell("dev", "cat note"), "first\n");
}

#[test]
#[ignore = "slow"]
fn a_space_moves_or_recovers_onto_its_keeper() {
    // Otherwise alpha would keep the space before the test has seen it with one copy.
    let mut site = Keepers::start_with(3, "", |n, server| set_full(server, n == 0));
    let first = site.save("echo work > data/note");
    let second = 3 - first;
    let assert_only_on = |site: &Keepers, n: usize| {
        let files = site.files();
        assert!(files.starts_with(&format!("only on {}", site.name(n))), "{files}");
    };

    site.cluster.kill(second);
    site.knot(&format!("space move dev --to {}", site.name(first)));
    assert_only_on(&site, first);
    site.cluster.run(second);
    assert_eq!(site.wait_for_keeper(), second);
    site.wait_for_lists();

    site.lose(first);
    assert_eq!(site.continue_space(), second);
    assert_only_on(&site, second);
    site.restart(0, |server| set_full(server, false));
    assert_eq!(site.wait_for_keeper(), 0);
    assert_eq!(site.shell("dev", "cat data/note"), "work\n");
}

#[test]
#[ignore = "slow"]
fn ssh_and_knot_offer_to_continue_once_the_space_cannot_be_reached() {
    if !have_ssh() {
        return;
    }
    let mut site = Keepers::start(2);
    site.save("echo work > note");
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
