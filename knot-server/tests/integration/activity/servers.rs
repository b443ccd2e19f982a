//! Real servers copy the activity log from each other.

use serde_json::json;

use knot_test_support::{cluster::TestCluster, wait::eventually};

#[test]
fn every_server_has_the_log_of_a_server_that_was_cut_off() {
    let cluster = TestCluster::start();
    cluster.isolate(1);
    cluster.post(1, "/groups", json!({"name": "lab"})).ok();
    cluster.heal();
    for n in 0..3 {
        let entry = eventually("the entry to arrive", || {
            let activity = cluster.get(n, "/activity?object=lab").ok();
            activity["entries"].as_array()?.first().cloned()
        });
        assert_eq!(entry["action"], "create-group");
        assert_eq!(entry["server"]["name"], "beta");
    }
}
