//! Tests of spaces from creation to deletion, and of what happens to them when servers stop.

use std::process::Command;

use serde_json::Value;

use knot_test_support::{
    commands::succeeded,
    debian::try_docker,
    dev::DevCluster,
    engine::{EmptyImage, have_docker, labelled},
    files::path,
    programs::knot_server,
    user::exec,
    wait::eventually,
};

/// Returns a field of a space, as the n-th server shows it.
fn space_field(cluster: &DevCluster, n: usize, space: &str, field: &str) -> Value {
    cluster.json(n, &["space", "show", space])[field].clone()
}

#[test]
fn a_space_is_listed_used_and_updated_through_any_server() {
    let cluster = DevCluster::start(3);
    let created = cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    assert_eq!(created["observed"], "running");
    for field in ["id", "name", "owner", "template", "desired", "home", "update_available"] {
        assert!(!created[field].is_null(), "{field} is not shown");
    }
    assert_eq!(created["conflicts"], serde_json::json!([]));
    // Visible immediately, because the client sends each server the causality token of the last
    // response.
    let listed = cluster.json(3, &["space", "ls"]);
    assert_eq!(listed["spaces"][0]["id"], created["id"]);

    let output = cluster.user(2).output(&exec("dev", "echo out; echo err >&2; exit 7"));
    assert_eq!(
        (output.status.code(), &*output.stdout, &*output.stderr),
        (Some(7), &b"out\n"[..], &b"err\n"[..])
    );

    cluster.apply(2, "name: shell\ngroups: all\nplatform: local\nenvironment:\n  COLOUR: blue\n");
    for n in 1..=3 {
        eventually("every server to show that an update is available", || {
            (space_field(&cluster, n, "dev", "update_available") == true).then_some(())
        });
    }
    cluster.knot(1, &["space", "restart", "dev"]);
    for n in 1..=3 {
        eventually("every server to show that the update is applied", || {
            (space_field(&cluster, n, "dev", "update_available") == false).then_some(())
        });
        let colour = ["space", "exec", "dev", "--", "sh", "-c", "echo $COLOUR"];
        assert_eq!(cluster.knot(n, &colour), "blue\n");
    }
    assert_eq!(space_field(&cluster, 3, "dev", "generation"), "1.2");

    cluster.knot(3, &["space", "stop", "dev"]);
    eventually("another server to show that the space is stopped", || {
        (space_field(&cluster, 2, "dev", "observed") == "stopped").then_some(())
    });
    cluster.knot(2, &["space", "delete", "dev"]);
    assert_eq!(cluster.json(1, &["space", "ls"])["spaces"], serde_json::json!([]));
}

#[test]
#[ignore = "slow, often"]
fn a_container_outlives_the_server_that_started_it() {
    if !have_docker() {
        return;
    }
    let image = EmptyImage::make();
    let mut cluster = DevCluster::start(3);
    cluster.wait_for_platform("docker");
    cluster.apply(
        1,
        &format!(
            "name: box\nplatform: docker\nimage: {}\npersist: volumes\nvolumes:\n  data: /data\n",
            image.name()
        ),
    );
    let create = ["space", "create", "box", "--template", "box", "--server", cluster.name(1)];
    let created = cluster.json(1, &[&create[..], &["--start"]].concat());
    let id = created["id"].clone();

    cluster.kill(1);
    for n in [2, 3] {
        assert_eq!(cluster.json(n, &["space", "show", "box"])["id"], id, "the new space was lost");
        // Until then, a command may be routed through the killed server.
        eventually("the home to be shown as unreachable", || {
            (space_field(&cluster, n, "box", "home_reachable") == false).then_some(())
        });
        let version = cluster.knot(n, &["space", "exec", "box", "--", "/.knot/agent", "--version"]);
        assert!(version.starts_with("knot-agent "), "{version}");
    }
    cluster.apply(2, "name: later\nplatform: local\n");

    cluster.restart(1);
    eventually("the server to catch up", || {
        let templates = cluster.json(1, &["template", "ls"]);
        templates["templates"]
            .as_array()
            .unwrap()
            .iter()
            .find(|template| template["name"] == "later")
            .map(drop)
    });
    eventually("the space to run", || {
        (space_field(&cluster, 1, "box", "observed") == "running").then_some(())
    });
    assert_eq!(
        space_field(&cluster, 1, "box", "generation"),
        "1.1",
        "the server did not reattach to the container"
    );
    // The agent's links may still be changing, which ends the sessions on them.
    eventually("a command to run through the home", || {
        let output = cluster.user(1).output("space exec box -- /.knot/agent --version");
        output.stdout.starts_with(b"knot-agent ").then_some(())
    });
    cluster.knot(3, &["space", "delete", "box"]);
    let filter = format!("label=knot.space={}", id.as_str().unwrap());
    let containers =
        Command::new("docker").args(["ps", "--all", "--quiet", "--filter", &filter]).output();
    assert_eq!(containers.unwrap().stdout, b"", "a container remains after the deletion");
    remove_volumes(&created);
}

