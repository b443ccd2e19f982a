//! The archives of a space count for its owner, and end with its retention.

use std::{fs, path::PathBuf};

use knot_test_support::{cluster::TestCluster, wait::eventually};
use serde_json::{Value, json};

use crate::recovery::volumes::fixture::set_aside;

const TEMPLATE: &str = "name: box\nplatform: local\nvolumes: {a: /a, b: /b, c: /c}\n";

/// Starts two servers that keep volumes for these hours, and a space on the first. It has 2 MiB in its home
/// directory and in each volume. Returns the space's id.
fn start(retentions: [u32; 2]) -> (TestCluster, String) {
    let cluster = TestCluster::start_custom(2, |n, server| {
        server.settings.insert_str(0, &format!("volume_retention_hours = {}\n", retentions[n]));
    });
    cluster.apply(0, TEMPLATE);
    let id = cluster.create_space("dev", "box", 0);
    cluster.wait_for(1, &id, "observed", "running");
    for directory in [".", "a", "b", "c"] {
        let file = cluster.servers[0].data.join(format!("spaces/{id}/home/{directory}/file"));
        fs::write(file, vec![1; 2 << 20]).unwrap();
    }
    (cluster, id)
}

/// Waits for this number of archived volumes in a space, and returns their ids on the engine.
fn archives(cluster: &TestCluster, space: &str, count: usize) -> Vec<String> {
    eventually("the archives", || {
        let mut all = set_aside(&cluster.get(1, &format!("/spaces/{space}/backups")).ok());
        all.retain(|one| one["name"] != "home directory");
        let id = |one: &Value| one["engine_id"].as_str().unwrap().to_owned();
        (all.len() == count).then(|| all.iter().map(id).collect())
    })
}

/// Returns the volumes and home directories of a server.
fn held(cluster: &TestCluster, n: usize) -> Vec<PathBuf> {
    let read = |name| fs::read_dir(cluster.servers[n].data.join(name)).into_iter().flatten();
    ["volumes", "archive", "spaces"]
        .into_iter()
        .flat_map(read)
        .map(|one| one.unwrap().path())
        .collect()
}

fn wait_for_usage(cluster: &TestCluster, mebibytes: u64) {
    eventually("the disk usage", || {
        let limits = cluster.get(1, "/me/limits").ok();
        let disk = limits["usage"].as_array()?.iter().find(|one| one["resource"] == "disk")?;
        (disk["used"].as_u64()? >> 20 == mebibytes).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn archives_count_and_stay_until_the_last_home_ends_the_retention() {
    let (mut cluster, id) = start([0, 24]);
    cluster.knot(1, "space stop dev");
    cluster.post(1, "/spaces/dev/move", json!({"server": "beta"})).ok();
    let all = archives(&cluster, &id, 3);
    wait_for_usage(&cluster, 16);

    let volumes = cluster.servers[0].data.join("volumes");
    let (pruned, away) = (volumes.join(&all[0]), cluster.path("away"));
    fs::rename(&pruned, &away).unwrap();
    assert_eq!(archives(&cluster, &id, 2), all[1..]);
    wait_for_usage(&cluster, 14);
    fs::rename(&away, &pruned).unwrap();

    cluster.knot(1, "space delete dev");
    cluster.knot(1, &format!("backup rm dev {}", all[2]));
    eventually("the archive to go", || (!volumes.join(&all[2]).exists()).then_some(()));

    // The former home learns of the undelete only together with the end of the old documents.
    cluster.kill(0);
    cluster.knot(1, "undelete space dev");
    let again = cluster.get(1, "/spaces").ok()["spaces"][0]["id"].as_str().unwrap().to_owned();
    cluster.knot(1, &format!("space start {again}"));
    cluster.run(0);
    assert_eq!(archives(&cluster, &again, 2), all[..2]);
    assert_eq!(held(&cluster, 0).len(), 3, "two volumes and the home directory");

    cluster.kill(1);
    let server = &mut cluster.servers[1];
    server.settings = server.settings.replace("hours = 24", "hours = 0");
    server.write_config();
    cluster.run(1);
    cluster.delete_space(1, &again).ok();
    eventually("all files to go", || (0..2).all(|n| held(&cluster, n).is_empty()).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_former_home_that_was_away_removes_the_volumes_of_a_deleted_space() {
    let (mut cluster, id) = start([24, 0]);
    cluster.knot(1, "space stop dev");
    cluster.kill(0);
    // The new home never creates the volumes.
    eventually("the recovery", || {
        let request = json!({"server": "beta", "volumes": "empty"});
        cluster.post(1, "/spaces/dev/recover", request).status.is_success().then_some(())
    });
    cluster.delete_space(1, &id).ok();
    eventually("the retention to end", || {
        (cluster.get(1, "/volumes").ok()["volumes"] == json!([])).then_some(())
    });
    cluster.run(0);
    // No document says when the retention of a home directory ends, so that stays for the server's own 24 hours.
    eventually("the volumes to go", || (held(&cluster, 0).len() == 1).then_some(()));
    assert!(!held(&cluster, 0)[0].starts_with(cluster.servers[0].data.join("volumes")));
}
