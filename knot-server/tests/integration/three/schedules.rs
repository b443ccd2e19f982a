//! Tests of failure schedules with real servers. Most tests have the name of their schedule.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use knot_test_support::{
    cluster::TestCluster, commands::succeeded, files::path, programs::knot_server, wait::eventually,
};

use crate::recovery::volumes::fixture::set_aside;

const EMPTY: &str = "empty";

fn single_instance(cluster: &TestCluster, id: &str) -> (String, String) {
    let instances = cluster.instances(id);
    assert_eq!(instances.len(), 1, "{instances:?}");
    instances.into_iter().next().unwrap()
}

/// Waits until exactly one instance of a space is running, and returns its home and generation.
fn wait_for_single_instance(cluster: &TestCluster, id: &str) -> (String, String) {
    eventually("a single instance", || (cluster.instances(id).len() == 1).then_some(()));
    single_instance(cluster, id)
}

/// Both sides of a partition start a stopped space: it has one home and one container.
#[test]
#[ignore = "slow, often"]
fn double_start() {
    let cluster = TestCluster::start();
    let request = json!({"name": "dev", "template": "shell", "server": "alpha"});
    let id = cluster.post(0, "/spaces", request).ok()["id"].as_str().unwrap().to_owned();
    cluster.wait_for_space(1, &id);
    cluster.isolate(0);
    cluster.start_space(0, &id).ok();
    let response = cluster.start_space(1, &id).ok();
    // The other side reports that the home is unreachable, and chooses no other.
    assert_eq!(
        (&response["observed"], &response["home"]),
        (&json!("unreachable"), &json!("alpha"))
    );
    assert!(response["since"].is_string(), "{response}");
    cluster.wait_for(0, &id, "observed", "running");
    cluster.heal();
    for n in 0..3 {
        let space = cluster.wait_for(n, &id, "observed", "running");
        assert_eq!((&space["home"], &space["term"]), (&json!("alpha"), &json!(1)));
        assert_eq!(space["generation"], "1.1", "both requests must cause a single start");
    }
    single_instance(&cluster, &id);
}

/// A space is recovered while its home is alive on the other side of a partition.
#[test]
#[ignore = "slow, often"]
fn recover_behind_cut() {
    let cluster = TestCluster::start();
    cluster.try_request(0, Method::GET, "/me", None).unwrap().ok();
    let id = cluster.create_running_space("dev", 0);
    cluster.wait_for(2, &id, "observed", "running");
    let home = cluster.servers[0].data.join(format!("spaces/{id}/home"));
    fs::write(home.join("precious"), "work").unwrap();
    // While the home responds, a recovery needs `force`. Data that cannot follow must be given up
    // explicitly.
    let recover = format!("/spaces/{id}/recover");
    let message = cluster.post(2, &recover, json!({"server": "gamma"})).problem("home_reachable");
    assert!(message.contains("run on both servers"), "{message}");
    cluster.isolate(0);
    let message =
        cluster.post(2, &recover, json!({"server": "gamma"})).problem("volumes_not_movable");
    assert!(message.contains("its home directory"), "{message}");
    let response = cluster.post(2, &format!("/spaces/{id}/move"), json!({"server": "gamma"}));
    response.problem("home_unreachable");
    let response = cluster.post(
        2,
        &format!("/spaces/{id}/move"),
        json!({"server": "gamma", "volumes": EMPTY}),
    );
    response.problem("home_unreachable");

    let request = json!({"server": "gamma", "volumes": EMPTY});
    let recovered = cluster.post(2, &recover, request).ok();
    assert_eq!((&recovered["home"], &recovered["term"]), (&json!("gamma"), &json!(2)));
    cluster.wait_for(2, &id, "observed", "running");
    // The old instance runs until its home learns of the recovery. Until then, each side shows its
    // own.
    assert_eq!(cluster.instances(&id).len(), 2);
    assert_eq!(cluster.space(0, &id)["generation"], "1.1");

    cluster.heal();
    let (_, generation) = wait_for_single_instance(&cluster, &id);
    assert_eq!(generation, "2.1");
    for n in 0..3 {
        cluster.wait_for(n, &id, "home", "gamma");
        let space = cluster.wait_for(n, &id, "observed", "running");
        assert_eq!(space["generation"], "2.1", "the status must be that of the new home");
    }
    // The old home archives its data. It neither attaches nor deletes it.
    let archived = cluster.servers[0].data.join(format!("archive/{id}-1/precious"));
    eventually("the old data to be archived", || archived.exists().then_some(()));
    assert_eq!(fs::read_to_string(&archived).unwrap(), "work");
    cluster.wait_until_connected();
    let moved = json!({"server": "alpha", "volumes": EMPTY});
    cluster.post(1, &format!("/spaces/{id}/move"), moved).ok();
    eventually("the space to run on its old home", || {
        let space = cluster.space(0, &id);
        let moved = space["generation"].as_str()?.starts_with("3.");
        (moved && space["observed"] == "running").then_some(())
    });
    assert!(!home.join("precious").exists(), "the archived data was attached without a request");
    assert_eq!(fs::read_to_string(&archived).unwrap(), "work");
    assert_eq!(single_instance(&cluster, &id).1.split('.').next(), Some("3"));
}