/// Removes the volumes of a deleted space, which the server would retain for a day.
fn remove_volumes(space: &Value) {
    let label = format!("knot.home={}", space["home_id"].as_str().unwrap());
    for volume in labelled(None, "volume", &label) {
        try_docker(None, &["volume", "rm", &volume]).ok();
    }
}

#[test]
#[ignore = "slow, often"]
fn a_removed_server_is_disconnected_and_rejects_writes() {
    let cluster = DevCluster::start(3);
    let removed = cluster.name(3).to_owned();
    succeeded(knot_server(&["remove", &removed, "--data", path(cluster.directory.path())]));
    for n in [1, 2] {
        eventually("the others to drop the removed server from their lists", || {
            let servers = cluster.json(n, &["server", "ls"]);
            (servers["servers"].as_array().unwrap().len() == 2).then_some(())
        });
    }
    // The removed server keeps its database, but accepts no writes and receives no changes. Other
    // servers may have received what it accepted before it learned of the removal.
    eventually("the removed server to reject writes", || {
        let output = cluster.user(3).output("--no-failover space create x --template shell");
        let message = String::from_utf8(output.stderr).unwrap();
        message.contains("removed from its cluster").then_some(())
    });
    // A new home directory, so that the client sends no causality token: the removed server would
    // reply that it has not caught up.
    let ask_removed = |arguments: &[&str]| -> Option<Value> {
        let mut client = cluster.client(3);
        let client = client.args(["--no-failover", "--json"]).args(arguments);
        let output = client.env("HOME", "/nonexistent").output();
        serde_json::from_slice(&output.unwrap().stdout).ok()
    };
    eventually("the removed server to lose its connections", || {
        let servers = ask_removed(&["server", "ls"])?;
        let live = |server: &&Value| server["state"] == "live" && server["is_self"] == false;
        (servers["servers"].as_array().unwrap().iter().filter(live).count() == 0).then_some(())
    });
    cluster.json(1, &["space", "create", "after", "--template", "shell"]);
    let knows = |listed: &Value| {
        listed["spaces"].as_array().unwrap().iter().any(|space| space["name"] == "after")
    };
    assert!(knows(&cluster.json(2, &["space", "ls"])));
    assert!(!knows(&ask_removed(&["space", "ls"]).unwrap()));
}

#[test]
#[ignore = "slow, often"]
fn dev_continues_an_existing_cluster() {
    let cluster = DevCluster::start(2);
    let before = cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let password = cluster.info["admin"]["password"].clone();
    let directory = cluster.stop();
    let cluster = DevCluster::start_in(directory, 2);
    assert_eq!(cluster.info["admin"]["password"], password);
    assert_eq!(cluster.info["bin"], path(&cluster.directory.path().join("bin")));
    let space = eventually("the space to run again", || {
        let space = cluster.json(2, &["space", "show", "dev"]);
        (space["observed"] == "running" && space["generation"] == "1.2").then_some(space)
    });
    assert_eq!(space["id"], before["id"]);
    assert_eq!(cluster.knot(2, &["space", "exec", "dev", "--", "echo", "again"]), "again\n");
}

#[test]
#[ignore = "slow, often"]
fn dev_stops_and_restarts_the_spaces_of_a_killed_server() {
    let mut cluster = DevCluster::start(2);
    let home = cluster.name(2).to_owned();
    for name in ["dev", "other"] {
        let create = ["space", "create", name, "--template", "shell", "--server", home.as_str()];
        cluster.json(2, &create);
    }
    cluster.json(2, &["space", "start", "dev"]);
    cluster.kill(2);
    let directory = cluster.stop();
    let cluster = DevCluster::start_in(directory, 2);
    // The other server may still show the previous generation.
    eventually("the space to run again", || {
        let is_running = space_field(&cluster, 1, "dev", "observed") == "running";
        (is_running && space_field(&cluster, 1, "dev", "generation") == "1.2").then_some(())
    });
    // `dev` also stops a space that is still starting.
    cluster.json(2, &["space", "start", "other", "--no-wait"]);
    cluster.stop();
}

#[test]
#[ignore = "slow, often"]
fn dev_stops_the_containers_of_a_killed_server() {
    if !have_docker() {
        return;
    }
    let image = EmptyImage::make();
    let mut cluster = DevCluster::start(2);
    cluster.wait_for_platform("docker");
    cluster.apply(
        1,
        &format!("name: box\nplatform: docker\nimage: {}\npersist: volumes\n", image.name()),
    );
    let home = cluster.name(2);
    let create = ["space", "create", "box", "--template", "box", "--server", home, "--start"];
    let created = cluster.json(1, &create);
    let containers = || {
        let filter = format!("label=knot.space={}", created["id"].as_str().unwrap());
        let output = Command::new("docker").args(["ps", "--quiet", "--filter", &filter]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    cluster.kill(2);
    assert_ne!(containers(), "", "the container ended with its server");
    let directory = cluster.stop();
    assert_eq!(containers(), "", "the container is still running");

    let cluster = DevCluster::start_in(directory, 2);
    eventually("the space to run again", || {
        let is_running = space_field(&cluster, 2, "box", "observed") == "running";
        (is_running && space_field(&cluster, 2, "box", "generation") == "1.2").then_some(())
    });
    cluster.knot(2, &["space", "delete", "box"]);
}
