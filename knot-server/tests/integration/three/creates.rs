//! Spaces that are created while servers cannot reach each other.

use std::{
    fs,
    io::{self, Read as _},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    thread,
};

use futures_util::future::join_all;
use knot_test_support::{
    cluster::TestCluster,
    engine::{EmptyImage, have_docker},
    wait::eventually,
};
use serde_json::{Value, json};

use super::{acknowledgements::knot, docker::containers, nomad::SharedNomad};
use crate::{
    api::fixture::{Client, fetch},
    e2e::browser::Browser,
    recovery::volumes::fixture::set_aside,
};

const LOCAL: &str = "name: box\nplatform: local\nvolumes: {data: /data}\n";

fn list(cluster: &TestCluster, n: usize, what: &str) -> Vec<Value> {
    cluster.get(n, &format!("/{what}")).ok()[what].as_array().unwrap().clone()
}

/// Waits until all servers know the template `box`, and have an engine for it.
fn wait_for_template(cluster: &TestCluster, platform: &str) {
    let knows = |n| cluster.get(n, "/templates/box").status.is_success();
    eventually("the template", || (0..3).all(knows).then_some(()));
    cluster.wait_for_platform(platform);
}

fn local_cluster() -> TestCluster {
    let cluster = TestCluster::start();
    cluster.apply(0, LOCAL);
    wait_for_template(&cluster, "local");
    cluster
}

/// Returns which of the first two servers loses if both create a space, and which one wins.
fn loser_and_winner(cluster: &TestCluster) -> [usize; 2] {
    let servers = list(cluster, 0, "servers");
    if servers[0]["id"].as_str() < servers[1]["id"].as_str() { [0, 1] } else { [1, 0] }
}

/// Creates and starts the space `both` on a server. Returns its id.
fn create_on(cluster: &TestCluster, n: usize) -> String {
    let server = &cluster.servers[n].name;
    let space = json!({"name": "both", "template": "box", "start": true, "server": server});
    cluster.create_idempotent(n, "both", &space).ok()["id"].as_str().unwrap().to_owned()
}

fn home_directory(cluster: &TestCluster, n: usize, id: &str) -> PathBuf {
    cluster.servers[n].data.join(format!("spaces/{id}/home"))
}

/// Creates `both` on a server, and writes the server's name into its home directory and its volume.
fn work_on(cluster: &TestCluster, n: usize) -> String {
    let id = create_on(cluster, n);
    cluster.wait_for(n, &id, "observed", "running");
    for file in ["note", "data/note"] {
        fs::write(home_directory(cluster, n, &id).join(file), &cluster.servers[n].name).unwrap();
    }
    id
}

/// Waits until `both` runs only on this home, with the files that were written there.
#[track_caller]
fn wait_for_files(cluster: &TestCluster, id: &str, home: usize) {
    let name = &cluster.servers[home].name;
    for n in (0..3).filter(|n| cluster.servers[*n].is_up()) {
        cluster.wait_for(n, id, "home", name);
    }
    eventually("the space to run once", || {
        let space = cluster.space(home, id);
        let is_current = space["generation"].as_str()?.starts_with(&format!("{}.", space["term"]));
        assert!(!is_current || space["observed"] != "failed", "{space}");
        let runs = is_current && space["observed"] == "running" && space["route"].is_object();
        (runs && cluster.instances(id).len() == 1).then_some(())
    });
    assert_eq!(knot(cluster, home, "space exec both -- cat note data/note").0, name.repeat(2));
}

/// Waits until a server names this one as the only other copy, with all its files. Returns their id.
#[track_caller]
fn wait_for_notice(cluster: &TestCluster, n: usize, other: usize) -> String {
    eventually("the notice about the other copy", || {
        let copies = cluster.space(n, "both")["other_copies"].as_array()?.clone();
        let [copy] = copies.as_slice() else { return None };
        let has_files = copy["files"] == json!(["home directory", "volume data"]);
        (has_files && copy["server"] == *cluster.servers[other].name)
            .then(|| copy["id"].as_str().unwrap().to_owned())
    })
}

