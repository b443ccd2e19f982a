//! Runs this server's drills of keepers, on their schedule and on request.

use std::time::Duration;

use knot_backups::volumes::Repositories;
use knot_core::clock::Timestamp;
use knot_server_monitoring::health::keepers::drill::Home;
use tokio::time::sleep;

use super::Node;

/// How often to check whether a drill is due.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a result could not be stored. Without its record, the drill is due again at once.
const RETRY_DELAY: Duration = Duration::from_secs(10 * 60);

/// Runs until this server is removed from its cluster.
pub(super) async fn run(node: Node, backups: Repositories) {
    let home = Home { replica: &node.replica, backups: &backups, data: &node.config.data };
    home.clear_scratch().await;
    while !node.replica.is_mirror() && !*node.net.removed().borrow() {
        sleep(TICK).await;
        if node.freshness.now().may_act() && home.drill_if_due(Timestamp::now()).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
    }
}