/// A home is down while its space is recovered. After its restart, it must not start the space.
#[test]
#[ignore = "slow, often"]
fn a_restarted_home_learns_of_a_recovery_before_it_starts_the_space() {
    let mut cluster = TestCluster::start();
    let id = cluster.create_running_space("dev", 0);
    cluster.wait_for_space(2, &id);
    cluster.kill(0);
    eventually("the recovery to be accepted", || {
        let response = cluster.post(
            2,
            &format!("/spaces/{id}/recover"),
            json!({"server": "gamma", "volumes": EMPTY}),
        );
        response.status.is_success().then_some(())
    });
    cluster.wait_for(2, &id, "observed", "running");
    cluster.run(0);
    let (_, generation) = wait_for_single_instance(&cluster, &id);
    assert_eq!(generation, "2.1");
    assert_eq!(cluster.wait_for(0, &id, "observed", "running")["home"], "gamma");
}

/// A template's volume is archived when its space moves without it. It is listed, and deleted on
/// request.
#[test]
#[ignore = "slow, often"]
fn an_archived_volume_is_listed_and_can_be_discarded() {
    let cluster = TestCluster::start();
    let file = "name: data\nplatform: local\nvolumes:\n  work: /work\n";
    cluster.apply(0, file);
    let id = cluster.create_space("dev", "data", 0);
    cluster.wait_for(0, &id, "observed", "running");
    fs::write(cluster.servers[0].data.join(format!("spaces/{id}/home/work/kept")), "x").unwrap();
    let volume = eventually("the volume to be listed", || volume_in_state(&cluster, 1, "present"));
    // With `volumes: empty`, the space gets new volumes instead of copies.
    let path = format!("/spaces/{id}/move");
    cluster.post(1, &path, json!({"server": "beta", "volumes": EMPTY})).ok();
    cluster.wait_for(1, &id, "home", "beta");
    cluster.wait_for(1, &id, "observed", "running");
    let listed = |n: usize| set_aside(&cluster.get(n, "/spaces/dev/backups").ok());
    let [home, archived]: [Value; 2] =
        eventually("the set to be listed", || listed(2).try_into().ok());
    assert_eq!(home["set"]["id"], archived["set"]["id"]);
    assert_eq!(
        (&archived["set"]["keeper"], &archived["engine_id"]),
        (&json!("alpha"), &volume["engine_id"])
    );
    let new = eventually("the new volume to be listed", || {
        volume_in_state(&cluster, 2, "present").filter(|new| new["server"] == "beta")
    });
    assert_ne!(new["engine_id"], volume["engine_id"]);
    let old = volume["engine_id"].as_str().unwrap();
    let archived_file = cluster.servers[0].data.join(format!("volumes/{old}/data/kept"));
    assert!(archived_file.exists());
    let archived_home = cluster.servers[0].data.join(format!("archive/{id}-1"));
    assert!(archived_home.exists());
    cluster.knot(2, &format!("backup rm dev {}", archived["set"]["id"].as_str().unwrap()));
    eventually("the files to be deleted", || {
        (!archived_file.exists() && !archived_home.exists()).then_some(())
    });
    eventually("the set to disappear from the list", || listed(1).is_empty().then_some(()));
}

fn volume_in_state(cluster: &TestCluster, n: usize, state: &str) -> Option<Value> {
    let listed = cluster.get(n, "/volumes").ok();
    let rows = listed["volumes"].as_array()?.clone();
    rows.into_iter().find(|volume| volume["state"] == state)
}

