//! A test of three servers that share one container engine.

use std::process::{Command, Stdio};

use serde_json::json;

use knot_test_support::{
    cluster::TestCluster,
    engine::{EmptyImage, have_docker},
    wait::eventually,
};

fn docker(arguments: &[&str]) -> Option<String> {
    let output = Command::new("docker").args(arguments).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

pub(crate) fn containers(space: &str) -> Vec<String> {
    let filter = format!("label=knot.space={space}");
    let listed =
        docker(&["ps", "--quiet", "--filter", &filter, "--format", "{{.Label \"knot.home\"}}"]);
    listed.unwrap_or_default().lines().map(str::to_owned).collect()
}

fn volume_exists(engine_id: &str) -> bool {
    docker(&["volume", "ls", "--quiet"]).unwrap().lines().any(|name| name.ends_with(engine_id))
}

/// No server touches the containers of another. The volume follows a recovered space, and its new
/// home removes what the old one created.
#[test]
#[ignore = "slow"]
fn shared_engine_dev() {
    if !have_docker() {
        return;
    }
    let image = EmptyImage::make();
    let mut cluster = TestCluster::start_with("volume_retention_hours = 0\n");
    let template = format!(
        "name: box\nplatform: docker\nimage: {}\npersist: volumes\nvolumes:\n  data: /data\n",
        image.name()
    );
    cluster.wait_for_platform("docker");
    cluster.apply(0, &template);
    let create_space = |cluster: &TestCluster, name: &str, home: usize| {
        let request = json!({
            "name": name, "template": "box", "start": true, "server": cluster.servers[home].name
        });
        eventually("the template", || {
            let response = cluster.post(home, "/spaces", request.clone());
            response.status.is_success().then(|| response.body["id"].as_str().unwrap().to_owned())
        })
    };
    let (first, second) = (create_space(&cluster, "one", 0), create_space(&cluster, "two", 1));
    cluster.wait_for(0, &first, "observed", "running");
    cluster.wait_for(1, &second, "observed", "running");
    // Servers leave each other's containers alone, even during a partition.
    cluster.isolate(0);
    assert_eq!((containers(&first).len(), containers(&second).len()), (1, 1));
    // The home is on the other side of the partition. On the shared engine, the new home stops the
    // old instance itself, because it holds the document that ended the old term. The volume
    // follows.
    let old = containers(&first);
    cluster.post(1, &format!("/spaces/{first}/recover"), json!({"server": "beta"})).ok();
    cluster.wait_for(1, &first, "generation", "2.1");
    cluster.wait_for(1, &first, "observed", "running");
    let new = containers(&first);
    assert_eq!(new.len(), 1, "{new:?}");
    assert_ne!(new, old);
    cluster.heal();
    cluster.wait_for(0, &first, "home", "beta");
    let list = cluster.get(1, &format!("/spaces/{first}/backups")).ok();
    assert!(
        list["backups"].as_array().unwrap().iter().all(|one| one["set_aside"].is_null()),
        "{list}"
    );
    assert_eq!((containers(&first).len(), containers(&second).len()), (1, 1));
    // The new home also deletes what the old one created.
    let volumes = cluster.get(1, "/volumes").ok()["volumes"].as_array().unwrap().clone();
    let volume = volumes.iter().find(|volume| volume["space_id"] == first.as_str()).unwrap();
    let engine_id = volume["engine_id"].as_str().unwrap().to_owned();
    assert!(volume_exists(&engine_id));
    // This works even if the old home is down.
    cluster.kill(0);
    cluster.delete_space(1, &first);
    cluster.delete_space(1, &second);
    eventually("the containers and volumes to be deleted", || {
        let stopped = containers(&first).is_empty() && containers(&second).is_empty();
        (stopped && !volume_exists(&engine_id)).then_some(())
    });
}
