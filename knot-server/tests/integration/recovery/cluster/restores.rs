//! Restores after a total loss, and into a living cluster.

use std::{fs, process::Command, thread};

use knot_core::clock::Timestamp;
use knot_test_support::{
    cluster::TestCluster, commands::Process, engine::have, terminal_user::TerminalUser,
    wait::eventually,
};
use reqwest::Method;
use rustix::process::Signal;
use serde_json::json;

use super::Backups as _;
use crate::recovery::rewind::moment;

#[test]
#[ignore = "slow"]
fn all_killed() {
    let mut cluster = TestCluster::backed_up(3);
    cluster.saved_space(2);
    let write = |n: usize| {
        let group = json!({"name": format!("group-{n}")});
        cluster
            .try_request(n % 3, Method::POST, "/groups", Some(group))?
            .status
            .is_success()
            .then_some(())?;
        Some((format!("group-{n}"), Timestamp::now()))
    };
    let (acknowledged, safe) = thread::scope(|scope| {
        let load = scope.spawn(|| (0..).map_while(write).collect::<Vec<_>>());
        cluster.wait_for_write(0, "group-30");
        let safe = Timestamp::now();
        cluster.wait_for_cut(0);
        cluster.servers.iter().for_each(|server| server.signal(Signal::KILL));
        (load.join().unwrap(), safe)
    });
    cluster.lose_all();

    let restore =
        ["restore", &cluster.kit(), "--server", "alpha", "--all-lost", "--all-spaces", "--run"];
    let log = fs::File::create(cluster.beside("alpha.log")).unwrap();
    let mut command = cluster.servers[0].command(&restore);
    let _server = Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    assert_eq!(cluster.in_web(0, "cat notes.txt"), "saved\n");
    let (written, log) = (cluster.written(0), cluster.servers[0].log());
    assert!(acknowledged.iter().all(|(name, time)| written.contains(name) || *time > safe));
    assert!(*log.split_once("edits up to ").unwrap().1 > *safe.to_string());
    assert!(log.contains("changed in the hour before: admin"), "{log}");
}

#[test]
#[ignore = "slow"]
fn two_writers() {
    let mut cluster = TestCluster::backed_up(3);
    let names = ["old-0", "old-1"];
    for name in names {
        cluster.write(0, name);
        cluster.wait_for_write(1, name);
    }
    cluster.isolate(0);
    for (n, name) in names.into_iter().enumerate() {
        cluster.write(n, &format!("new-{n}"));
        cluster.try_request(n, Method::DELETE, &format!("/groups/{name}"), None).unwrap().ok();
        cluster.wait_for_cut(n);
    }
    cluster.lose_all();
    cluster.restore_server(0, &["--all-lost"]);
    assert_eq!(Vec::from_iter(cluster.written(0)), ["new-0", "new-1"]);
}

#[test]
#[ignore = "slow"]
fn a_restore_into_a_living_cluster_merges_and_rolls_nothing_back() {
    let mut cluster = TestCluster::backed_up(3);
    cluster.write(0, "deleted");
    cluster.wait_for_write(2, "deleted");
    cluster.isolate(2);
    cluster.write(2, "only-in-the-backup");
    cluster.wait_for_cut(2);
    cluster.servers[2].lose_machine();
    cluster.servers[0].succeed(&["backup", "schedule", "--log-interval", "1h", "--rpo-goal", "2h"]);
    cluster.write(0, "newer");
    cluster.try_request(0, Method::DELETE, "/groups/deleted", None).unwrap().ok();
    cluster.servers[0].succeed(&["restore", &cluster.kit()]);
    assert_eq!(Vec::from_iter(cluster.written(0)), ["newer", "only-in-the-backup"]);
    cluster.wait_for_write(1, "only-in-the-backup");
}