/// Both sides of a partition restart a space: the generation never falls, and no restart happens
/// twice.
#[test]
#[ignore = "slow, often"]
fn generation() {
    let cluster = TestCluster::start();
    let id = cluster.create_running_space("dev", 0);
    cluster.wait_for(1, &id, "generation", "1.1");
    cluster.isolate(0);
    cluster.restart_space(1, &id).ok();
    cluster.restart_space(1, &id).ok();
    cluster.restart_space(0, &id).ok();
    cluster.wait_for(0, &id, "generation", "1.2");
    cluster.wait_for(0, &id, "observed", "running");
    cluster.restart_space(0, &id).ok();
    cluster.wait_for(0, &id, "generation", "1.3");
    cluster.heal();
    cluster.wait_until_connected();
    // The restarts from the other side named a generation that has already ended.
    for n in 0..3 {
        cluster.wait_for(n, &id, "generation", "1.3");
        cluster.wait_for(n, &id, "observed", "running");
    }
    assert_eq!(single_instance(&cluster, &id).1, "1.3");
}

/// A template is edited on one server, and a restart is requested on another, while the home has
/// not received the edit yet.
#[test]
#[ignore = "slow, often"]
fn restart_through_other() {
    let cluster = TestCluster::start();
    let id = cluster.create_running_space("dev", 2);
    cluster.wait_for_space(0, &id);
    cluster.wait_for(1, &id, "observed", "running");
    let before = cluster.space(1, &id)["config_hash"].clone();
    cluster.set_blocked(0, 2, true);
    cluster.apply(0, "name: shell\ngroups: all\nplatform: local\nenvironment:\n  COLOUR: blue\n");
    eventually("the other server to receive the edit", || {
        (cluster.space(1, &id)["update_available"] == true).then_some(())
    });
    cluster.restart_space(1, &id).ok();
    let space = cluster.wait_for(2, &id, "generation", "1.2");
    assert_ne!(space["config_hash"], before);
    cluster.heal();
    cluster.wait_for(0, &id, "observed", "running");
}

/// A deletion wins over a concurrent start.
#[test]
#[ignore = "slow, often"]
fn delete_against_start() {
    let cluster = TestCluster::start();
    let id = cluster.create_running_space("dev", 0);
    cluster.wait_for_space(1, &id);
    cluster.isolate(1);
    cluster.stop_space(1, &id).ok();
    let edit =
        cluster.try_request(1, Method::PATCH, &format!("/spaces/{id}"), Some(json!({"note": "x"})));
    edit.unwrap().ok();
    cluster.start_space(1, &id).ok();
    cluster.delete_space(0, &id);
    eventually("all instances to stop", || cluster.instances(&id).is_empty().then_some(()));
    cluster.heal();
    cluster.wait_until_connected();
    for n in 0..3 {
        eventually("every server to drop the space", || {
            (cluster.get(n, &format!("/spaces/{id}")).status == 404).then_some(())
        });
    }
    assert!(cluster.instances(&id).is_empty());
}

/// A server with a restored database acts on no engine until it has caught up with a peer, or an
/// operator confirms that there is none.
#[test]
#[ignore = "slow, often"]
fn old_data_fencing() {
    let mut cluster = TestCluster::start();
    let old = cluster.create_running_space("old", 0);
    // The backup is older than the restart of one space and the creation of another.
    let backup = cluster.path("saved.db");
    cluster.kill(0);
    copy_database(&cluster.servers[0].data, &backup);
    cluster.run(0);
    cluster.wait_for(0, &old, "observed", "running");
    cluster.restart_space(0, &old).ok();
    cluster.wait_for(0, &old, "generation", "1.2");
    cluster.wait_for(0, &old, "observed", "running");
    let new = cluster.create_running_space("new", 0);
    let (old_instance, new_instance) =
        (single_instance(&cluster, &old), single_instance(&cluster, &new));

    // The server starts from the backup, and reaches no peer.
    cluster.kill(0);
    restore_database(&backup, &cluster.servers[0].data);
    crate::three::run_restored(&mut cluster, 0);
    cluster.sign_in_as_operator(0);
    cluster.stop_space(0, &old).ok();
    // Once the server publishes its platforms, it has read the state of both spaces from its
    // engine.
    eventually("the server to read the state of its engine", || {
        let servers = cluster.get(0, "/servers").ok();
        let own =
            servers["servers"].as_array()?.iter().find(|server| server["is_self"] == true)?.clone();
        own["platforms"].as_array()?.contains(&json!("local")).then_some(())
    });
    eventually("the server to report why it waits", || {
        let cause = cluster.space(0, &old)["cause"].clone();
        cause.as_str()?.contains("alpha is waiting: its data was restored").then_some(())
    });
    assert_eq!(
        single_instance(&cluster, &old),
        old_instance,
        "the restored server stopped a space"
    );
    assert_eq!(
        single_instance(&cluster, &new),
        new_instance,
        "the restored server touched a space that it does not know"
    );
    // Once the server reaches a peer, it catches up. Then it follows the newest request, which is
    // the stop.
    cluster.heal();
    let stopped = cluster.wait_for(0, &old, "observed", "stopped");
    assert!(!stopped["cause"].as_str().unwrap_or_default().contains("is waiting"), "{stopped}");
    cluster.wait_for(0, &new, "observed", "running");
    assert_eq!(single_instance(&cluster, &new), new_instance);
    let marker = cluster.servers[0].data.join("restored");
    eventually("the marker file to be deleted", || (!marker.exists()).then_some(()));
}