#[test]
#[ignore = "slow, often"]
fn keyed_creates_need_no_majority() {
    let mut cluster = TestCluster::start();
    let create = |cluster: &TestCluster, n: usize, situation: &str| {
        for number in 0..5 {
            let name = format!("{situation}-{n}-{number}");
            cluster.create_idempotent(n, &name, &json!({"name": name, "template": "shell"})).ok();
        }
    };
    cluster.isolate(0);
    (0..3).for_each(|n| create(&cluster, n, "two-sides"));
    cluster.isolate(1);
    (0..3).for_each(|n| create(&cluster, n, "three-sides"));
    cluster.kill(1);
    cluster.kill(2);
    create(&cluster, 0, "alone");
    cluster.heal();
    cluster.run(1);
    cluster.run(2);
    eventually("all spaces", || {
        (0..3).all(|n| list(&cluster, n, "spaces").len() == 35).then_some(())
    });
}

/// The others take the dead server for reachable during the first two seconds.
#[test]
#[ignore = "slow, often"]
fn ten_spaces_that_are_created_just_after_a_death_all_start() {
    let mut cluster = TestCluster::start();
    eventually("the template", || {
        cluster.get(1, "/templates/shell").status.is_success().then_some(())
    });
    // These make gamma the emptiest server.
    for (n, server) in ["alpha", "beta"].iter().cycle().take(20).enumerate() {
        let space = json!({"name": format!("idle-{n}"), "template": "shell", "server": server});
        cluster.post(n % 2, "/spaces", space).ok();
    }
    let clients = [0, 1].map(|n| Client::admin(&cluster, n));
    let create = |n: usize| {
        let mut request = clients[n % 2].request(reqwest::Method::POST, "/spaces");
        if n < 6 {
            request = request.header("idempotency-key", n.to_string());
        }
        let space = json!({"name": format!("new-{n}"), "template": "shell", "start": true});
        fetch(request.json(&space))
    };
    cluster.kill(2);
    for response in cluster.block_on(join_all((0..10).map(create))) {
        let space = response.ok();
        assert_ne!(space["home"], "gamma");
        cluster.wait_for(0, space["id"].as_str().unwrap(), "observed", "running");
    }
}

/// The second server learns of the space only through the third one, and is asked right away.
#[test]
#[ignore = "slow, often"]
fn a_repeated_request_finds_the_space_before_it_has_arrived() {
    let cluster = TestCluster::start();
    cluster.set_blocked(0, 1, true);
    for name in ["one", "two", "three"] {
        let space = json!({"name": name, "template": "shell"});
        let request = Client::admin(&cluster, 0).request(reqwest::Method::POST, "/spaces");
        let request = request.header("idempotency-key", name).header("prefer", "knot-copies=2");
        assert_eq!(
            cluster.block_on(async { request.json(&space).send().await }).unwrap().status(),
            201
        );
        assert_eq!(cluster.create_idempotent(1, name, &space).status, 200);
    }
}

#[test]
fn the_command_repeats_a_create_whose_response_is_lost() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    let (proxy, server) = (TcpListener::bind("127.0.0.1:0").unwrap(), cluster.http(0));
    let url = format!("http://{}", proxy.local_addr().unwrap());
    thread::spawn(move || {
        for (number, client) in proxy.incoming().flatten().take(2).enumerate() {
            let mut upstream = TcpStream::connect(server).unwrap();
            let (mut from, mut to) = (client.try_clone().unwrap(), upstream.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to));
            if number == 0 {
                upstream.read_exact(&mut [0]).unwrap();
                client.shutdown(std::net::Shutdown::Both).unwrap();
            } else {
                io::copy(&mut upstream, &mut &client).ok();
            }
        }
    });
    knot(&cluster, 0, &format!("--url {url} space create dev --template shell"));
    assert_eq!(list(&cluster, 0, "spaces").len(), 1);
}

