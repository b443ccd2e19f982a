//! A power cut: only what a server has synchronised to its disk is left.

use std::slice;

use knot_test_support::cluster::TestCluster;
use reqwest::Method;
use serde_json::{Value, json};

use crate::disk::{Disk, cut_power};

#[test]
fn acknowledged_writes_and_their_entries_survive_a_power_cut() {
    let Some(disk) = Disk::new() else { return };
    let mut cluster = TestCluster::start_custom(1, |_, server| server.data = disk.data());
    cluster.apply(0, "name: plain\nplatform: manual\n");
    let mut expected = Vec::new();
    for name in ["first", "second"] {
        let path = format!("/spaces/{name}");
        let send = |method, body| cluster.try_request(0, method, &path, body).unwrap();
        let gone = format!("{name}-gone");
        for name in [name, &gone] {
            cluster.post(0, "/spaces", json!({"name": name, "template": "plain"})).ok();
        }
        // A query writes the entries so far. Their memos must not add them again.
        cluster.get(0, "/activity").ok();
        let edited = send(Method::PATCH, Some(json!({"note": "kept"}))).ok();
        assert!(cluster.delete_space(0, &gone).status.is_success());
        let (path, renamed) = (format!("{path}-renamed"), format!("{name}-renamed"));
        send(Method::PATCH, Some(json!({"name": renamed}))).ok();
        cut_power(slice::from_ref(&disk), &mut cluster.servers);

        cluster.run(0);
        assert_eq!(cluster.get(0, &path).ok()["note"], "kept");
        assert!(cluster.get(0, &format!("/spaces/{gone}")).status.is_client_error());
        expected.extend(
            [
                ("create", name),
                ("create", &gone),
                ("change", name),
                ("delete", &gone),
                ("change", &renamed),
            ]
            .map(|(verb, name)| format!("{verb}-space {name}")),
        );
        let activity = cluster.get(0, "/activity").ok();
        let mut entries = activity["entries"].as_array().unwrap().clone();
        entries.retain(|entry| entry["action"].as_str().unwrap().ends_with("-space"));
        let describe = |entry: &Value| {
            format!(
                "{} {}",
                entry["action"].as_str().unwrap(),
                entry["objects"][0]["name"].as_str().unwrap()
            )
        };
        assert_eq!(entries.iter().rev().map(describe).collect::<Vec<_>>(), expected);
        let (change, create) = (&entries[2], &entries[3]);
        assert_eq!(change["objects"][0]["change"], edited["heads"][0]);
        for field in ["user", "credential", "address", "server", "outcome"] {
            assert_eq!(change[field], create[field], "{field}");
        }
    }
}