/// A restored server without peers acts once an operator confirms its data.
#[test]
#[ignore = "slow, often"]
fn a_restored_server_acts_after_trust_data() {
    let mut cluster = TestCluster::start();
    let id = cluster.create_running_space("dev", 0);
    cluster.kill(0);
    crate::three::run_restored(&mut cluster, 0);
    cluster.sign_in_as_operator(0);
    cluster.stop_space(0, &id).ok();
    let instance = single_instance(&cluster, &id);
    succeeded(knot_server(&["trust-data", "--data", path(&cluster.servers[0].data)]));
    eventually("the server to stop the space", || cluster.instances(&id).is_empty().then_some(()));
    assert_eq!(instance.1, "1.1");
}

fn copy_database(from: &std::path::Path, to: &std::path::Path) {
    for end in ["", "-wal"] {
        let file = from.join(format!("knot.db{end}"));
        if file.exists() {
            fs::copy(file, format!("{}{end}", path(to))).unwrap();
        }
    }
}

fn restore_database(from: &std::path::Path, to: &std::path::Path) {
    for end in ["", "-wal", "-shm"] {
        fs::remove_file(to.join(format!("knot.db{end}"))).ok();
        let saved = format!("{}{end}", path(from));
        if std::path::Path::new(&saved).exists() {
            fs::copy(saved, to.join(format!("knot.db{end}"))).unwrap();
        }
    }
}

/// Two spaces are called `dev`. The older one is deleted, and the client retries the deletion.
#[test]
#[ignore = "slow, often"]
fn name_retry() {
    let cluster = TestCluster::start();
    cluster.isolate(0);
    let request = json!({"name": "dev", "template": "shell"});
    let older = cluster.post(0, "/spaces", request.clone()).ok()["id"].as_str().unwrap().to_owned();
    let younger = cluster.post(1, "/spaces", request).ok()["id"].as_str().unwrap().to_owned();
    cluster.heal();
    for n in 0..3 {
        cluster.wait_for_space(n, &younger);
    }
    cluster.wait_for_space(1, &older);
    let deleted = cluster.delete_space(1, &older);
    // The retry goes to a server that may know only the tombstone of the older space.
    let retry = cluster.request(2, Method::DELETE, "/spaces/dev");
    let retry =
        cluster.send(retry.header("knot-causality-token", &deleted.causality_token)).unwrap();
    let message = retry.problem("ambiguous_name");
    assert!(message.contains(&younger), "{message}");
    cluster.wait_for(0, &younger, "name", "dev");
}

/// A request to create a space is retried through another server, without and with a partition.
#[test]
#[ignore = "slow, often"]
fn same_natural_key() {
    let cluster = TestCluster::start();
    let request = json!({"name": "dev", "template": "shell", "start": true});
    let first = cluster.create_idempotent(0, "one", &request).ok();
    let id = first["id"].as_str().unwrap().to_owned();
    cluster.wait_for_space(1, &id);
    let retry = cluster.create_idempotent(1, "one", &request);
    assert_eq!((retry.status.as_u16(), &retry.body["id"]), (200, &first["id"]));
    // Both sides of the partition receive a new request, and both create the space.
    cluster.isolate(0);
    let other = json!({"name": "other", "template": "shell", "start": true});
    let [first, second] = [0, 1].map(|n| cluster.create_idempotent(n, "two", &other).ok());
    assert_eq!(first["id"], second["id"]);
    let id = first["id"].as_str().unwrap().to_owned();
    cluster.heal();
    for n in 0..3 {
        cluster.wait_for(n, &id, "observed", "running");
    }
    wait_for_single_instance(&cluster, &id);
    let spaces = cluster.get(2, "/spaces").ok();
    assert_eq!(spaces["spaces"].as_array().unwrap().len(), 2);
}