#[test]
#[ignore = "slow, often"]
fn one_key_is_accepted_on_both_sides_and_both_copies_run() {
    let cluster = local_cluster();
    let [loser, winner] = loser_and_winner(&cluster);
    cluster.isolate(0);
    // The loser writes the volume's document last.
    let id = work_on(&cluster, winner);
    assert_eq!(work_on(&cluster, loser), id);
    assert_eq!(cluster.instances(&id).len(), 2);
    cluster.heal();
    wait_for_files(&cluster, &id, winner);
    let [lost, won] = [loser, winner].map(|n| &*cluster.servers[n].name);
    eventually("the volume to follow the space", || {
        let volumes = list(&cluster, 2, "volumes");
        let places: Vec<_> =
            volumes.iter().map(|one| json!([one["state"], one["server"]])).collect();
        (places == [json!(["present", won])]).then_some(())
    });
    let copy = wait_for_notice(&cluster, 2, loser);
    let disks = eventually("the set of the other copy", || {
        let all = set_aside(&cluster.get(2, "/spaces/both/backups").ok());
        (all.len() == 2 && all.iter().all(|one| one["set"]["id"] == copy)).then_some(all)
    });
    assert_eq!(disks[0]["set"]["reason"], "created-twice");
    let volume = format!("volumes/{}/data/note", disks[1]["engine_id"].as_str().unwrap());
    let files =
        [volume, format!("archive/{id}-1/note")].map(|file| cluster.servers[loser].data.join(file));
    for file in &files {
        assert_eq!(eventually("the archive", || fs::read_to_string(file).ok()), lost);
    }
    let (shown, _) = knot(&cluster, 2, "space show both");
    assert!(shown.contains(&format!("knot backup restore both --backup {copy:.12}")), "{shown}");
    assert!(!shown.contains("Conflict"), "{shown}");
    knot(&cluster, 2, &format!("backup rm both {copy}"));
    eventually("the files to go", || files.iter().all(|file| !file.exists()).then_some(()));
    assert_eq!(cluster.space(2, &id)["other_copies"], Value::Null);
}

/// The cluster has no backup store.
#[test]
#[ignore = "slow, often"]
fn the_copy_in_which_the_user_worked_loses() {
    let cluster = local_cluster();
    let [loser, winner] = loser_and_winner(&cluster);
    cluster.isolate(0);
    let id = work_on(&cluster, loser);
    work_on(&cluster, winner);
    cluster.heal();
    cluster.wait_until_connected();
    let copy = wait_for_notice(&cluster, 2, loser);
    knot(&cluster, 2, &format!("backup restore both --backup {copy}"));
    wait_for_files(&cluster, &id, loser);

    // The files that have made way are offered in turn.
    wait_for_notice(&cluster, 2, winner);
    let Some(mut browser) = cluster.block_on(Browser::start()) else { return };
    cluster.block_on(async {
        let headers = json!({"headers": {"authorization": format!("Bearer {}", cluster.token())}});
        browser.call("Network.enable", json!({})).await;
        browser.call("Network.setExtraHTTPHeaders", headers).await;
        browser.open(&format!("http://{}/spaces/both", cluster.http(2))).await;
        browser.loaded("#notices [data-ask=ask-restore-copy] button").await;
        browser.until("notices.innerText.includes('home directory, volume data')").await;
        browser.screenshot("other-copy.png").await;
        browser.click("#notices [data-ask=ask-restore-copy] button").await;
        browser.click("#ask-restore-copy[open] [value=go]").await;
        browser.until("said.innerText.includes('continues with the files')").await;
    });
    wait_for_files(&cluster, &id, winner);
}

#[test]
#[ignore = "slow, often"]
fn a_loser_that_is_down_while_the_partition_heals_archives_and_backs_up_its_files_later() {
    let mut cluster = local_cluster();
    cluster.set_up_store();
    let [loser, winner] = loser_and_winner(&cluster);
    cluster.isolate(winner);
    let id = work_on(&cluster, loser);
    work_on(&cluster, winner);
    cluster.wait_for(2, &id, "observed", "running");
    cluster.kill(loser);
    cluster.heal();
    let copy = wait_for_notice(&cluster, winner, loser);
    let restore = format!("/spaces/both/backups/{copy}/restore");
    cluster.post(winner, &restore, json!({})).problem("upstream_failed");
    // The loser's agent still runs, but no server leads to it.
    assert_eq!(cluster.instances(&id).len(), 2);
    eventually("a command to reach the winner", || {
        let output = cluster.user(2).output("space exec both -- cat note");
        (output.stdout == cluster.servers[winner].name.as_bytes()).then_some(())
    });

    cluster.run(loser);
    wait_for_files(&cluster, &id, winner);
    let backup = eventually("a backup of the archives", || {
        let backups = cluster.get(2, "/spaces/both/backups").ok()["backups"].as_array()?.clone();
        backups.into_iter().find(|backup| backup["reason"] == "archived")
    });
    // A backup can be restored into a new space without a majority, too.
    cluster.isolate(2);
    let backup = backup["id"].as_str().unwrap();
    knot(&cluster, 2, &format!("backup restore both --backup {backup} --new other"));
    let (files, _) = knot(&cluster, 2, "space exec other -- cat note data/note");
    assert_eq!(files, cluster.servers[loser].name.repeat(2));
}

