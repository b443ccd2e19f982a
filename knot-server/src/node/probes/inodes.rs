//! Counts the inodes on the disk of the data directory.

use std::time::Duration;

use knot_engine::Capacity;
use knot_server_monitoring::health::lack_of_inodes;
use tokio::{task::spawn_blocking, time::sleep};

use crate::node::Node;

/// How often to count. The readiness check takes as long to call the disk full.
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(node: Node) {
    loop {
        let data = node.config.data.clone();
        let disk = spawn_blocking(move || Capacity::of(&data)).await.ok().flatten();
        node.probes.report("inodes", disk.and_then(|disk| lack_of_inodes(&node.config.name, disk)));
        sleep(INTERVAL).await;
    }
}