/// A volume that a user attaches is mounted from the next start. A template's volume that is marked
/// `keep` outlives its space.
#[test]
#[ignore = "slow, often"]
fn volumes_can_be_attached_and_kept_and_orphans_are_listed() {
    let cluster =
        TestCluster::start_with("volume_retention_hours = 0\n[docker]\nenabled = false\n");
    cluster.apply(1, "name: data\nplatform: local\nvolumes:\n  work: /work\n");
    let request = json!({"name": "cache", "server": "alpha", "platform": "local"});
    let cache = eventually("the new volume to be accepted", || {
        let response = cluster.post(2, "/volumes", request.clone());
        response.status.is_success().then(|| response.body["id"].as_str().unwrap().to_owned())
    });
    let directory = cluster.servers[0].data.join(format!("volumes/{cache}/data"));
    eventually("the new volume to exist", || directory.exists().then_some(()));
    fs::write(directory.join("warm"), "x").unwrap();
    let request = json!({"name": "dev", "template": "data", "start": true, "server": "alpha"});
    let id = eventually("the template", || {
        let response = cluster.post(0, "/spaces", request.clone());
        response.status.is_success().then(|| response.body["id"].as_str().unwrap().to_owned())
    });
    cluster.wait_for(0, &id, "observed", "running");
    let attach = format!("/volumes/{cache}/attach");
    let request = json!({"space": id, "path": "/cache"});
    eventually("the volume to be attached", || {
        cluster.post(1, &attach, request.clone()).status.is_success().then_some(())
    });
    let mounted_file = cluster.servers[0].data.join(format!("spaces/{id}/home/cache/warm"));
    assert!(!mounted_file.exists(), "the volume was mounted before the next start");
    eventually("the home to receive the change", || {
        (cluster.get(0, "/volumes").ok()["volumes"]
            .as_array()?
            .iter()
            .any(|volume| volume["path"] == "/cache"))
        .then_some(())
    });
    cluster.restart_space(0, &id).ok();
    cluster.wait_for(0, &id, "generation", "1.2");
    cluster.wait_for(0, &id, "observed", "running");
    assert!(mounted_file.exists());
    // A volume without a document is listed as an orphan, and not deleted.
    let orphan = uuid::Uuid::new_v4();
    let (volume_directory, orphan_directory) =
        (directory.parent().unwrap(), cluster.servers[0].data.join(format!("volumes/{orphan}")));
    fs::create_dir_all(orphan_directory.join("data")).unwrap();
    let labels = fs::read_to_string(volume_directory.join("labels.json")).unwrap();
    fs::write(orphan_directory.join("labels.json"), labels.replace(&cache, &orphan.to_string()))
        .unwrap();
    let orphans = eventually("the orphan to be listed", || {
        let orphans = cluster.get(2, "/volumes").ok()["orphans"].clone();
        (orphans != json!([])).then_some(orphans)
    });
    let expected =
        json!([{"server": "alpha", "platform": "local", "engine_id": format!("volumes/{orphan}")}]);
    assert_eq!(orphans, expected);

    let work = volume_named(&cluster, 0, "work").unwrap();
    let engine_id = work["engine_id"].as_str().unwrap().to_owned();
    let edit = format!("/volumes/{}", work["id"].as_str().unwrap());
    cluster.try_request(1, Method::PATCH, &edit, Some(json!({"keep": true}))).unwrap().ok();
    eventually("the home to receive the change", || {
        (volume_named(&cluster, 0, "work")?["keep"] == true).then_some(())
    });
    cluster.delete_space(0, &id);
    for name in ["work", "cache"] {
        eventually("both volumes to remain without a space", || {
            let volume = volume_named(&cluster, 2, name)?;
            (volume["space"] == "" && volume["state"] == "present").then_some(())
        });
    }
    assert_eq!(volume_named(&cluster, 2, "work").unwrap()["engine_id"], engine_id.as_str());
    assert!(directory.join("warm").exists() && orphan_directory.exists());
    cluster.try_request(2, Method::DELETE, &format!("/volumes/{cache}"), None).unwrap();
    eventually("the volume to be deleted", || (!directory.exists()).then_some(()));
}

fn volume_named(cluster: &TestCluster, n: usize, name: &str) -> Option<Value> {
    let listed = cluster.get(n, "/volumes").ok();
    listed["volumes"].as_array()?.iter().find(|volume| volume["name"] == name).cloned()
}
