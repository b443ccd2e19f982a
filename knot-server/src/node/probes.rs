//! The probes that look for faults before users meet them.

mod paths;

use tokio::task::JoinSet;

use super::Node;

/// Starts all probes.
pub(super) fn spawn(node: &Node, tasks: &mut JoinSet<()>) {
    tasks.spawn(paths::run(node.clone()));
}
