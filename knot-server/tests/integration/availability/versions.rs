//! Servers of this version next to a build from the future, which `.ci/future` creates.

use std::{fs, path::Path, time::Duration};

use knot_test_support::{cluster::TestCluster, engine::have};
use serde_json::json;

use super::{Damage as _, load::Load};
use crate::api::fixture::Client;

/// Starts a cluster in which only `beta` has this version.
fn mixed_cluster() -> Option<TestCluster> {
    let future = format!("{}-future", crate::SERVER);
    have("the result of .ci/future", Path::new(&future).exists()).then(|| {
        TestCluster::start_custom(3, |n, server| {
            if n != 1 {
                server.program = vec![future.clone()];
            }
        })
    })
}

#[test]
#[ignore = "run it with `.ci/release future`"]
fn unknown_frame() {
    let Some(cluster) = mixed_cluster() else { return };
    for (name, home, through) in [("new", 0, 1), ("old", 1, 0)] {
        cluster.create_running_space(name, home);
        cluster.wait_for(through, name, "observed", "running");
        cluster.get(through, &format!("/spaces/{name}/usage")).ok();
        cluster.knot(through, &["space", "exec", name, "--", "true"]);
    }
    cluster.wait_for_doctor(0, "older agents: old");
    cluster.wait_for_doctor(1, "different versions");
    assert!(!cluster.servers[1].log().contains("newer version"), "an unknown frame ended a link");
}

#[test]
#[ignore = "run it with `.ci/release future`"]
fn old_server_between() {
    let Some(mut cluster) = mixed_cluster() else { return };
    cluster.set_blocked(0, 2, true);
    cluster.apply(0, "name: novel\nplatform: local\n");
    // The older server lacks what the template needs.
    let create = |server| {
        cluster.post(
            0,
            "/spaces",
            json!({"name": "dev", "template": "novel", "server": server, "start": true}),
        )
    };
    create("beta").problem("no_engine");
    create("alpha").ok();
    cluster.wait_for(2, "dev", "observed", "running");
    cluster.servers[0].stop();
    cluster.servers[2].stop();
    let query = "SELECT group_concat(hex(bytes) ORDER BY bytes) FROM (
        SELECT bytes FROM changes JOIN documents ON key = document WHERE kind IN ('template', 'space')
        UNION SELECT body FROM records WHERE kind = 'space')";
    let [first, last]: [String; 2] = [0, 2]
        .map(|n| cluster.servers[n].database().query_row(query, [], |row| row.get(0)).unwrap());
    assert!(first == last);
}

#[test]
#[ignore = "run it with `.ci/release future`"]
fn page_of_two_releases() {
    let Some(cluster) = mixed_cluster() else { return };
    let get = |n, path: &str| cluster.fetch(&format!("http://{}{path}", cluster.http(n))).unwrap();
    let scripts = [0, 1].map(|n| {
        let page = get(n, "/sign-in").1;
        let path = page.split('"').find(|part| part.ends_with("/times.js")).unwrap();
        assert_eq!(get(1 - n, path), get(n, path));
        get(n, path)
    });
    assert_ne!(scripts[0], scripts[1]);
}

#[test]
#[ignore = "run it with `.ci/release future`"]
fn servers_are_upgraded_and_downgraded_under_load() {
    let Some(mut cluster) = mixed_cluster() else { return };
    let spaces =
        [("new", 0), ("old", 1)].map(|(name, home)| cluster.create_running_space(name, home));
    let load = Load::start(&cluster, &Client::admin(&cluster, 2), Duration::from_millis(100));
    let programs = [1, 0].map(|n| cluster.servers[n].program.clone());
    for (n, program) in programs.into_iter().enumerate() {
        cluster.servers[n].stop();
        cluster.servers[n].program = program;
        cluster.run(n);
        assert_eq!(load.failures(), [""; 0]);
        assert_eq!(cluster.wait_for(n, &spaces[n], "observed", "running")["generation"], "1.1");
    }
    load.verify(&cluster, &[0, 1]);
}

#[test]
fn refused_downgrade() {
    let mut cluster = TestCluster::start_custom(1, |_, _| ());
    let server = &mut cluster.servers[0];
    server.kill();
    let database = server.database();
    database
        .set_db_config(rusqlite::config::DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)
        .unwrap();
    database.pragma_update(None, "user_version", 1_000).unwrap();
    drop(database);
    let files = || {
        let entries = fs::read_dir(&server.data).unwrap().flatten();
        entries.map(|file| (file.file_name(), fs::read(file.path()).ok())).collect::<Vec<_>>()
    };
    let before = files();
    assert!(server.try_command(&["run"]).unwrap_err().contains("run the version that wrote it"));
    assert!(files() == before);
}
