//! Takes renewed certificates, and reports those that end.

use std::{sync::Arc, time::Duration};

use knot_core::clock::Timestamp;
use knot_server_operations::{expiry::Watch, https::Certificate};
use tokio::{task::spawn_blocking, time::sleep};

use crate::node::Node;

/// How often to check. New files count once they have stayed the same for this long.
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(node: Node, https: Option<Arc<Certificate>>) {
    let config = Arc::clone(&node.config);
    let mut next = spawn_blocking(move || Watch::new(&config, https)).await;
    while let Some(mut watch) = next.ok().filter(|watch| !watch.is_empty()) {
        let probes = node.probes.clone();
        let checked = spawn_blocking(move || {
            probes.report("certificates", watch.check(Timestamp::now()));
            watch
        });
        next = checked.await;
        sleep(INTERVAL).await;
    }
}
