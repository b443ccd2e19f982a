//! Tests of access to a space through servers that are not its home.

use std::{
    io::{BufRead as _, BufReader},
    net::TcpStream,
};

use serde_json::{Value, json};

use knot_test_support::{cluster::TestCluster, terminal_user::TerminalUser, wait::eventually};

/// The home stores the logs of a space, and every server can read them.
#[test]
#[ignore = "slow, often"]
fn logs_can_be_read_through_any_server() {
    let cluster = TestCluster::start();
    let file = "name: loud\nplatform: local\nstartup_script: echo good morning\n";
    cluster.apply(0, file);
    let id = cluster.create_space("dev", "loud", 0);
    for n in 0..3 {
        cluster.wait_for(n, &id, "observed", "running");
        let log = cluster.text(n, &format!("/spaces/{id}/logs?kind=provision"));
        assert!(log.contains("the space is running"), "{}: {log}", cluster.servers[n].name);
    }
    // The container's output is still available after the space has stopped.
    cluster.stop_space(1, &id).ok();
    for n in 0..3 {
        cluster.wait_for(n, &id, "observed", "stopped");
        let log = cluster.text(n, &format!("/spaces/{id}/logs?generation=1.1"));
        assert!(log.contains("good morning"), "{}: {log}", cluster.servers[n].name);
    }
    cluster.isolate(0);
    let message = cluster.get(1, &format!("/spaces/{id}/logs")).problem("agent_unreachable");
    assert!(message.contains("cannot reach its home"), "{message}");
}

/// The command has no stored list of servers, and is given only the one that is cut off.
#[test]
#[ignore = "slow, often"]
fn knot_leaves_a_server_that_is_cut_off() {
    let cluster = TestCluster::start();
    let id = cluster.create_running_space("dev", 0);
    // The agent connects to two of the three servers.
    let cut_off = eventually("the agent's second link", || {
        [(1, 2), (2, 1)].into_iter().find_map(|(linked, other)| {
            (cluster.space(linked, &id)["route"]["direct"] == true).then_some(other)
        })
    });
    cluster.wait_for(cut_off, &id, "observed", "running");
    let terminal = || TerminalUser::at(cluster.client(cut_off).args(["space", "terminal", "dev"]));
    let mut open = terminal();
    open.types("echo before-$((1 + 1))\n");
    open.sees("before-2");
    cluster.isolate(cut_off);

    let mut user = cluster.user(cut_off);
    user.directory = Some(cluster.path(""));
    user.refused("--no-failover space logs dev");
    // A second `mkdir` would fail.
    for line in [
        "space exec dev -- mkdir once",
        "cp -r dev:once copied",
        "space logs dev",
        "space terminals dev",
    ] {
        user.knot(line);
    }
    for mut user in [open, terminal()] {
        user.types("echo after-$((1 + 2))\n");
        user.sees("after-3");
    }
    for server in cluster.get(0, "/servers").ok()["servers"].as_array().unwrap() {
        let (gateway, mut line) =
            (TcpStream::connect(server["ssh"].as_str().unwrap()).unwrap(), String::new());
        BufReader::new(gateway).read_line(&mut line).unwrap();
        assert_eq!(
            line.ends_with(" knot cut-off\r\n"),
            server["name"] == cluster.servers[cut_off].name,
            "{line}"
        );
    }
}

/// Servers that know of a recovery connect users only to the new instance, even if the old one is
/// still running and its agent connects to them.
#[test]
#[ignore = "slow, often"]
fn servers_that_know_of_a_recovery_connect_only_to_the_new_instance() {
    let cluster = TestCluster::start();
    // With fewer links, the agent might be connected only to the two other servers, and could not
    // be reached at its home.
    cluster.apply(0, "name: linked\nplatform: local\nagent_links: 3\n");
    let id = cluster.create_space("dev", "linked", 0);
    for n in 0..3 {
        eventually("the agent to connect to the server", || {
            (cluster.space(n, &id)["route"]["direct"] == true).then_some(())
        });
    }
    let write_mark = |n: usize, text: &str| {
        let home = cluster.servers[n].data.join(format!("spaces/{id}/home"));
        std::fs::write(home.join("mark"), text).unwrap();
    };
    let read_mark = |n| cluster.user(n).try_knot(&format!("space exec {id} -- cat mark")).ok();
    write_mark(0, "old");
    cluster.wait_for(1, &id, "observed", "running");
    cluster.isolate(0);
    let old = eventually("the space to respond through its home", || read_mark(0));
    assert_eq!(old, "old");
    let recover = json!({"server": "gamma", "volumes": "empty"});
    cluster.post(2, &format!("/spaces/{id}/recover"), recover).ok();
    cluster.wait_for(1, &id, "generation", "2.1");
    cluster.wait_for(1, &id, "observed", "running");
    write_mark(2, "new");
    assert_eq!(cluster.instances(&id).len(), 2, "both instances must run");
    // The old instance's agent keeps trying the servers that it knows. Those that know of the
    // recovery reject it; its own home does not.
    for n in [1, 2] {
        for _ in 0..5 {
            let new = eventually("the new instance to respond", || read_mark(n));
            assert_eq!(new, "new", "{}", cluster.servers[n].name);
        }
    }
    let old = eventually("the old instance to respond through its home", || read_mark(0));
    assert_eq!(old, "old");
    cluster.heal();
    eventually("the old instance to stop", || (cluster.instances(&id).len() == 1).then_some(()));
    let new = eventually("the new instance to respond through the old home", || read_mark(0));
    assert_eq!(new, "new");
}

/// Both sides of a partition make a valid edit to a template, but the merge is not valid: every
/// server must use the same valid revision.
#[test]
#[ignore = "slow, often"]
fn last_valid() {
    let cluster = TestCluster::start();
    let base = "name: pair\nplatform: local\n";
    cluster.apply(0, base);
    for n in 1..3 {
        eventually("the template", || config_hash(&cluster, n));
    }
    cluster.isolate(0);
    cluster.apply(0, &format!("{base}volumes:\n  a: /data\n"));
    cluster.apply(1, &format!("{base}volumes:\n  b: /data\n"));
    let valid = [config_hash(&cluster, 0).unwrap(), config_hash(&cluster, 1).unwrap()];
    cluster.heal();
    cluster.wait_until_connected();
    let used: Vec<Value> = (0..3)
        .map(|n| {
            eventually("the server to report the invalid merge", || {
                let template = cluster.get(n, "/templates/pair").ok();
                template["invalid"]["used"].is_string().then(|| template["config_hash"].clone())
            })
        })
        .collect();
    assert!(used.iter().all(|hash| *hash == used[0]) && valid.contains(&used[0]), "{used:?}");
    for n in 0..3 {
        let name = &cluster.servers[n].name;
        let request = json!({"name": name, "template": "pair", "start": true, "server": name});
        let id = cluster.post(n, "/spaces", request).ok()["id"].as_str().unwrap().to_owned();
        cluster.wait_for(n, &id, "observed", "running");
        assert_eq!(cluster.space(n, &id)["config_hash"], used[0], "{name}");
    }
}

fn config_hash(cluster: &TestCluster, n: usize) -> Option<Value> {
    let template = cluster.get(n, "/templates/pair");
    template.status.is_success().then(|| template.body["config_hash"].clone())
}