#[test]
#[ignore = "slow, often"]
fn a_keyed_space_is_deleted_on_one_side_and_created_again_on_the_other() {
    const NO_RETENTION: &str = "volume_retention_hours = 0\n";
    let mut cluster = TestCluster::start_custom(3, |n, server| {
        server.settings.insert_str(0, if n == 0 { NO_RETENTION } else { "" });
    });
    cluster.apply(0, LOCAL);
    wait_for_template(&cluster, "local");
    cluster.isolate(0);
    let id = work_on(&cluster, 0);
    cluster.delete_space(0, &id).ok();
    eventually("the first volume to go", || list(&cluster, 0, "volumes").is_empty().then_some(()));
    work_on(&cluster, 1);
    let file = home_directory(&cluster, 1, &id).join("data/note").canonicalize().unwrap();
    cluster.heal();
    eventually("the deletion to win", || {
        let is_gone =
            |n| list(&cluster, n, "spaces").is_empty() && list(&cluster, n, "volumes").is_empty();
        ((0..3).all(is_gone) && cluster.instances(&id).is_empty()).then_some(())
    });
    // Each of these volumes shows that the second home has gone through its volumes once more.
    for name in ["one", "two"] {
        cluster
            .post(1, "/volumes", json!({"name": name, "server": "beta", "platform": "local"}))
            .ok();
        eventually("the new volume", || {
            list(&cluster, 1, "volumes").iter().all(|one| one["state"] == "present").then_some(())
        });
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "beta");
    cluster.kill(1);
    cluster.servers[1].settings.insert_str(0, NO_RETENTION);
    cluster.servers[1].write_config();
    cluster.run(1);
    eventually("the second volume to go", || (!file.exists()).then_some(()));
}

/// Lets the loser run a space on an engine that all servers share, and checks that the winner takes
/// it over with the same volume. Returns the space's id.
fn take_over_on_a_shared_engine(cluster: &TestCluster, platform: &str) -> String {
    wait_for_template(cluster, platform);
    let [loser, winner] = loser_and_winner(cluster);
    cluster.isolate(0);
    let id = create_on(cluster, loser);
    cluster.wait_for(loser, &id, "observed", "running");
    let volume = list(cluster, loser, "volumes")[0]["engine_id"].clone();
    create_on(cluster, winner);
    eventually("the engine to turn the second copy away", || {
        cluster.space(winner, &id)["cause"].as_str().map(drop)
    });
    cluster.heal();
    let home = &cluster.servers[winner].name;
    for n in 0..3 {
        eventually("the winner to run the space", || {
            let space = cluster.space(n, &id);
            let runs =
                space["observed"] == "running" && space["generation"].as_str()?.starts_with("2.");
            (runs && space["home"] == **home).then_some(())
        });
    }
    let volumes = list(cluster, winner, "volumes");
    assert_eq!((volumes.len(), &volumes[0]["engine_id"]), (1, &volume));
    assert_eq!((&volumes[0]["server"], &volumes[0]["state"]), (&json!(home), &json!("present")));
    assert_eq!(cluster.space(winner, &id)["other_copies"], Value::Null);
    id
}

#[test]
#[ignore = "slow"]
fn the_winner_takes_the_volume_over_on_a_shared_nomad() {
    let Some(nomad) = SharedNomad::start() else { return };
    let cluster = nomad.start_cluster_with("volumes: {data: /data}");
    take_over_on_a_shared_engine(&cluster, "nomad");
}

#[test]
#[ignore = "slow, often"]
fn the_winner_takes_the_volume_over_on_a_shared_docker() {
    if !have_docker() {
        return;
    }
    let image = EmptyImage::make();
    let cluster = TestCluster::start_with("volume_retention_hours = 0\n");
    let image_name = image.name();
    cluster.apply(
        0,
        &format!("name: box\nplatform: docker\nimage: {image_name}\npersist: volumes\nvolumes: {{data: /data}}\n"),
    );
    let id = take_over_on_a_shared_engine(&cluster, "docker");
    assert_eq!(containers(&id).len(), 1);
    cluster.delete_space(0, &id).ok();
    eventually("the container and the volume to go", || {
        (containers(&id).is_empty() && list(&cluster, 0, "volumes").is_empty()).then_some(())
    });
}