#[test]
#[ignore = "slow"]
fn going_back_refuses_a_mistyped_time_and_asks_only_on_a_terminal() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    let before_backups = moment().to_string();
    cluster.write(0, "old");
    cluster.begin_backups();
    let (server, kit, time) = (&cluster.servers[0], cluster.kit(), moment().to_string());
    let restore =
        |time, more: &[&'static str]| [&["restore", &kit, "--as-of", time], more].concat();
    for (time, more, why) in [
        ("2016-03-01T14:05Z", &["--delete-newer"][..], "the cluster was created at"),
        ("2016-03-01T14:05Z", &[], "the cluster was created at"),
        (&before_backups, &["--delete-newer"], "the oldest backup is of"),
    ] {
        let refused = server.try_command(&restore(time, more)).unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
    assert!(server.succeed(&restore(&before_backups, &[])).contains("Created since, and kept"));

    let delete_newer = restore(&time, &["--delete-newer"]);
    cluster.write(0, "new");
    for (answer, result, left) in [("n\n", "nothing was undone", 2), ("y\n", "Went back", 1)] {
        let mut operator = TerminalUser::at(&mut server.command(&delete_newer));
        assert!(operator.sees("Continue? [y/N]").contains("`new`"));
        operator.types(answer);
        operator.sees(result);
        assert_eq!(operator.child.wait().unwrap().success(), left == 1);
        assert_eq!(cluster.written(0).len(), left);
    }
    cluster.write(0, "unasked");
    let mut confirmed = TerminalUser::at(server.command(&delete_newer).arg("--yes"));
    confirmed.sees("Went back");
    confirmed.child.wait().unwrap();
    cluster.write(0, "by-script");
    server.succeed(&delete_newer);
    assert_eq!(Vec::from_iter(cluster.written(0)), ["old"]);
}

#[test]
#[ignore = "slow"]
fn store_full() {
    let mut cluster = TestCluster::backed_up(2);
    cluster.servers[0].succeed(&["backup", "schedule", "--rpo-goal", "2s"]);
    let last_turn = |n: &usize| {
        let log = cluster.servers[*n].log();
        log.lines().rfind(|line| line.contains("backup of everything stored")).map(str::to_owned)
    };
    let writer = (0..2).max_by_key(last_turn).unwrap();
    let (other, store, aside) = (1 - writer, cluster.beside("store"), cluster.beside("aside"));
    // While the servers are frozen, none creates the directory again.
    let frozen = |cluster: &TestCluster, change: &dyn Fn() -> std::io::Result<()>| {
        let running = || cluster.servers.iter().filter(|server| server.is_up());
        running().for_each(|server| server.signal(Signal::STOP));
        change().unwrap();
        running().for_each(|server| server.signal(Signal::CONT));
    };
    frozen(&cluster, &|| fs::rename(&store, &aside).and_then(|()| fs::write(&store, "")));
    cluster.write(writer, "during");
    cluster.wait_for_write(other, "during");
    cluster.wait_for_doctor(other, "Problem: The last backup is");
    cluster.wait_for_doctor(other, "cannot use the backup store");

    cluster.kill(writer);
    frozen(&cluster, &|| fs::remove_file(&store).and_then(|()| fs::rename(&aside, &store)));
    cluster.wait_for_cut(other);
    cluster.servers[other].succeed(&["backup", "verify"]);
    cluster.lose_all();
    cluster.restore_server(0, &["--all-lost"]);
    assert!(cluster.written(0).contains("during"));
}

#[test]
#[ignore = "slow"]
fn keys_changed() {
    let mut cluster = TestCluster::backed_up(1);
    let (old, new) = (cluster.kit(), cluster.beside("new.toml"));
    cluster.write(0, "morning");
    cluster.wait_for_cut(0);
    let server = &cluster.servers[0];
    assert!(
        server.try_command(&["backup", "remove-key", "kit.toml"]).unwrap_err().contains("last key")
    );
    server.succeed(&["backup", "setup", "--kit", &new]);
    server.succeed(&["backup", "remove-key", "kit.toml"]);
    server.succeed(&["rotate-data-key"]);
    server.succeed(&["backup", "now"]);
    let secret = json!({"value": "sesame", "secret": true});
    cluster.try_request(0, Method::PUT, "/variables/word", Some(secret)).unwrap().ok();
    cluster.apply(
        0,
        "name: shell\ngroups: all\nplatform: local\nenvironment: {WORD: '${{ .var.word }}'}\n",
    );
    cluster.write(0, "afternoon");
    cluster.wait_for_cut(0);
    assert!(server.try_command(&["backup", "check-key", "--kit", &old]).is_err());
    cluster.lose_all();

    let server = &mut cluster.servers[0];
    assert!(server.restore(&old, &["--all-lost"]).unwrap_err().contains("needs another key"));
    server.restore(&new, &["--all-lost"]).unwrap();
    cluster.run(0);
    assert_eq!(cluster.written(0).len(), 2);
    cluster.create_running_space("web", 0);
    assert_eq!(cluster.in_web(0, "echo $WORD"), "sesame\n");

    cluster.lose_all();
    cluster.restore_server(0, &["--all-lost", "--again", "--allow-incomplete"]);
    assert_eq!(Vec::from_iter(cluster.written(0)), ["morning"]);
}

#[test]
#[ignore = "slow"]
fn a_killed_restore_leaves_no_server_and_can_be_repeated() {
    let mut cluster = TestCluster::backed_up(1);
    let occupied = cluster.servers[0].restore(&cluster.kit(), &[]).unwrap_err();
    assert!(occupied.contains("already has a server"), "{occupied}");
    cluster.lose_all();
    let server = &cluster.servers[0];
    let mut restore = server.command(&["restore", &cluster.kit()]).spawn().unwrap();
    eventually("the download", || {
        server.data.join("restoring/data/knot.db").exists().then_some(())
    });
    restore.kill().and_then(|()| restore.wait()).unwrap();
    assert!(server.try_command(&["run"]).unwrap_err().contains("no server in"));
    cluster.restore_server(0, &["--all-lost"]);
    cluster.write(0, "works");
}

#[test]
fn stock_age_and_zstd_open_a_base() {
    let is_installed = |program| Command::new(program).arg("--version").output().is_ok();
    if !have("age and zstd", is_installed("age") && is_installed("zstd")) {
        return;
    }
    let cluster = TestCluster::backed_up(1);
    let script = r#"grep -o 'AGE-SECRET[^"]*' "$0" | age -d -i - "$1" | zstd -d | grep -qa admin"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, &cluster.kit()]).arg(&cluster.objects("/base-")[0]);
    assert!(shell.status().unwrap().success());
}
