//! Tests that connections start a stopped space if its template allows it.

use knot_test_support::{commands::describe, dev::DevCluster};

/// Starts a cluster with two stopped spaces. Connections start `lazy`, but not `strict`.
pub(crate) fn start_with_stopped_spaces() -> DevCluster {
    let cluster = DevCluster::start_on_shared_network(2);
    for (name, more) in [("lazy", "start_on_connect: true\n"), ("strict", "")] {
        cluster.apply(1, &format!("name: {name}\nplatform: local\nany_port: true\n{more}"));
        cluster.json(1, &["space", "create", name, "--template", name]);
    }
    cluster
}

fn desired(cluster: &DevCluster, space: &str) -> String {
    cluster.json(2, &["space", "show", space])["desired"].as_str().unwrap().to_owned()
}

#[test]
fn a_command_starts_a_stopped_space_and_then_runs_in_it() {
    let cluster = start_with_stopped_spaces();
    let refused = cluster.user(2).output("space exec strict -- echo in");
    let message = describe(&refused);
    assert_eq!(refused.status.code(), Some(125), "{message}");
    assert!(
        message.contains("knot space start strict") && message.contains("its template"),
        "{message}"
    );
    assert_eq!(desired(&cluster, "strict"), "stopped");

    let output = cluster.user(2).output("space exec lazy -- echo in");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "in\n", "{}", describe(&output));
    assert_eq!(desired(&cluster, "lazy"), "running");
}

#[test]
fn a_copy_starts_a_stopped_space() {
    let cluster = start_with_stopped_spaces();
    let file = cluster.directory.path().join("file");
    std::fs::write(&file, "text").unwrap();
    cluster.knot(2, &["cp", file.to_str().unwrap(), "lazy:file"]);
    assert_eq!(cluster.knot(1, &["space", "exec", "lazy", "--", "cat", "file"]), "text");
}
