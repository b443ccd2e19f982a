//! Transfers between distant servers, which continue on several streams.

use std::{fs, time::Duration};

use knot_test_support::cluster::TestCluster;

use super::acknowledgements::knot;

#[test]
#[ignore = "slow, often"]
fn commands_and_moves_carry_every_byte_over_a_long_path() {
    let cluster = TestCluster::start_custom(2, |_, _| {});
    cluster.apply(0, "{name: far, platform: local, volumes: {data: /data}}");
    knot(&cluster, 0, "space create far --template far --server alpha --start");
    cluster.wait_for(1, "far", "observed", "running");
    for server in &cluster.servers {
        server.forwarder.set_delay(Duration::from_millis(40));
    }
    let file = cluster.path("sent");
    let data = Vec::from_iter((0..3_u32 << 20).flat_map(u32::to_be_bytes));
    fs::write(&file, &data).unwrap();
    let run = |n, line: &str| {
        let mut command =
            cluster.user(n).command(&["space", "exec", "far", "--", "sh", "-c", line]);
        let output = command.stdin(fs::File::open(&file).unwrap()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    assert!(run(1, "tee ~/kept") == data);
    knot(&cluster, 1, "space move far --to beta");
    cluster.wait_for(0, "far", "home", "beta");
    assert!(run(0, "cat ~/kept") == data);
}
